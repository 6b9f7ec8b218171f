package home

import (
	"errors"
	"log/slog"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

type fakeHost struct{ passed uint64 }

func (h *fakeHost) Stamp(m *Meta)              { m.Epoch = 7 }
func (h *fakeHost) Passed(lsn uint64)          { h.passed = lsn }
func (h *fakeHost) MapDamaged(err error) error { return err }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, store homemap.Store) *Home {
	env := &work.Env{Node: new(work.Node), ID: uuid.UUID{1}, Ctx: t.Context(), Log: slog.New(slog.DiscardHandler)}
	h := New(env, new(fakeHost), &Options{Store: store, Layers: new(Layers), Pages: homemap.NewPageCache(homemap.CacheOptions{Bytes: 1 << 20})}, NewLink(), nil, nil)
	must(t, h.Open())
	return h
}

// appendWrite appends object seq, with one write of 4 KiB under LSN seq.
func appendWrite(t *testing.T, h *Home, seq, off uint64) {
	x := extent.Extent{Kind: extent.Data, Start: off / sectorBytes, Sectors: 8, LSN: seq, Loc: extent.Location{Epoch: 1, Ref: seq, Header: 1}}
	must(t, h.Append(Object{&volumelog.Header{Epoch: 1, Seq: seq, LastLSN: seq}, []extent.Extent{x}}))
}

func TestMapOpensAsItWasSaved(t *testing.T) {
	store := homemap.NewMem()
	h := open(t, store)
	appendWrite(t, h, 1, 0)
	must(t, h.Save(t.Context()))
	appendWrite(t, h, 2, 4096)
	if passed := h.host.(*fakeHost).passed; passed != 2 {
		t.Errorf("the host heard of LSN %d", passed)
	}
	h = open(t, store.CrashClone())
	list, err := h.Lookup(0, 16, nil)
	if at := h.At(); err != nil || len(list) != 1 || at.LSN != 1 || at.Epoch != 7 || at.Position.Seq != 2 {
		t.Errorf("%+v at %+v: %v", list, at, err)
	}
}

func TestCensusCountsLiveDataOnly(t *testing.T) {
	h := open(t, homemap.NewMem())
	appendWrite(t, h, 1, 0)
	appendWrite(t, h, 2, 0)
	appendWrite(t, h, 3, 1024)
	c, err := h.Census(t.Context())
	want := map[volumelog.Position]LiveData{{Epoch: 1, Seq: 2}: {Bytes: 1024, Extents: 1, Newest: 2}, {Epoch: 1, Seq: 3}: {Bytes: 4096, Extents: 1, Newest: 3}}
	if err != nil || !maps.Equal(c.Objects, want) || c.At.LSN != 3 {
		t.Errorf("%+v: %v", c, err)
	}
}

func TestLookupsWaitUntilAReloadIsBackAtItsLSN(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := homemap.NewMem()
		h := open(t, store)
		appendWrite(t, h, 1, 0)
		appendWrite(t, h, 2, 0)
		try := func(lookup func() error) (bool, error) {
			timeout := work.Timeout{Parent: t.Context(), Limit: time.Second}
			defer timeout.Stop()
			return h.TryLookup(&timeout, lookup)
		}
		var load *Load
		if done, err := try(func() (err error) { load, err = h.BeginLoad(t.Context(), nil, func() {}); return err }); done || err != nil {
			t.Fatalf("a lookup that a reload overtook: done %v, %v", done, err)
		}
		if saved := open(t, store.CrashClone()).Saved(); !saved.Loading {
			t.Error("the saved map is not marked as incomplete")
		}
		load.Finish()
		appendWrite(t, h, 1, 0)
		if _, err := try(nil); !errors.Is(err, work.ErrBusy) {
			t.Errorf("a lookup in the stale map: %v", err)
		}
		if _, err := h.Census(t.Context()); !errors.Is(err, work.ErrOpening) {
			t.Errorf("a census of the stale map: %v", err)
		}
		appendWrite(t, h, 2, 0)
		if done, err := try(func() error { return nil }); !done || err != nil {
			t.Errorf("after the reload: done %v, %v", done, err)
		}
	})
}
