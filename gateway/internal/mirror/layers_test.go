package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestLateLayersOfAFormerOwnerAreCopied(t *testing.T) {
	shared := func(o *cache.Options) { o.FormatLevel, o.PrivateMapExtents, o.CheckpointObjects = 5, 1, 1000 }
	run(t, shared, func(r *rig) {
		cfg := r.config("v")
		cfg.Bucket = r.first
		e := r.newEngine(func(o *cache.Options) { shared(o); o.FormatLevel = 4 })
		former, err := e.Create(r.ctx, cfg)
		r.must(err)
		r.content[cfg.ID] = make([]byte, volumeBytes)
		r.write(former, 8)
		r.must(e.RaiseFormatLevel(5))
		r.write(former, 1)
		time.Sleep(time.Second) // its map becomes shared, with a single layer
		late, all := r.list(r.first, "volumes/"+cfg.ID.String()+"/checkpoint"), r.copyOf(r.first)
		r.must(r.first.Delete(r.ctx, late...))

		v := r.restoreOn(r.engine, r.set.Tap(r.from), cfg.ID, cache.RestoreOptions{})
		r.wait(v)
		for _, key := range late {
			body, err := all.Get(r.ctx, key, 1<<20)
			r.must(errors.Join(err, r.first.PutIfAbsent(r.ctx, key, body)))
		}
		_, err = v.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
		r.must(err)
		s, err := v.WaitSnapshot(r.ctx, "s")
		r.must(err)
		r.wait(v)
		m, err := volumelog.ReadSnapshot(r.ctx, r.second, cfg.ID, s.Snapshot, nil)
		if r.must(err); m.Layers[0].Epoch == m.Epoch {
			t.Error("the new owner shares no layer of the former one")
		}
		r.must(volumelog.ReadCheckpoint(r.ctx, r.second, m, func(volumelog.Entry) error { return nil }))
	})
}
