package volumes

import (
	"math"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// Two hosts share a volume. One of them writes through both nodes, so some of its commands are forwarded.
func TestHostLoadCoversAllPaths(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("bucket"), Nodes: 2})
		c := site.Client()
		NoError(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: IQN})))
		open := func(host string, node int) *SimDisk {
			NoError(t, ErrorOf(c.AddHost(ctx, host, api.AddHost{Initiator: Initiator + host})))
			session, err := w.NewHost(Initiator+host).Login(site.Nodes[node], IQN)
			NoError(t, err)
			disk, err := session.Attach(0)
			NoError(t, err)
			return disk
		}
		reader, first, second := open("reader", 0), open("writer", 0), open("writer", 1)
		tick := time.Tick(time.Second / 2)
		for range 50 {
			<-tick
			NoError(t, ErrorOf(reader.Read(0, 8192)))
			NoError(t, first.Write(0, make([]byte, 4096), false))
			NoError(t, second.Write(0, make([]byte, 4096), false))
		}
		expect := func(loads ...api.HostLoad) {
			t.Helper()
			hosts, err := c.Hosts(ctx)
			NoError(t, err)
			near := func(got, want float32) bool { return math.Abs(float64(got-want)) <= float64(want)/10 }
			for i, want := range loads {
				got := hosts[i].Load
				if !near(got.ReadIOPS, want.ReadIOPS) || !near(got.ReadBytesPerSecond, want.ReadBytesPerSecond) ||
					!near(got.WriteIOPS, want.WriteIOPS) || !near(got.WriteBytesPerSecond, want.WriteBytesPerSecond) {
					t.Errorf("%s: got %+v, want %+v", hosts[i].Name, got, want)
				}
			}
		}
		expect(api.HostLoad{ReadIOPS: 2, ReadBytesPerSecond: 2 * 8192}, api.HostLoad{WriteIOPS: 4, WriteBytesPerSecond: 4 * 4096})
		time.Sleep(25 * time.Second)
		expect(api.HostLoad{}, api.HostLoad{})
	})
}
