package extract_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/extract"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const kib, mib = 1 << 10, 1 << 20

func TestMain(m *testing.M) { Main(m) }

// readOnly refuses and counts writes, and counts downloads.
type readOnly struct {
	objectstore.Bucket
	writes, downloaded atomic.Int64
	before             func(key string) error // of each read of payload
}

func (b *readOnly) PutIfAbsent(context.Context, string, []byte) error { return b.refuse() }
func (b *readOnly) Delete(context.Context, ...string) error           { return b.refuse() }

func (b *readOnly) refuse() error {
	b.writes.Add(1)
	return objectstore.ErrDenied
}

func (b *readOnly) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := b.Bucket.Get(ctx, key, limit)
	b.downloaded.Add(int64(len(body)))
	return body, err
}

func (b *readOnly) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	if b.before != nil && len(into) >= 60*kib {
		if err := b.before(key); err != nil {
			return 0, err
		}
	}
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	b.downloaded.Add(int64(n))
	return n, err
}

// rig is a site with an encrypted volume, and the content that this must have.
type rig struct {
	ChurnSite
	bucket *readOnly
	random *rand.Rand
	name   string
	image  []byte
	dense  bool // the data does not compress
}

func onSite(t *testing.T, seed uint64, size int, test func(t *testing.T, r *rig)) {
	RunChurnSite(t, SharedKey, func(t *testing.T, s ChurnSite) {
		r := &rig{ChurnSite: s, bucket: &readOnly{Bucket: s.Options.Bucket.Raw()}, random: rand.New(rand.NewPCG(seed, 0)), name: "v", image: make([]byte, size)}
		NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: int64(size), BlockSize: 4096, Encrypt: true})))
		test(t, r)
		if n := r.bucket.writes.Load(); n > 0 {
			t.Errorf("the reader has tried %d writes", n)
		}
	})
}

func (r *rig) engine() *cache.Volume {
	v, err := r.Engine(r.name)
	NoError(r.T, err)
	return v
}

func (r *rig) write(off, n int) {
	for end := off + n; off < end; off += mib {
		data := r.image[off:min(off+mib, end)]
		for i := 0; i < len(data); i += 8 {
			word := r.random.Uint64()
			for j := range 8 {
				data[i+j] = byte(word >> (8 * j))
			}
			if !r.dense && i%4096 >= 2048 {
				clear(data[i : i+8])
			}
		}
		l, err := r.engine().Reserve(r.T.Context(), int64(off), int64(len(data)))
		NoError(r.T, err)
		for _, b := range l.Buffers() {
			data = data[copy(b, data):]
		}
		NoError(r.T, l.Commit(r.T.Context(), false))
	}
}

// churn makes n changes of every kind, and uploads them.
func (r *rig) churn(n int) {
	for range n {
		length := 4 * kib << r.random.IntN(7)
		off := r.random.IntN((len(r.image)-length)/4096+1) * 4096
		span := cache.Range{Off: int64(off), Len: int64(length)}
		switch r.random.IntN(6) {
		case 0:
			clear(r.image[off : off+length])
			NoError(r.T, r.engine().Deallocate(r.T.Context(), []cache.Range{span}, false))
		case 1:
			block := bytes.Repeat(fmt.Appendf(nil, "%07d", r.random.IntN(1e7)), 600)[:4096]
			copy(r.image[off:], bytes.Repeat(block, length/4096))
			NoError(r.T, r.engine().WriteSame(r.T.Context(), span, block, false))
		default:
			r.write(off, length)
		}
	}
	r.upload()
}

func (r *rig) upload() { NoError(r.T, r.engine().Wait(r.T.Context(), cache.Object)) }

func (r *rig) collect() {
	NoError(r.T, ErrorOf(r.Client().CollectVolume(r.T.Context(), r.name, api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})))
}

func (r *rig) fill() {
	for part := range 4 {
		r.write(part*len(r.image)/4, len(r.image)/4)
		r.upload()
	}
}

