package api

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestReasonOf(t *testing.T) {
	missing := Errorf(CodeNotFound, "x").Because(ReasonVolumeNotFound)
	for err, want := range map[error]Reason{
		io.EOF:                                    "internal",
		fmt.Errorf("a: %w", missing):              ReasonVolumeNotFound,
		Errorf(CodeNotFound, "b: %w", missing):    ReasonVolumeNotFound,
		Errorf(CodeUnavailable, "c: %w", missing): "unavailable",
	} {
		if got := ReasonOf(err); got != want {
			t.Errorf("%v: %s, want %s", err, got, want)
		}
	}
}

func FuzzHint(f *testing.F) {
	for message, want := range map[string]string{
		`volume v is mapped: isergate lun unmap t 0`:                     `isergate lun unmap t 0`,
		`there is no volume "a\": run this": see "isergate volume list"`: `see "isergate volume list"`,
		`cannot upload: user unknown: retry`:                             `retry`,
		`cannot upload: connection refused`:                              ``,
	} {
		if got := hintOf(message); got != want {
			f.Errorf("%s: %q, want %q", message, got, want)
		}
		f.Add(message)
	}
	f.Fuzz(func(t *testing.T, message string) {
		if hint := hintOf(message); !strings.HasSuffix(message, hint) {
			t.Errorf("%q does not end with %q", message, hint)
		}
	})
}
