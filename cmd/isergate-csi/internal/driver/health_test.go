package driver

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/isergate/isergate/gateway/api"
)

func TestControllerReportsProblems(t *testing.T) {
	labels := api.Labels{requestLabel: "x", namespaceLabel: "shop", claimLabel: `d"b`}
	volumes := []api.Volume{{Name: "k8s-healthy", State: "available", ContractMet: true, Labels: labels}, {Name: "foreign", State: "failed", Labels: labels}}
	faults := map[string]func(*api.Volume){
		"INACCESSIBLE-NotServed":       func(v *api.Volume) { v.State, v.ContractMet = "fenced", false },
		"DEGRADED-PolicyNotMet":        func(v *api.Volume) { v.State, v.ContractMet = "degraded", false },
		"DEGRADED-BucketUnavailable":   func(v *api.Volume) { v.BucketDownSince = new(time.Now()) },
		"DEGRADED-RecoveryPointMissed": func(v *api.Volume) { v.RecoveryPoint.MissedSince = new(time.Now()) },
		"DEGRADED-NotPinned":           func(v *api.Volume) { v.Cache.PinError = "no room" },
		"DATA_LOSS-BucketDamaged":      func(v *api.Volume) { v.BucketDamage = "missing" },
		"DATA_LOSS-WritesLost":         func(v *api.Volume) { v.LostWrites = new(api.LostWrites) },
	}
	for want, apply := range faults {
		v := volumes[0]
		v.UUID, v.Name = want, "k8s-"+want
		apply(&v)
		volumes = append(volumes, v)
	}
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(volumes) // the client reports a failure
	}))
	defer gateway.Close()
	client := api.NewClientOver("gateway", func(context.Context) (net.Conn, error) { return net.Dial("tcp", gateway.Listener.Addr().String()) })
	defer client.Close()
	c := &Controller{Prefix: "k8s-", Client: func() *api.Client { return client }}

	reply, err := c.ControllerListVolumeHealth(t.Context(), &csi.ControllerListVolumeHealthRequest{})
	if err != nil || len(reply.Entries) != len(faults) {
		t.Fatalf("got %v, %v", reply, err)
	}
	for _, h := range reply.Entries {
		if s := h.HealthStatuses; len(s) != 1 || fmt.Sprintf("%s-%s", s[0].Status, s[0].Reason) != h.VolumeId {
			t.Errorf("got %v", h)
		}
	}
	page := httptest.NewRecorder()
	c.ServeMetrics(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	const line = `isergate_csi_volume_problem{claim="d\"b",claim_namespace="shop",reason="WritesLost",status="DATA_LOSS",volume="k8s-DATA_LOSS-WritesLost"} 1`
	if text := page.Body.String(); !strings.Contains(text, line) || strings.Count(text, "} 1\n") != len(faults) {
		t.Errorf("the metrics are:\n%s", text)
	}
}
