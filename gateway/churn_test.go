package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// churnSite is a site that a platform uses.
type churnSite struct {
	*worldSite
	t *testing.T
}

func runChurnSite(t *testing.T, o siteOptions, test func(t *testing.T, s churnSite)) {
	runWorld(t, 1, func(w *simWorld) {
		o.bucket = w.newBucket("first")
		test(w.t, churnSite{w.newSite("a", o), w.t})
	})
}

// engine waits until a node serves the volume.
func (s churnSite) engine(name string) (found *cache.Volume, _ error) {
	err := retrySimulated(func() error {
		for _, n := range s.nodes {
			if g := n.gateway(); g != nil {
				if entry := new(g.catalog.State()).Volume(name); entry != nil {
					if found = g.volumes.Load().Engine(entry.ID); found != nil && found.Serving() == nil {
						return nil
					}
				}
			}
		}
		return fmt.Errorf("volume %s is not served", name)
	})
	return found, err
}

func (s churnSite) write(name string, block int, fill byte) error {
	v, err := s.engine(name)
	if err != nil {
		return err
	}
	l, err := v.Reserve(s.t.Context(), int64(block)*4096, 4096)
	if err != nil {
		return err
	}
	for _, b := range l.Buffers() {
		copy(b, bytes.Repeat([]byte{fill}, len(b)))
	}
	return l.Commit(s.t.Context(), false)
}

func (s churnSite) verify(name string, block int, fill byte) error {
	v, err := s.engine(name)
	if err != nil {
		return err
	}
	b, err := v.Read(s.t.Context(), int64(block)*4096, 4096)
	if err != nil {
		return err
	}
	defer b.Release()
	if bytes.Count(bytes.Join(b.Buffers(), nil), []byte{fill}) != 4096 {
		return fmt.Errorf("block %d of volume %s does not hold %d", block, name, fill)
	}
	return nil
}

func (s churnSite) create(name string) error {
	return errorOf(s.client().CreateVolume(s.t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Encrypt: s.options.keys != nil}))
}

func (s churnSite) snapshot(name string) error {
	return errorOf(s.client().CreateSnapshot(s.t.Context(), name, api.CreateSnapshot{Name: "s"}))
}

func (s churnSite) clone(parent, name string) error {
	return errorOf(s.client().CloneVolume(s.t.Context(), parent, api.CloneVolume{Snapshot: "s", Name: name}))
}

func (s churnSite) purge(name string) error {
	return s.client().DeleteVolume(s.t.Context(), name, api.DeleteVolume{Purge: true})
}

// image makes the volume "image", with 1 in its first block, and its snapshot.
func (s churnSite) image() {
	noError(s.t, errors.Join(s.create("image"), s.write("image", 0, 1), s.snapshot("image")))
}

// each runs n requests, many at a time.
func (s churnSite) each(n int, f func(i int) error) {
	s.t.Helper()
	var all errgroup.Group
	all.SetLimit(100)
	for i := range n {
		all.Go(func() error { return f(i) })
	}
	noError(s.t, all.Wait())
}

