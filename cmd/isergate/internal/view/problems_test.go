package view

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestProblemsPrintNoControlCharacters(t *testing.T) {
	const text = "a\x1b[2J\nCRITICAL\tb"
	var out strings.Builder
	if PrintProblems(&out, []api.Problem{{Summary: text, Detail: text, Next: text}}, true); strings.ContainsAny(out.String(), "\x1b\t") || strings.Count(out.String(), "\n") != 4 {
		t.Errorf("%q", &out)
	}
}
