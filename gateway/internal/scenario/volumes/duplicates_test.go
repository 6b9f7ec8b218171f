package volumes

import (
	"net"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	client "github.com/isergate/isergate/iser/initiator"
)

func TestClonedHostsAreAProblem(t *testing.T) {
	t.Parallel()
	const target, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:template"
	c := NodeConfig(t)
	c.Open = true
	n := StartNode(t, c)
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: target})
	for i := range byte(4) {
		from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 21+i%2)}}
		s, err := client.Dial(t.Context(), client.Options{
			Portal: n.Parts.Front.Addresses()[0], InitiatorName: host, TargetName: target, ISID: [6]byte{0x80, 1}, DialContext: from.DialContext,
		})
		NoError(t, err)
		defer s.Close()
	}
	if p := ProblemOf(t, n, api.ProblemNodeImpaired); p == nil || !strings.Contains(p.Detail, host) || !strings.Contains(p.Detail, "127.0.0.21 and 127.0.0.22") {
		t.Errorf("%+v", p)
	}
}