// memory returns the live heap and stacks, without the world's log.
func (s churnSite) memory() int64 {
	for _, text := range []*simText{&s.w.traced, &s.w.logged} {
		text.mu.Lock()
		text.text = bytes.Buffer{}
		text.mu.Unlock()
	}
	emptyPools()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

// footprint is what must level off, by name.
type footprint map[string]int64

// keys lists a bucket.
func (s churnSite) keys(b *simBucket, prefix string) (all []objectstore.Info) {
	for after := ""; ; after = all[len(all)-1].Key {
		page, err := b.raw().List(s.t.Context(), prefix, after, 1000)
		if noError(s.t, err); len(page) == 0 {
			return all
		}
		all = append(all, page...)
	}
}

// measure subtracts the bucket's content from the memory, which holds it.
func (s churnSite) measure() footprint {
	g := s.nodes[0].gateway()
	f := footprint{"volumes": int64(len(g.volumes.Load().All()))}
	for _, o := range s.keys(s.options.bucket, "") {
		f["objects"]++
		f["bucket bytes"] += o.Size
		if volumelog.ParseKey(o.Key).Tombstone {
			f["tombstones"]++
		}
	}
	image, err := s.engine("image")
	noError(s.t, err)
	file, err := catalog.Encode(g.catalog.State())
	noError(s.t, err)
	f["pins"], f["catalogue bytes"], f["memory"] = int64(len(image.Pins())), int64(len(file)), s.memory()-f["bucket bytes"]
	return f
}

// churn is a platform's daily routine. The idle hours are left out: a day is just long enough for its
// requests, and the delays of purges, collection and the expiry of tombstones are shortened to match.
type churn struct {
	nodes, days, keepDays, disks, machines int
	day                                    time.Duration
}

func (c churn) run(t *testing.T) (byDay []footprint) {
	o := siteOptions{nodes: c.nodes, configure: func(cfg *config.Config) {
		cfg.GC.Grace, cfg.GC.KeepTombstones = time.Second, time.Duration(c.keepDays)*c.day
	}}
	runChurnSite(t, o, func(t *testing.T, s churnSite) {
		ctx, client := t.Context(), s.client()
		s.image()
		s.each(c.disks, func(i int) error { return s.create(fmt.Sprint("disk", i)) })
		for day := range c.days {
			night := time.After(c.day)
			s.each(c.machines, func(i int) error {
				vm := fmt.Sprint("vm", i)
				return errors.Join(s.clone("image", vm), s.write(vm, 1, 2), client.DeleteVolume(ctx, vm, purgeAfter(time.Duration(c.keepDays)*c.day)))
			})
			s.each(c.disks, func(i int) error {
				disk, backup, fill := fmt.Sprint("disk", i), fmt.Sprint("backup", i), byte(day+1)
				return errors.Join(s.write(disk, 0, fill), s.snapshot(disk), s.clone(disk, backup), s.verify(backup, 0, fill),
					s.purge(backup), client.DeleteSnapshot(ctx, disk, "s"))
			})
			<-night
			f, kept := s.measure(), int64(min(day+1, c.keepDays)*c.machines)
			t.Logf("day %d: %v", day+1, f)
			if f["pins"] != kept || f["volumes"] != kept+int64(c.disks)+1 {
				t.Errorf("want %d deleted clones", kept)
			}
			if most := int64((c.keepDays + 2) * (c.disks + c.machines)); f["tombstones"] > most {
				t.Errorf("want at most %d tombstones", most)
			}
			byDay = append(byDay, f)
		}
		if h, err := client.Health(ctx); err != nil || h.Verdict != api.SeverityOK {
			t.Errorf("%+v, %v", h, err)
		}
	})
	return byDay
}

// wantLevel compares the peaks of the second and the last third of the days.
func wantLevel(t *testing.T, byDay []footprint, names ...string) {
	for _, name := range names {
		var peak [3]int64
		for day, f := range byDay {
			third := day * 3 / len(byDay)
			peak[third] = max(peak[third], f[name])
		}
		if peak[2] > peak[1]*11/10 {
			t.Errorf("no levelling off in %s: %d", name, peak)
		}
	}
}

func TestChurnLevelsOff(t *testing.T) {
	testtier.System.Only(t)
	for _, nodes := range []int{1, 3} {
		wantLevel(t, churn{nodes: nodes, days: 4, keepDays: 1, disks: 2, machines: 3, day: time.Minute}.run(t), "catalogue bytes")
	}
}

func TestNinetyDaysOfChurn(t *testing.T) {
	testtier.Soak.Only(t)
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // saves a quarter of the time
	byDay := churn{nodes: 1, days: testtier.Soak.Pick(30, 90), keepDays: 7, disks: 600, machines: 200, day: 2 * time.Minute}.run(t)
	wantLevel(t, byDay, "memory", "catalogue bytes", "objects", "bucket bytes", "tombstones")
}

func TestDeletedVolumeGivesUpItsPinAndSeries(t *testing.T) {
	runChurnSite(t, siteOptions{}, func(t *testing.T, s churnSite) {
		ctx, client := t.Context(), s.client()
		noError(t, errorOf(client.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Cache: api.CachePinned})))
		v, err := s.engine("v")
		noError(t, err)
		want := func(live bool) {
			noError(t, retrySimulated(func() error {
				families, err := s.nodes[0].gateway().registry.Gather()
				series := false
				for _, f := range families {
					series = series || f.GetName() == "isergate_volume_operations_total"
				}
				if pinned := v.CacheStatus().Pinned; pinned != live || series != live {
					return fmt.Errorf("live: %t, pinned: %t, series: %t", live, pinned, series)
				}
				return err
			}))
		}
		noError(t, client.DeleteVolume(ctx, "v", purgeAfter(time.Hour)))
		want(false)
		noError(t, errorOf(client.UndeleteVolume(ctx, "v", api.UndeleteVolume{})))
		want(true)
	})
}

func TestDeletedVolumesBeyondTheLimit(t *testing.T) {
	testtier.Long.Only(t)
	roomy := func(c *config.Config) { c.Cache.Journal = 512 << 20 } // a member begins all its epochs at once
	runChurnSite(t, siteOptions{level: 4, configure: roomy}, func(t *testing.T, s churnSite) {
		ctx, client := t.Context(), s.client()
		cycle := func(i int) error {
			name := fmt.Sprint("v", i)
			return errors.Join(s.create(name), client.DeleteVolume(ctx, name, purgeAfter(time.Hour)))
		}
		wantWarning := func(want bool) {
			if p := problemOf(t, s.nodes[0].gateway(), api.ProblemLimitNear); (p != nil) != want {
				t.Fatalf("%+v", p)
			}
		}
		s.image()
		noError(t, client.DeleteVolume(ctx, "image", purgeAfter(time.Hour)))
		s.each(catalog.MaxVolumes-1, cycle)
		wantCode(t, s.create("more"), api.CodeConflict, "upgrade finalize")
		wantWarning(true)
		noError(t, errorOf(client.FinalizeUpgrade(ctx)))
		wantWarning(false)
		s.each(10, cycle)

		noError(t, client.Drain(ctx))
		time.Sleep(5 * time.Minute)
		running := s.memory()
		noError(t, s.stop())
		each := (running - s.memory()) / catalog.MaxVolumes
		if t.Logf("a deleted volume takes %d bytes", each); each > 48<<10 {
			t.Fail()
		}

		noError(t, errors.Join(s.start(), client.InitCluster(ctx)))
		time.Sleep(5 * time.Second) // it restarts as a member
		noError(t, retrySimulated(func() error { return errorOf(client.UndeleteVolume(ctx, "image", api.UndeleteVolume{})) }))
		noError(t, errors.Join(s.verify("image", 0, 1), cycle(0)))
	})
}
