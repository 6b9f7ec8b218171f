package modeltest

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// checkStatus runs after every step. No injected fault damages anything.
func (w *world) checkStatus() {
	for _, v := range w.volumes {
		for node, c := range v.copies {
			if c == nil || c.superseded {
				continue
			}
			s := c.Status()
			if s.State == cache.StateFailed || s.State == cache.StateFenced || s.BucketDamage != "" {
				w.fatalf("%s is %s on node%d: %s %s", v.config.Name, s.State, node, s.Reason, s.BucketDamage)
			}
			v.stored = max(v.stored, s.Watermarks.Object.LSN)
		}
	}
}

func (w *world) checkOwner(v *volume) {
	w.compare("a read of "+v.config.Name, w.read(v.served().Volume), v.image)
	if got := snapshotNames(v.served()); !slices.Equal(got, v.names()) {
		w.fatalf("%s has snapshots %v, want %v", v.config.Name, got, v.names())
	}
	w.count("read")
}

// checkNewOwner starts reads at several moments while the owner's map catches up or reloads.
func (w *world) checkNewOwner(v *volume) {
	var reads sync.WaitGroup
	for range 6 {
		reads.Go(func() {
			if got, err := w.tryRead(w.ctx, v.served().Volume); got != v.image && !temporary(err) {
				w.errorf("O5: a read at the new owner of %s differs from the model (error: %v):\n got %v\nwant %v", v.config.Name, err, got, v.image)
			}
		})
		time.Sleep(w.upTo(40 * time.Millisecond))
	}
	reads.Wait()
}

// checkBucket audits the volume, and reads it from each retained checkpoint without an engine.
// No simulated time passes, so the bucket does not change meanwhile.
func (w *world) checkBucket(v *volume) state {
	synctest.Wait()
	keys := volumelog.NewKeys(v.config.ID, w.options.MasterKeys, false)
	info, err := volumelog.Reader{Keys: keys}.Inspect(w.ctx, w.store.Mem, v.config.ID, true)
	if err != nil || info.Err != nil || len(info.Damaged) > 0 {
		w.fatalf("audit of %s: %v, damaged: %v", v.config.Name, errors.Join(err, info.Err), info.Damaged)
	}
	w.count("audit")
	got := state{w.readBucket(w.store.Mem, v, keys, info), w.storedSnapshots(v, keys, info)}
	w.checkHistory(v, "the bucket", cache.LSN(info.LSN), got)
	if all := w.list(v, "checkpoint/"); len(all) > 0 {
		older := unlisted{w.store.Mem, all[len(all)-1].Key}
		w.compare("a read from the older checkpoint", w.readBucket(older, v, keys, info), got.image)
		w.count("read from the older checkpoint")
	}
	return got
}

func (w *world) list(v *volume, prefix string) []objectstore.Info {
	all, err := w.store.Mem.List(w.ctx, "volumes/"+v.config.ID.String()+"/"+prefix, "", 1000)
	w.must("list", err)
	return all
}

// unlisted is a bucket that omits one key from listings.
type unlisted struct {
	objectstore.Bucket
	key string
}

func (u unlisted) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	all, err := u.Bucket.List(ctx, prefix, after, limit)
	return slices.DeleteFunc(all, func(i objectstore.Info) bool { return i.Key == u.key }), err
}

// blockMap has the entry that covers each block. It shares no code with the engine's map.
type blockMap [blocks]volumelog.Entry

func (w *world) insert(m *blockMap, e volumelog.Entry, relocated bool) {
	for i := range m {
		switch off := uint64(w.offset(i)); {
		case off < e.Offset || off >= e.Offset+e.Length:
		case relocated && m[i].LSN != e.LSN:
			w.count("relocation of an overwritten block")
		default:
			m[i] = e
		}
	}
}