func (r *rig) snapshot(name string) []byte {
	NoError(r.T, ErrorOf(r.Client().CreateSnapshot(r.T.Context(), r.name, api.CreateSnapshot{Name: name})))
	r.upload()
	return slices.Clone(r.image)
}

func (r *rig) tryOpen(m volumelog.Moment) (*extract.Disk, error) {
	return extract.Open(r.T.Context(), r.bucket, r.ID(r.name), r.Nodes[0].Gateway().Parts.Keys, m)
}

func (r *rig) open(m volumelog.Moment) *extract.Disk {
	d, err := r.tryOpen(m)
	NoError(r.T, err)
	return d
}

// during calls f before the reads of payload with the given numbers, while the other reads wait.
func (r *rig) during(f func(), reads ...int) {
	turn, n := make(chan struct{}, 1), 0
	r.bucket.before = func(string) error {
		turn <- struct{}{}
		defer func() { <-turn }()
		if n++; slices.Contains(reads, n) {
			f()
		}
		return nil
	}
}

// copyInto applies a disk's changes, and checks that data lands only on zeros.
func copyInto(ctx context.Context, d *extract.Disk, image []byte) error {
	return d.Copy(ctx, func(x diskimage.Change) error {
		part := image[x.Offset : x.Offset+x.Length]
		if x.Data != nil && len(bytes.Trim(part, "\x00")) > 0 {
			return fmt.Errorf("offset %d was not erased", x.Offset)
		}
		clear(part)
		copy(part, x.Data)
		return nil
	})
}

func (r *rig) wantCopy(d *extract.Disk, want []byte) {
	r.T.Helper()
	got := make([]byte, d.Size())
	if err := copyInto(r.T.Context(), d, got); err != nil || !bytes.Equal(got, want) {
		r.T.Fatalf("the copy differs: %v", err)
	}
}

func (r *rig) wantStream(d *extract.Disk, want []byte) {
	r.T.Helper()
	var got bytes.Buffer
	if err := diskimage.WriteRaw(r.T.Context(), &got, d); err != nil || !bytes.Equal(got.Bytes(), want) {
		r.T.Fatalf("the stream differs: %v", err)
	}
}

var latest volumelog.Moment

func TestCopyEndsAtOneMomentWhileTheSiteCollects(t *testing.T) {
	moved := 0
	for seed := range uint64(3) {
		onSite(t, seed, 4*mib, func(t *testing.T, r *rig) {
			r.fill()
			r.snapshot("s")
			NoError(t, errors.Join(r.Clone("v", "clone"), r.Purge("v")))
			r.name = "clone"
			for range 6 {
				r.churn(12)
			}
			type state struct {
				since time.Time
				image []byte
			}
			states, d := []state{{image: slices.Clone(r.image)}}, r.open(latest)
			r.during(func() {
				began := time.Now()
				r.churn(25)
				r.collect()
				states = append(states, state{began, slices.Clone(r.image)})
			}, 4, 12, 20)
			got := make([]byte, d.Size())
			NoError(t, copyInto(t.Context(), d, got))
			states = slices.DeleteFunc(states, func(s state) bool { return !s.since.Before(d.Info().Time) })
			if !bytes.Equal(got, states[len(states)-1].image) {
				t.Errorf("seed %d: the copy is not the state of %v", seed, d.Info().Time)
			}
			if done, total := d.Progress(); done != total {
				t.Errorf("the progress ends at %d of %d", done, total)
			}
			moved += len(states) - 1
		})
	}
	if moved < 3 {
		t.Errorf("collection has overtaken the reader only %d times", moved)
	}
}

func TestStreamKeepsItsMomentOrFails(t *testing.T) {
	onSite(t, 1, 4*mib, func(t *testing.T, r *rig) {
		r.fill()
		r.churn(40)
		d := r.open(latest)
		r.collect() // it only relocates
		r.wantStream(d, r.image)

		d = r.open(latest)
		r.fill()
		r.collect()
		if err := diskimage.WriteRaw(t.Context(), new(bytes.Buffer), d); !errors.Is(err, extract.ErrOvertaken) {
			t.Errorf("a stream whose data is gone: %v", err)
		}
	})
}

