package driver

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

func TestPublishStatesTheTransport(t *testing.T) {
	key, err := NewKey(strings.Repeat("k", 32))
	if err != nil {
		t.Fatal(err)
	}
	// An older gateway refuses the field as unknown, or as outside a token's scope.
	for refusal, want := range map[api.Code][]string{"": {"iser"}, api.CodeInvalid: {"iser", ""}, api.CodeForbidden: {"iser", ""}} {
		var stated []string
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var request api.AttachVolume
			_ = json.NewDecoder(r.Body).Decode(&request) // stated shows a failure
			stated = append(stated, request.Transport)
			w.Header().Set("Content-Type", "application/json")
			var reply any = api.Attachment{}
			if request.Transport != "" && refusal != "" {
				w.WriteHeader(http.StatusBadRequest)
				reply = map[string]any{"error": map[string]any{"code": refusal, "message": "refused"}}
			}
			_ = json.NewEncoder(w).Encode(reply) // the call shows a failure
		}))
		client := api.NewClientOver("gateway", func(context.Context) (net.Conn, error) { return net.Dial("tcp", server.Listener.Addr().String()) })
		c := &Controller{Plugin: &Plugin{Key: key}, Transport: "iser", Client: func() *api.Client { return client }}
		_, err = c.ControllerPublishVolume(t.Context(), &csi.ControllerPublishVolumeRequest{
			VolumeId: uuid.NewString(), NodeId: "iqn.2004-10.com.example:n1",
			VolumeCapability: &csi.VolumeCapability{
				AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
				AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
			},
		})
		client.Close()
		server.Close()
		if err != nil || !slices.Equal(stated, want) {
			t.Errorf("refusal %q: stated %q: %v", refusal, stated, err)
		}
	}
}
