//go:build verbs && cgo

package verbs

import (
	"net/netip"
	"os"
	"testing"

	"github.com/isergate/isergate/iser/internal/rdmatest"
)

// TestLinuxVerbs runs this in the lab's guest. It runs on real adapters too.
func TestProvider(t *testing.T) {
	ip, err := netip.ParseAddr(os.Getenv("ISERGATE_RDMA_ADDRESS"))
	if err != nil {
		t.Skip("set ISERGATE_RDMA_ADDRESS to an IP address of an RDMA adapter")
	}
	d, link, err := Locate(ip)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%+v: %+v", link, d.Limits())
	rdmatest.Suite(t, d, ip.String())
	if d := d.(*device); link.Type == IWARP && !d.exposeSinks {
		d.exposeSinks = true
		t.Run("as hardware", func(t *testing.T) { rdmatest.Suite(t, d, ip.String()) })
		d.exposeSinks = false
	}
	if u := InUse(); u != (Usage{}) {
		t.Errorf("leaked %+v", u)
	}
}
