package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
)

// Sixteen disks with three owners are copied in faster than they are uploaded, until their dirty data
// exceeds a journal.
func TestMigrationsKeepAllCopies(t *testing.T) {
	for name, c := range map[string]struct {
		journal units.Size // of the first two nodes; the third has 128 MiB
		mbits   int64
	}{
		"equal journals":    {128 * units.MiB, 30},
		"a smaller journal": {256 * units.MiB, 12},
	} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: func(cfg *config.Config) {
					if cfg.Name != "a3" {
						cfg.Cache.Journal = c.journal
					}
				}})
				s.Nodes[0].SyncDelay.Store(int64(20 * time.Millisecond)) // so that the nodes do not spill in step
				migrate(w.T, s, 16, 12<<20, c.mbits*125_000)
			})
		})
	}
}

// Hosts queue more than the equally slow disks of three nodes write in five seconds, so every replica
// answers late.
func TestDeepQueuesKeepAllCopies(t *testing.T) {
	const disks, depth, step = 6, 64, 256 << 10
	RunWorld(t, 1, func(w *SimWorld) {
		t, site := w.T, w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
		s := spreadVolumes(t, site, disks, depth*step)
		for _, n := range site.Nodes {
			n.SyncDelay.Store(int64(300 * time.Millisecond))
			defer n.SyncDelay.Store(0)
		}
		var writers sync.WaitGroup
		var done atomic.Int64
		defer writers.Wait()
		for i := range disks {
			v, err := ChurnSite{WorldSite: site, T: t}.Engine(fmt.Sprint("v", i))
			NoError(t, err)
			for j := range int64(depth) {
				writers.Go(func() {
					defer done.Add(1)
					l, err := v.Reserve(t.Context(), j*step, step)
					if err == nil {
						err = l.Commit(t.Context(), false)
					}
					if err != nil {
						t.Errorf("volume v%d: %v", i, err)
					}
				})
			}
		}
		began := time.Now()
		for ; done.Load() < disks*depth; time.Sleep(100 * time.Millisecond) {
			if r := s.State().Redundancy(); r != (meta.Redundancy{Volumes: disks}) {
				t.Fatalf("after %v: %+v", time.Since(began), r)
			}
		}
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("the writes took only %v, which is no overload", took)
		}
	})
}

// spreadVolumes creates volumes with three copies, and gives each node a third of them.
func spreadVolumes(t *testing.T, site *WorldSite, disks int, size int64) PlacedSite {
	s, complete := PlacedSite{WorldSite: site}, meta.Redundancy{Volumes: disks}
	for i := range disks {
		NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: size})))
	}
	s.Await("all volumes have three copies", func() bool { return s.State().Redundancy() == complete })
	for i := range disks {
		NoError(t, s.Client().MoveVolume(t.Context(), fmt.Sprint("v", i), api.MoveVolume{Node: s.Nodes[i%3].Cfg.Cluster.Listen, TimeoutSeconds: 60}))
	}
	time.Sleep(5 * time.Second)
	return s
}

// migrate fills new volumes at once over a link, and checks their copies until all is uploaded.
func migrate(t *testing.T, site *WorldSite, disks int, size, bytesPerSecond int64) {
	s, complete := spreadVolumes(t, site, disks, size), meta.Redundancy{Volumes: disks}
	site.Internet.Limit(bytesPerSecond)
	defer site.Internet.Limit(0)

	var copies sync.WaitGroup
	var done atomic.Int64
	defer copies.Wait()
	for i := range disks {
		v, err := ChurnSite{WorldSite: site, T: t}.Engine(fmt.Sprint("v", i))
		NoError(t, err)
		copies.Go(func() {
			defer done.Add(1)
			if err := copyIn(t, v, size); err != nil {
				t.Errorf("volume v%d: %v", i, err)
			}
		})
	}
	spilled := false
	for began := time.Now(); done.Load() < int64(disks); time.Sleep(100 * time.Millisecond) {
		if r := s.State().Redundancy(); r != complete || time.Since(began) > 10*time.Minute {
			t.Fatalf("after %v: %+v, with the problems %s", time.Since(began), r, s.Problems())
		}
	}
	for _, e := range s.Nodes[2].Gateway().Parts.Events.All() {
		spilled = spilled || e.Type == "journal_spilled"
	}
	if logs := site.W.Logs(); !spilled || strings.Contains(logs, "record rejected") {
		t.Errorf("want spill files (%t), and no rejected record:\n%s", spilled, logs)
	}
}

// copyIn writes a whole volume, and waits for its upload. Like a host, it repeats a write that is busy.
func copyIn(t *testing.T, v *cache.Volume, size int64) error {
	const step = 256 << 10
	noise := rand.NewChaCha8([32]byte{})
	for off := int64(0); off < size && !t.Failed(); time.Sleep(10 * time.Millisecond) {
		l, err := v.Reserve(t.Context(), off, step)
		if errors.Is(err, cache.ErrBusy) {
			continue
		} else if err != nil {
			return err
		}
		for _, b := range l.Buffers() {
			_, _ = noise.Read(b) // it cannot fail
		}
		if err := l.Commit(t.Context(), true); err != nil {
			return err
		}
		off += step
	}
	for v.Status().DirtyBytes > 0 && !t.Failed() {
		time.Sleep(time.Second)
	}
	return nil
}