func TestSnapshotsAndPastStates(t *testing.T) {
	onSite(t, 1, 2*mib, func(t *testing.T, r *rig) {
		r.fill()
		early, first := time.Now(), r.snapshot("first")
		r.churn(30)
		second, d := r.snapshot("second"), r.open(volumelog.Moment{Snapshot: "first"})
		r.churn(30)
		r.collect()
		r.wantCopy(d, first)

		NoError(t, r.Client().DeleteSnapshot(t.Context(), "v", "first"))
		gone := r.open(volumelog.Moment{Snapshot: "second"})
		r.churn(30)
		third := r.snapshot("third")
		r.collect()
		r.collect()
		if !slices.ContainsFunc(r.Keys(r.Options.Bucket, "volumes/"), func(o objectstore.Info) bool { return strings.Contains(o.Key, "/log/") && strings.Contains(o.Key, ".") }) {
			t.Error("no object was thinned")
		}
		r.wantStream(r.open(volumelog.Moment{Snapshot: "second"}), second)
		d = r.open(volumelog.Moment{Snapshot: "third"})
		NoError(t, ErrorOf(d.Since(t.Context(), "second")))
		if err := copyInto(t.Context(), d, second); err != nil || !bytes.Equal(second, third) {
			t.Errorf("the changes do not lead to the later snapshot: %v", err)
		}
		NoError(t, r.Client().DeleteSnapshot(t.Context(), "v", "second"))
		r.upload()
		r.collect()
		r.collect()
		if err := copyInto(t.Context(), gone, make([]byte, gone.Size())); !errors.Is(err, volumelog.ErrNoSnapshot) {
			t.Errorf("a snapshot that was deleted meanwhile: %v", err)
		}

		NoError(t, ErrorOf(r.Client().ChangeVolume(t.Context(), "v", api.ChangeVolume{HistorySeconds: new(3600.0)})))
		past := map[time.Time][]byte{}
		for range 5 {
			r.churn(10)
			past[time.Now()] = slices.Clone(r.image)
			time.Sleep(40 * time.Second)
			r.collect()
		}
		for at, image := range past {
			d := r.open(volumelog.Moment{At: at})
			r.wantCopy(d, image)
			r.wantStream(r.open(volumelog.Moment{At: d.Info().Time}), image)
		}
		if _, err := r.tryOpen(volumelog.Moment{At: early}); !errors.Is(err, volumelog.ErrNoHistory) {
			t.Errorf("before the history: %v", err)
		}
	})
}

func TestResizeStartsAgain(t *testing.T) {
	onSite(t, 1, mib, func(t *testing.T, r *rig) {
		r.fill()
		d := r.open(latest)
		NoError(t, ErrorOf(r.Client().ChangeVolume(t.Context(), "v", api.ChangeVolume{SizeBytes: new(int64(2 * mib))})))
		r.fill()
		r.collect()
		if err := copyInto(t.Context(), d, make([]byte, mib)); !errors.Is(err, extract.ErrResized) {
			t.Error(err)
		}
	})
}

// Each object is lost and corrupted in turn. The reader must fail, or return a state that the volume had.
func TestDamageNeverYieldsWrongData(t *testing.T) {
	onSite(t, 1, mib, func(t *testing.T, r *rig) {
		r.fill()
		r.churn(10)
		r.collect()
		r.churn(5)
		beforeLast := slices.Clone(r.image)
		r.write(0, 4096)
		r.upload()
		id, keys, raw, failed := r.ID("v"), r.Nodes[0].Gateway().Parts.Keys, r.bucket.Bucket, 0
		NoError(t, r.Stop())
		all := r.Options.Bucket.Backup()
		for key, body := range all {
			flipped := slices.Clone(body)
			if !strings.Contains(key, id.String()) || len(body) == 0 {
				continue
			}
			flipped[len(body)*2/3] ^= 1
			for _, replacement := range [][]byte{nil, flipped, body[:len(body)/2], body} {
				NoError(t, raw.Delete(t.Context(), key))
				if replacement != nil {
					NoError(t, raw.PutIfAbsent(t.Context(), key, replacement))
				}
				got := make([]byte, mib)
				d, err := extract.Open(t.Context(), r.bucket, id, keys, latest)
				if err == nil {
					err = copyInto(t.Context(), d, got)
				}
				lostLast := replacement == nil && bytes.Equal(got, beforeLast) // like one never uploaded
				switch {
				case err == nil && !bytes.Equal(got, r.image) && !lostLast:
					t.Errorf("wrong data with %d bytes of %s", len(replacement), key)
				case err != nil && bytes.Equal(replacement, body):
					t.Errorf("an intact bucket: %v", err)
				case errors.Is(err, objectstore.ErrCorrupt), errors.Is(err, volumelog.ErrKeyMissing):
					failed++
				case err != nil:
					t.Errorf("with %d bytes of %s: %v", len(replacement), key, err)
				}
			}
		}
		if failed < 6 {
			t.Errorf("only %d faults were noticed", failed)
		}
	})
}

