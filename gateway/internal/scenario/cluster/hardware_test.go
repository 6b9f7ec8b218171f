package cluster

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestHardwareOfAllNodes(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "xyw")
		client := s.Client()
		_, err := client.Hardware(t.Context(), "disks")
		if api.CodeOf(err) != api.CodeInvalid {
			t.Errorf("omitting an unknown part: %v", err)
		}
		s.Nodes[2].Crash()
		all, err := client.Hardware(t.Context(), api.OmitAdapters)
		NoError(t, err)
		if len(all.Items) != 2 || len(all.Unreachable) != 1 || all.Items[0].Node == all.Items[1].Node {
			t.Fatalf("with one of three nodes down: %+v", all)
		}
		for _, h := range all.Items {
			if h.Kernel == "" || h.CPUSeconds <= 0 || len(h.Adapters) > 0 {
				t.Errorf("%+v", h)
			}
		}
	})
}
