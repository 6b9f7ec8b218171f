package testsite

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

func ErrorOf[T any](_ T, err error) error { return err }

func Until(t testing.TB, what string, is func() bool) {
	t.Helper()
	pause := backoff.New(time.Millisecond, 20*time.Millisecond)
	for end := time.Now().Add(5 * time.Minute); !is(); time.Sleep(pause.Next()) {
		if time.Now().After(end) {
			t.Fatal("waited in vain: " + what)
		}
	}
}

func WantCode(t *testing.T, err error, code api.Code, text string) {
	t.Helper()
	if err == nil || api.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v (%s), want %s with %q", err, api.CodeOf(err), code, text)
	}
}

func WantConflict(t *testing.T, err error, text string) {
	t.Helper()
	if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a conflict with %q", err, text)
	}
}

func NoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func WantRefusal(t *testing.T, err error, part string) {
	t.Helper()
	if !WasRefused(err) || !strings.Contains(err.Error(), part) {
		t.Fatalf("want a refusal with %q, got %v", part, err)
	}
}

func MustFailBecause(t *testing.T, err error, reason api.Reason, text string) {
	t.Helper()
	if api.ReasonOf(err) != reason || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v (%s), want %s with %q", err, api.ReasonOf(err), reason, text)
	}
}

// WasRefused reports whether a command has certainly had no effect.
func WasRefused(err error) bool {
	return slices.Contains([]api.Code{api.CodeInvalid, api.CodeNotFound, api.CodeConflict}, api.CodeOf(err))
}

func WantText(t *testing.T, all []string, part string) {
	t.Helper()
	if !slices.ContainsFunc(all, func(text string) bool { return strings.Contains(text, part) }) {
		t.Fatalf("%q lacks %q", all, part)
	}
}