func TestOutageOfMinutesIsOutlasted(t *testing.T) {
	onSite(t, 1, mib, func(t *testing.T, r *rig) {
		r.fill()
		d, end := r.open(latest), time.Now().Add(3*time.Minute)
		r.bucket.before = func(string) error { return Either(time.Now().Before(end), ErrSimOutage, nil) }
		r.wantCopy(d, r.image)
	})
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // for the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestMemoryDoesNotFollowTheSize(t *testing.T) {
	var used []int64
	for _, size := range []int{4 * mib, 40 * mib} {
		onSite(t, 1, size, func(t *testing.T, r *rig) {
			r.fill()
			id, keys := r.ID("v"), r.Nodes[0].Gateway().Parts.Keys
			NoError(t, r.Stop())
			// The rest of the heap changes while the stopped site lets go of its buffers, and at the first download.
			for range 10 {
				var peak int64
				before, left := liveHeap(), int64(size)
				d, err := extract.Open(t.Context(), r.bucket, id, keys, latest)
				NoError(t, err)
				NoError(t, d.Copy(t.Context(), func(x diskimage.Change) error {
					if left -= x.Length; left == 0 {
						peak = liveHeap()
					}
					return nil
				}))
				if after := liveHeap(); max(after-before, before-after) < 256*kib {
					used = append(used, peak-after)
					return
				}
			}
			t.Fatal("the heap differs after each export")
		})
	}
	if t.Log("bytes:", used); len(used) < 2 || used[0] < mib/2 || used[1] > used[0]+2*mib {
		t.Errorf("the exports use %d bytes", used)
	}
}

// A frame is the unit of a download, so the reader pays for garbage that shares frames with live data.
// After uniform small writes that is all garbage, which idle collection keeps below 45 %.
func TestDownloadOfAnAgedVolume(t *testing.T) {
	for _, c := range []struct {
		name         string
		write        func(r *rig) int
		aged, packed float64 // limits of downloaded over live bytes, before and after "volume gc"
	}{
		{"writes of 4 KiB to 1 MiB", func(r *rig) int { return 4 * kib << r.random.IntN(9) }, 1.3, 1.15},
		{"writes of 4 KiB", func(*rig) int { return 4 * kib }, 1.5, 1.15},
	} {
		onSite(t, 1, 16*mib, func(t *testing.T, r *rig) {
			r.dense = true
			r.fill()
			for range 8 {
				for written := 0; written < len(r.image)/4; {
					n := c.write(r)
					r.write(r.random.IntN((len(r.image)-n)/4096+1)*4096, n)
					written += n
				}
				r.upload()
			}
			time.Sleep(time.Minute) // for automatic collection
			for _, limit := range []float64{c.aged, c.packed} {
				r.bucket.downloaded.Store(0)
				r.wantCopy(r.open(latest), r.image)
				ratio := float64(r.bucket.downloaded.Load()) / float64(len(r.image))
				if t.Logf("%s: %.2f", c.name, ratio); ratio > limit {
					t.Errorf("%s: downloaded %.2f times the live data, want at most %.2f", c.name, ratio, limit)
				}
				r.collect()
			}
		})
	}
}
