package siteconfig

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

const target = "iqn.2026-11.com.example:t"

var first, second = uuid.UUID{1}, uuid.UUID{2}

type store struct{ catalog.Store }

func (store) Refresh() error { return nil }

// newSite returns a catalogue with two volumes, and a target if there are LUNs.
func newSite(t *testing.T, luns ...catalog.LUN) *Service {
	file, err := catalog.OpenFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	if _, err := file.Update(func(s *catalog.State) error {
		for i, id := range []uuid.UUID{first, second} {
			s.Volumes = append(s.Volumes, catalog.Volume{ID: id, Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, BlockSize: 512, Bucket: "mem:", Policy: cache.DefaultPolicy})
		}
		if luns != nil {
			s.Targets = []catalog.Target{{Name: target, LUNs: luns}}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return &Service{Options{Catalog: file, Volumes: store{file}, Event: func(string, string, uuid.UUID, string) {}}}
}

func exported(a *Service) api.Export {
	x, _ := Export(new(a.opt.Catalog.State()))
	return x
}

func TestImportReproducesAnExport(t *testing.T) {
	want, to := exported(newSite(t, catalog.LUN{Number: 3, Volume: first})), newSite(t)
	for i, step := range []struct{ dryRun, changes bool }{{true, true}, {false, true}, {false, false}} {
		done, err := to.ImportConfig(t.Context(), api.ImportConfig{Export: want, DryRun: step.dryRun})
		if err != nil || len(done.Changes) > 0 != step.changes || reflect.DeepEqual(exported(to), want) == step.dryRun {
			t.Errorf("import %d: %+v, %v; the site has %+v", i, done, err, exported(to))
		}
	}
}

func TestOnlyAPromotionImportsAroundAConflict(t *testing.T) {
	x := exported(newSite(t, catalog.LUN{Number: 0, Volume: first}))
	x.Targets = append(x.Targets, api.ExportedTarget{Name: target + "2"})
	for promotion, targets := range map[bool]int{false: 1, true: 2} {
		to := newSite(t, catalog.LUN{Number: 0, Volume: second})
		_, err := to.Import(t.Context(), api.ImportConfig{Export: x}, nil, promotion)
		if s := to.opt.Catalog.State(); api.CodeOf(err) != api.CodeConflict || len(s.Targets) != targets || s.Target(target).LUN(0).Volume != second {
			t.Errorf("promotion %t: %v; targets %+v", promotion, err, s.Targets)
		}
	}
}
