package e2e

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/s3test"
)

// benchBothSites is onBothSites for a benchmark, with S3 30 ms away.
func benchBothSites(b *testing.B, bench func(b *testing.B, g, peer *gatewayProcess)) {
	store := s3test.New(b, s3test.Versitygw)
	if err := store.CreateBucket(b.Context(), "isergate"); err != nil {
		b.Fatal(err)
	}
	endpoint, _ := url.Parse(store.Endpoint)
	forward := httputil.NewSingleHostReverseProxy(endpoint)
	forward.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0) // killed gateways cancel requests
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(30 * time.Millisecond)
		forward.ServeHTTP(w, r)
	}))
	b.Cleanup(proxy.Close)
	location, _ := objectstore.ParseURL(store.URL("isergate", "site"))
	location.Endpoint = proxy.URL
	b.Run("standalone", func(b *testing.B) {
		g := newGatewayOn(b, location.String(), smallCache, "--open")
		g.env = store.Env()
		bench(b, g.start(), g)
	})
	b.Run("cluster", func(b *testing.B) {
		c := startNodes(b, location.String(), 3, nil, func(g *gatewayProcess) { g.env = store.Env() })
		bench(b, c.all[0], c.all[1])
	})
}

func reportTimes(b *testing.B, name string, times []time.Duration) {
	slices.Sort(times)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(times[len(times)/2].Seconds()*1000, name+"-median-ms")
	b.ReportMetric(times[len(times)-1].Seconds()*1000, name+"-max-ms")
}

// BenchmarkCloneToFirstWrite times "volume clone", a login and a write with FUA. In the cluster
// they go through a node that does not own the parent.
func BenchmarkCloneToFirstWrite(b *testing.B) {
	benchBothSites(b, func(b *testing.B, g, peer *gatewayProcess) {
		data := make([]byte, 16<<20)
		_, _ = rand.Read(data)
		g.run("volume", "import", g.putFile("image", string(data)), "golden", "--size", "1GiB", "--target", target)
		g.run("snapshot", "create", "golden@base", "--wait")
		var times []time.Duration
		for b.Loop() {
			lun, began := uint16(len(times)+1), time.Now()
			peer.run("volume", "clone", "golden@base", fmt.Sprint("vm", lun), "--target", target)
			if err := peer.openLUN(target, lun, "").Write(b.Context(), 0, data[:4096], true); err != nil {
				b.Fatal(err)
			}
			times = append(times, time.Since(began))
		}
		reportTimes(b, "clone", times)
	})
}

// BenchmarkGroupSnapshotPause reports the slowest write during each snapshot of two volumes, which
// bounds the pause. The control is the slowest write in an equal time without a snapshot.
func BenchmarkGroupSnapshotPause(b *testing.B) {
	benchBothSites(b, func(b *testing.B, g, peer *gatewayProcess) {
		g.run("volume", "create", "a", "--size", "1GiB", "--target", target)
		peer.run("volume", "create", "b", "--size", "1GiB", "--target", target)
		if g != peer && peer.show("a").Owner == peer.show("b").Owner {
			b.Fatal("the volumes have the same owner")
		}
		luns := []*initiator.LUN{g.openLUN(target, 0, ""), peer.openLUN(target, 1, "")}
		node, err := api.NewClient(g.api(), api.ClientOptions{})
		if err != nil {
			b.Fatal(err)
		}
		defer node.Close()
		var paused, control []time.Duration
		for b.Loop() {
			began := time.Now()
			paused = append(paused, slowestWrite(b, luns, func() error {
				_, err := node.CreateGroupSnapshot(b.Context(), api.CreateGroupSnapshot{Volumes: []string{"a", "b"}, Name: fmt.Sprint("s", len(paused))})
				return err
			}))
			took := time.Since(began)
			g.run("volume", "wait", "a", "--level", "object")
			g.run("volume", "wait", "b", "--level", "object")
			control = append(control, slowestWrite(b, luns, func() error { time.Sleep(took); return nil }))
		}
		reportTimes(b, "write", paused)
		reportTimes(b, "control", control)
	})
}

// slowestWrite keeps one 4 KiB write in flight on each LUN until during returns.
func slowestWrite(b *testing.B, luns []*initiator.LUN, during func() error) time.Duration {
	var all errgroup.Group
	slowest, done, data := make([]time.Duration, len(luns)), make(chan struct{}), make([]byte, 4096)
	_, _ = rand.Read(data)
	for i, l := range luns {
		all.Go(func() (err error) {
			for err == nil && !isClosed(done) {
				began := time.Now()
				err = l.Write(b.Context(), 0, data, false)
				slowest[i] = max(slowest[i], time.Since(began))
			}
			return err
		})
	}
	all.Go(func() error { defer close(done); return during() })
	if err := all.Wait(); err != nil {
		b.Fatal(err)
	}
	return slices.Max(slowest)
}
