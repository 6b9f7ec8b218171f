package gateway

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func generation(i int) string { return fmt.Sprint("g", i) }

// restore replaces generation i with its clone, as a platform restores a disk.
func (s churnSite) restore(i int, how api.DeleteVolume) {
	s.t.Helper()
	old := generation(i)
	noError(s.t, errors.Join(s.write(old, i, byte(i+1)), s.snapshot(old), s.clone(old, generation(i+1)), s.client().DeleteVolume(s.t.Context(), old, how)))
}

func (s churnSite) verifyGeneration(n int) {
	s.t.Helper()
	s.each(n, func(i int) error { return s.verify(generation(n), i, byte(i+1)) })
}

// Each snapshot is taken before a background flatten could end.
func TestRestoresOutrunTheFlatten(t *testing.T) {
	runChurnSite(t, siteOptions{}, func(t *testing.T, s churnSite) {
		const n = volumelog.MaxCloneDepth + 2
		noError(t, s.create(generation(0)))
		for i := range n {
			s.restore(i, purgeAfter(time.Hour))
		}
		s.verifyGeneration(n)
		noError(t, errorOf(s.client().UndeleteVolume(t.Context(), generation(20), api.UndeleteVolume{})))
		s.verifyGeneration(20)
	})
}

func TestDeepCloneIsFlattenedAfterACrash(t *testing.T) {
	for _, nodes := range []int{1, 3}[:testtier.System.Pick(1, 2)] {
		runChurnSite(t, siteOptions{nodes: nodes, keys: sharedKey.keys}, func(t *testing.T, s churnSite) {
			const deep = 16
			ctx, link := t.Context(), s.link(s.options.bucket)
			noError(t, s.create(generation(0)))
			first, err := s.engine(generation(0))
			noError(t, err)
			for i := range deep {
				s.restore(i, purgeAfter(10*time.Minute))
			}
			link.cut("")
			if last, err := s.engine(generation(deep)); err != nil || last.CloneDepth() != deep {
				t.Fatalf("it was flattened too early: %v", err)
			}
			if s.nodes[0].crash(); nodes == 1 {
				link.heal()
				noError(t, s.start())
			}
			link.heal()
			noError(t, retrySimulated(func() error {
				v, err := s.engine(generation(deep))
				if err == nil && v.CloneDepth() != 0 {
					err = errors.New("it is not flattened")
				}
				return err
			}))
			for _, entry := range s.nodes[nodes-1].gateway().catalog.State().Volumes {
				if entry.Trashed() {
					noError(t, retrySimulated(func() error { return s.purge(entry.Name) }))
				}
			}
			noError(t, retrySimulated(func() error {
				if left, err := volumelog.ListSnapshotManifests(ctx, s.options.bucket.raw(), first.ID()); err != nil || len(left) > 0 {
					return fmt.Errorf("the first ancestor keeps %v: %v", left, err)
				}
				return nil
			}))
			s.wipe()
			s.nodes = s.nodes[:1]
			noError(t, s.start())
			noError(t, errorOf(s.client().RestoreVolume(ctx, api.RestoreVolume{From: s.options.bucket.url, Volume: generation(deep)})))
			s.verifyGeneration(deep)
		})
	}
}

func TestPurgeOfACloneSkipsItsSiblings(t *testing.T) {
	runChurnSite(t, siteOptions{}, func(t *testing.T, s churnSite) {
		const n = 40
		s.image()
		s.each(n, func(i int) error { return s.clone("image", fmt.Sprint("c", i)) })
		var asked atomic.Int64
		s.link(s.options.bucket).intercept(func(_ objectstore.Op, key string) error {
			if strings.HasSuffix(key, "/tombstone") {
				asked.Add(1)
			}
			return nil
		})
		time.Sleep(time.Minute)
		for _, name := range []string{"c0", "image", "c1"} {
			if noError(t, s.purge(name)); asked.Swap(0) >= n-2 {
				t.Errorf("the purge of %s has looked at every clone", name)
			}
		}
		s.each(n-3, func(i int) error { return s.purge(fmt.Sprint("c", i+3)) })
		if v, err := s.client().VerifyVolume(t.Context(), "c2"); err != nil || len(v.Damaged) > 0 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}