func (w *world) readBucket(b objectstore.Bucket, v *volume, keys *volumelog.Keys, info volumelog.VolumeInfo) image {
	var m blockMap
	loaded := false
	_, err := volumelog.Follow(w.ctx, b, v.config.ID, volumelog.Position{}, 0, math.MaxUint64, volumelog.Replay{
		Keys:  keys,
		Reset: func(*volumelog.Manifest) error { clear(m[:]); loaded = true; return nil },
		Entry: func(e volumelog.Entry) error { w.insert(&m, e, false); return nil },
		Apply: func(h *volumelog.Header) error {
			if loaded { // a checkpoint must be readable without the log after it
				w.resolve(&m, v, keys, info)
				loaded = false
			}
			for _, x := range h.Extents {
				w.insert(&m, volumelog.Entry{Kind: x.Kind, LSN: x.LSN, Offset: x.Offset, Length: x.Length, Location: h.Location(x)}, h.Sources != nil)
			}
			return nil
		},
	})
	if !errors.Is(err, volumelog.ErrNotReached) {
		w.must("O2: replay from a retained checkpoint", err)
	}
	return w.resolve(&m, v, keys, info)
}

// resolve reads the blocks that a map refers to.
func (w *world) resolve(m *blockMap, v *volume, keys *volumelog.Keys, info volumelog.VolumeInfo) (got image) {
	objects := map[volumelog.Position]*object{}
	for i, e := range m {
		if e.Length == 0 || e.Kind == volumelog.ExtentZero {
			continue
		}
		p := volumelog.Position{Epoch: e.Location.Epoch, Seq: e.Location.Seq}
		if objects[p] == nil {
			objects[p] = w.readObject(info.Snapshots.Resolve(v.config.ID, p.Epoch), e.Location, keys)
		}
		loc := e.Location
		if e.Kind == volumelog.ExtentData {
			loc.Sector += uint32((w.offset(i) - int64(e.Offset)) / 512)
		}
		if thinned := objects[p].thinned; thinned != nil && !thinned.Has(loc, int(w.blockSize)) {
			w.fatalf("O2: object %v was thinned, and lacks block %d of a map of %s", p, i, v.config.Name)
		}
		got[i] = w.stampOf(objects[p].payload[int64(loc.Sector)*512:])
	}
	return got
}

type object struct {
	payload []byte
	thinned *volumelog.Frames // nil if the original is still there
}

// readObject reads the whole object that holds loc.
func (w *world) readObject(id uuid.UUID, loc volumelog.Location, keys *volumelog.Keys) *object {
	r := volumelog.Reader{Keys: keys}
	if h := w.store.header(volumelog.LogKey(id, loc.Position())); h != nil && h.Kind == volumelog.KindData {
		_, payload, err := r.ReadObject(w.ctx, w.store.Mem, id, loc.Position())
		w.must("O2: read of a referenced object", err)
		return &object{payload: payload}
	}
	// An object closes with the write that fills it.
	n := int(w.options.MaxObjectBytes+blocks*w.blockSize)/volumelog.FramePayload + 1
	frames, err := r.FetchData(w.ctx, w.store.Mem, id, loc, 0, n, make([]byte, n*volumelog.MaxFrameBytes))
	w.must("O2: read of a referenced object", err)
	payloads, err := frames.Decode()
	w.must("O2: read of a thinned object", err)
	w.count("read of a thinned object")
	return &object{bytes.Join(payloads, nil), frames}
}

// quiesce stops former owners and delivers their requests, so that no new garbage appears.
func (w *world) quiesce() {
	for _, v := range w.volumes {
		w.forget(v, 1-v.owner)
	}
	synctest.Wait()
	w.store.deliverLate(100)
}

// discardAll checks that collection leaks nothing: an empty volume keeps no data.
func (w *world) discardAll() {
	v := w.volumes[0]
	w.upgrade(v)
	w.quiesce()
	before := v.served().LastLSN()
	w.must("discard", v.served().Deallocate(w.ctx, []cache.Range{{Len: v.config.SizeBytes}}, true))
	v.image = image{}
	v.changed(before)
	w.collect(v)
	w.checkBucket(v)
	for _, o := range w.list(v, "log/") {
		if h := w.store.header(o.Key); h != nil && h.PayloadBytes > 0 {
			w.fatalf("%s remains after a full discard", o.Key)
		}
	}
}
