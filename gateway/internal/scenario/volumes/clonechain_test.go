package volumes

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Each snapshot is taken before a background flatten could end.
func TestRestoresOutrunTheFlatten(t *testing.T) {
	RunChurnSite(t, SiteOptions{}, func(t *testing.T, s ChurnSite) {
		const n = volumelog.MaxCloneDepth + 2
		NoError(t, s.Create(Generation(0)))
		for i := range n {
			s.Restore(i, PurgeAfter(time.Hour))
		}
		s.VerifyGeneration(n)
		NoError(t, ErrorOf(s.Client().UndeleteVolume(t.Context(), Generation(20), api.UndeleteVolume{})))
		s.VerifyGeneration(20)
	})
}

func TestDeepCloneIsFlattenedAfterACrash(t *testing.T) {
	for _, nodes := range []int{1, 3}[:testtier.System.Pick(1, 2)] {
		RunChurnSite(t, SiteOptions{Nodes: nodes, Keys: SharedKey.Keys}, func(t *testing.T, s ChurnSite) {
			const deep = 16
			ctx, link := t.Context(), s.Link(s.Options.Bucket)
			NoError(t, s.Create(Generation(0)))
			first, err := s.Engine(Generation(0))
			NoError(t, err)
			for i := range deep {
				s.Restore(i, PurgeAfter(10*time.Minute))
			}
			link.Cut("")
			if last, err := s.Engine(Generation(deep)); err != nil || last.CloneDepth() != deep {
				t.Fatalf("it was flattened too early: %v", err)
			}
			if s.Nodes[0].Crash(); nodes == 1 {
				link.Heal()
				NoError(t, s.Start())
			}
			link.Heal()
			NoError(t, RetrySimulated(func() error {
				v, err := s.Engine(Generation(deep))
				if err == nil && v.CloneDepth() != 0 {
					err = errors.New("it is not flattened")
				}
				return err
			}))
			for _, entry := range s.Nodes[nodes-1].Gateway().Parts.Catalog.State().Volumes {
				if entry.Trashed() {
					NoError(t, RetrySimulated(func() error { return s.Purge(entry.Name) }))
				}
			}
			NoError(t, RetrySimulated(func() error {
				if left, err := volumelog.ListSnapshotManifests(ctx, s.Options.Bucket.Raw(), first.ID()); err != nil || len(left) > 0 {
					return fmt.Errorf("the first ancestor keeps %v: %v", left, err)
				}
				return nil
			}))
			s.Wipe()
			s.Nodes = s.Nodes[:1]
			NoError(t, s.Start())
			NoError(t, ErrorOf(s.Client().RestoreVolume(ctx, api.RestoreVolume{From: s.Options.Bucket.URL, Volume: Generation(deep)})))
			s.VerifyGeneration(deep)
		})
	}
}

func TestPurgeOfACloneSkipsItsSiblings(t *testing.T) {
	RunChurnSite(t, SiteOptions{}, func(t *testing.T, s ChurnSite) {
		const n = 40
		s.Image()
		s.Each(n, func(i int) error { return s.Clone("image", fmt.Sprint("c", i)) })
		var asked atomic.Int64
		s.Link(s.Options.Bucket).Intercept(func(_ objectstore.Op, key string) error {
			if strings.HasSuffix(key, "/tombstone") {
				asked.Add(1)
			}
			return nil
		})
		time.Sleep(time.Minute)
		for _, name := range []string{"c0", "image", "c1"} {
			if NoError(t, s.Purge(name)); asked.Swap(0) >= n-2 {
				t.Errorf("the purge of %s has looked at every clone", name)
			}
		}
		s.Each(n-3, func(i int) error { return s.Purge(fmt.Sprint("c", i+3)) })
		if v, err := s.Client().VerifyVolume(t.Context(), "c2"); err != nil || len(v.Damaged) > 0 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}
