package view

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestUnmeasuredLagIsUnknown(t *testing.T) {
	for state, want := range map[string]string{api.MirrorCurrent: "0s", api.MirrorUnknown: "unknown", api.MirrorFailing: "unknown"} {
		if got := MirrorLag(state, 0); got != want {
			t.Errorf("a mirror that is %s has the lag %s, want %s", state, got, want)
		}
	}
}
