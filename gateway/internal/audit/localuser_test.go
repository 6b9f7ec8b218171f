package audit

import (
	"context"
	"testing"
)

func TestLocalUser(t *testing.T) {
	root := userName("0")
	for u, want := range map[localUser]string{
		{"0", "0"}: root, {"0", ""}: root, {"0", noLogin}: root, {"0", "4000000000"}: "uid 4000000000 as " + root,
	} {
		if got := new(Log).LocalUser(context.WithValue(t.Context(), localUserKey{}, u)); got != want {
			t.Errorf("%+v: got %q, want %q", u, got, want)
		}
	}
}
