package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
)

func TestOutputAndVerdict(t *testing.T) {
	for args, want := range map[string]string{
		"-run TestPasses":              `^1/1 ok [^\n]*\n<nil>$`,
		"-run TestPasses -v":           `hidden.*--- PASS: TestPasses .*<nil>$`,
		"-run Passes|Fails":            `^--- FAIL: TestFails [^\n]*\n[^\n]*shown\nFAIL\n1/1 FAIL.*exit status 1$`,
		"-run TestPanics":              `panic: elsewhere.*exit status 1$`,
		"-run TestMoved":               `no test was selected`,
		"-run ^(TestPasses|TestGone)$": `have no TestGone:`,
		"-run ^(TestFails)$ -run=Pass": `<nil>$`,
		"-run TestPasses ./missing":    `directory not found.*exit status 1$`,
	} {
		var out strings.Builder
		err := run(strings.Fields("-vet=off "+args+" ./testdata/sample"), &out)
		if got := out.String() + fmt.Sprint(err); !regexp.MustCompile("(?s)" + want).MatchString(got) {
			t.Errorf("%s: want %s, got:\n%s", args, want, got)
		}
	}
}

func FuzzReport(f *testing.F) {
	f.Add("-run ^(A|B)$ .", `{"Action":"output","Package":"p","Test":"A","Output":"x"}`+"\n"+`{"Action":"fail","Package":"p"}`)
	f.Fuzz(func(t *testing.T, args, events string) {
		if err := newReport(strings.Fields(args), io.Discard).read(strings.NewReader(events)); err != nil {
			t.Error(err)
		}
	})
}
