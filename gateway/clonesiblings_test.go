package gateway

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestClonesOfADeepTemplateStayThin(t *testing.T) {
	for _, nodes := range []int{1, 3}[:testtier.System.Pick(1, 2)] {
		runChurnSite(t, siteOptions{nodes: nodes, keys: sharedKey.keys}, func(t *testing.T, s churnSite) {
			const deep = 16
			wantDepth := func(name string, want int) {
				t.Helper()
				v, err := s.engine(name)
				if noError(t, err); v.CloneDepth() != want {
					t.Errorf("%d nodes: %s has %d ancestors, want %d", nodes, name, v.CloneDepth(), want)
				}
			}
			noError(t, s.create(generation(0)))
			for i := range deep - 1 {
				s.restore(i, purgeAfter(time.Hour))
			}
			template := generation(deep - 1)
			noError(t, s.snapshot(template))
			for _, name := range []string{"first", "plain", "backed-up", "parent"} {
				noError(t, s.clone(template, name))
				time.Sleep(3 * time.Second)
			}
			noError(t, errors.Join(s.snapshot("backed-up"), s.snapshot("parent"), s.clone("parent", "child")))
			time.Sleep(10 * time.Second)
			wantDepth("parent", 0)
			if nodes == 1 {
				s.nodes[0].crash()
				noError(t, s.start())
				time.Sleep(10 * time.Second)
			}
			wantDepth("plain", deep)
			wantDepth("backed-up", deep)
		})
	}
}

func TestChainWithSiblingsStaysBelowTheLimit(t *testing.T) {
	runChurnSite(t, siteOptions{}, func(t *testing.T, s churnSite) {
		noError(t, s.create(generation(0)))
		for i := range volumelog.MaxCloneDepth + 1 {
			old := generation(i)
			noError(t, errors.Join(s.snapshot(old), s.clone(old, fmt.Sprint("sibling", i)), s.clone(old, generation(i+1))))
		}
	})
}
