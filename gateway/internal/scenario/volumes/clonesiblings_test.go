package volumes

import (
	"errors"
	"fmt"
	"testing"
	"time"

	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestClonesOfADeepTemplateStayThin(t *testing.T) {
	for _, nodes := range []int{1, 3}[:testtier.System.Pick(1, 2)] {
		RunChurnSite(t, SiteOptions{Nodes: nodes, Keys: SharedKey.Keys}, func(t *testing.T, s ChurnSite) {
			const deep = 16
			wantDepth := func(name string, want int) {
				t.Helper()
				v, err := s.Engine(name)
				if NoError(t, err); v.CloneDepth() != want {
					t.Errorf("%d nodes: %s has %d ancestors, want %d", nodes, name, v.CloneDepth(), want)
				}
			}
			NoError(t, s.Create(Generation(0)))
			for i := range deep - 1 {
				s.Restore(i, PurgeAfter(time.Hour))
			}
			template := Generation(deep - 1)
			NoError(t, s.Snapshot(template))
			for _, name := range []string{"first", "plain", "backed-up", "parent"} {
				NoError(t, s.Clone(template, name))
				time.Sleep(3 * time.Second)
			}
			NoError(t, errors.Join(s.Snapshot("backed-up"), s.Snapshot("parent"), s.Clone("parent", "child")))
			time.Sleep(10 * time.Second)
			wantDepth("parent", 0)
			if nodes == 1 {
				s.Nodes[0].Crash()
				NoError(t, s.Start())
				time.Sleep(10 * time.Second)
			}
			wantDepth("plain", deep)
			wantDepth("backed-up", deep)
		})
	}
}

func TestChainWithSiblingsStaysBelowTheLimit(t *testing.T) {
	RunChurnSite(t, SiteOptions{}, func(t *testing.T, s ChurnSite) {
		NoError(t, s.Create(Generation(0)))
		for i := range volumelog.MaxCloneDepth + 1 {
			old := Generation(i)
			NoError(t, errors.Join(s.Snapshot(old), s.Clone(old, fmt.Sprint("sibling", i)), s.Clone(old, Generation(i+1))))
		}
	})
}
