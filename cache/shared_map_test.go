package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// partSpan is the range of a mapNode's aged volume that one map part covers.
const partSpan = 16384 * blockBytes

// mapNode is an engine at an aged bucket, in fake time. It counts and disturbs the I/O of its maps.
type mapNode struct {
	*agedBucket
	t     *testing.T
	w     *world
	e     *Engine
	level int

	checkpointObjects int // 0 for the default

	noParts, noSpace         atomic.Bool  // GETs of parts other than heads fail; so do writes of layers
	layerReads, pagesWritten atomic.Int64 // bytes
}

func newMapNode(t *testing.T, a *agedBucket, level int) *mapNode {
	n := &mapNode{agedBucket: a, t: t, w: newWorld(), level: level}
	n.boot()
	t.Cleanup(func() { succeed(t, n.e.Close(context.Background())) })
	return n
}

func agedParts(t *testing.T, parts uint64, summed bool) *agedBucket {
	return newAgedBucket(t, objectstore.NewMem(), parts*partSpan, blockBytes, 1<<20, summed)
}

func (n *mapNode) boot() {
	o := n.w.options(n.t)
	onDemand(&o)
	o.FormatLevel, o.CheckpointObjects, o.MaxObjectBytes, o.MaxObjectAge = n.level, n.checkpointObjects, 1<<20, time.Second
	o.FS, o.HomeStore = layerDisk{o.FS, n}, pageMeter{o.HomeStore, n}
	var err error
	n.e, err = Open(n.t.Context(), o)
	succeed(n.t, err)
}

// crash cuts the power, and opens the volume again after between.
func (n *mapNode) crash(v *agedVolume, between func()) {
	cfg, next := v.Status().Config, n.w.crash(rand.New(rand.NewPCG(1, 1)))
	_ = n.e.Close(n.t.Context()) // the power is off
	n.w, cfg.Policy = next, DefaultPolicy
	between()
	n.boot()
	var err error
	v.Volume, err = n.e.Volume(n.t.Context(), cfg)
	succeed(n.t, err)
}

func (n *mapNode) restore() *agedVolume { return restoreAged(n.t, n.e, n.agedBucket, n) }

func (n *mapNode) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	noParts := n.noParts.Load()
	body, err := n.agedBucket.Get(ctx, key, limit)
	if noParts && (strings.HasPrefix(string(body), "ISERGMAP") || isPart(key) && err != nil) {
		return nil, objectstore.ErrTransient
	}
	return body, err
}

func (n *mapNode) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return n.w.do("put", func() error { return n.agedBucket.PutIfAbsent(ctx, key, body) })
}

func (n *mapNode) layerFiles() (names []string, bytes int64) {
	synctest.Wait()
	files, _ := n.w.disk.ReadDir("/cache/layers") // absent until it is needed
	for _, f := range files {
		names, bytes = append(names, "/cache/layers/"+f.Name), bytes+f.Size
	}
	return names, bytes
}

func (n *mapNode) newest() *volumelog.Manifest {
	m, err := volumelog.NewestCheckpoint(n.t.Context(), n, n.id)
	succeed(n.t, err)
	return m
}

type layerDisk struct {
	vfs.FS
	n *mapNode
}

func (d layerDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err == nil && strings.Contains(name, "/layers/") {
		f = layerFile{f, d.n}
	}
	return f, err
}

type layerFile struct {
	vfs.File
	n *mapNode
}

func (f layerFile) ReadAt(b []byte, off int64) (int, error) {
	f.n.layerReads.Add(int64(len(b)))
	return f.File.ReadAt(b, off)
}

func (f layerFile) WriteAt(b []byte, off int64) (int, error) {
	if f.n.noSpace.Load() {
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(b, off)
}

type pageMeter struct {
	homemap.Store
	n *mapNode
}

func (s pageMeter) Apply(id uuid.UUID, b *homemap.Batch) error {
	s.n.pagesWritten.Add(int64(b.Bytes()))
	return s.Store.Apply(id, b)
}

func (v *agedVolume) collect() {
	v.t.Helper()
	_, err := v.Collect(v.t.Context(), CollectOptions{Defragment: DefragmentNothing})
	require(v.t, err)
}

// wantCensus compares the usage that is derived from summaries with a walk of the map.
func (v *agedVolume) wantCensus() {
	v.t.Helper()
	want := map[volumelog.Position]int64{}
	_, err := v.home.Walk(v.t.Context(), func(x extent.Extent) { want[home.ObjectOf(&x)] += int64(home.PayloadOf(&x)) })
	require(v.t, err)
	got, err := v.home.Census(v.t.Context())
	if require(v.t, err); !maps.EqualFunc(got.Objects, want, func(d home.LiveData, bytes int64) bool { return d.Bytes == bytes }) {
		v.t.Fatal("the census differs from the map")
	}
}

// The limits are the same at both sizes. The larger map has 2.5 MiB.
func TestMapCostsFollowChange(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, parts := range []uint64{2, 20} {
		synctest.Test(t, func(t *testing.T) {
			n := newMapNode(t, agedParts(t, parts, true), formatLevel5)
			v := n.restore()
			costs := func(what string, bucketKiB, readKiB, writtenKiB int64, do func()) {
				t.Helper()
				count := func() [3]int64 {
					_, stored := n.layerFiles()
					return [3]int64{n.partsRead.Load() + n.partsPut.Load(), n.layerReads.Load(), n.pagesWritten.Load() + stored}
				}
				before := count()
				do()
				after := count()
				for i, limit := range []int64{bucketKiB, readKiB, writtenKiB} {
					if used := after[i] - before[i]; used > limit<<10 {
						t.Errorf("%s with %d parts: %d bytes %s, want at most %d KiB", what, parts, used, []string{"transferred", "read", "written"}[i], limit)
					}
				}
			}
			costs("200 writes", 0, 0, 40, func() {
				v.scatter(200)
				succeed(t, v.home.Save(t.Context()))
			})
			v.snapshot("first")
			costs("a snapshot", 2, 24, 40, func() {
				v.scatter(1)
				v.snapshot("second")
			})
			costs("a clone", 12, 8, 4, func() { succeed(t, v.as(v.clone("second")).readBlock(0)) })
			costs("a census", 0, 16, 8, func() {
				_, err := v.home.Census(t.Context())
				succeed(t, err)
			})
			succeed(t, v.home.WriteCheckpoint(t.Context()))
			for _, name := range []string{"first", "second"} { // so that only the checkpoint has the layers
				succeed(t, v.DeleteSnapshot(t.Context(), name))
			}
			v.collect()
			costs("a restart and a checkpoint", 2, 40, 40, func() {
				n.crash(v, func() {})
				v.scatter(1)
				succeed(t, v.home.WriteCheckpoint(t.Context()))
			})
			costs("the collection after a restart", 96, 96, 40, v.collect)
			v.sample(10)
			v.wantCensus()
		})
	}
}

func TestSharedMapInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
		n.noParts.Store(true)
		v := n.restore()
		v.writeBlock(0)
		v.discard(blockBytes, blockBytes)
		v.scatter(0)
		succeed(t, errors.Join(v.readBlock(0), v.readBlock(blockBytes)))
		_, _, mapped := v.Mapped(t.Context(), partSpan, blockBytes)
		if read := v.readBlock(partSpan); !errors.Is(read, ErrBusy) || !errors.Is(mapped, ErrBusy) {
			t.Fatalf("without the parts: %v, and %v", read, mapped)
		}
		n.noParts.Store(false)
		time.Sleep(5 * time.Minute)
		n.noParts.Store(true)
		n.crash(v, func() {})
		v.sample(10)
		v.snapshot("s")
	})
}

func TestFullDiscardFreesTheStoredMap(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, level := range []int{formatLevel4, formatLevel5} {
		synctest.Test(t, func(t *testing.T) {
			n := newMapNode(t, agedParts(t, 2, level == formatLevel5), level)
			v := n.restore()
			collect := func() {
				succeed(t, v.Wait(t.Context(), Object))
				_, err := v.Collect(t.Context(), CollectOptions{})
				succeed(t, err)
			}
			v.writeBlock(0)
			v.snapshot("s") // stores layers
			succeed(t, v.DeleteSnapshot(t.Context(), "s"))
			v.discard(0, 2*partSpan)
			collect()
			all, err := volumelog.ListCheckpoints(t.Context(), n, n.id)
			succeed(t, err)
			for _, at := range all[len(all)-2:] {
				m, err := volumelog.ReadCheckpointManifest(t.Context(), n, n.id, at, nil)
				if succeed(t, err); len(m.Layers) > 0 {
					t.Errorf("level %d: checkpoint %v has %d layers", level, at, len(m.Layers))
				}
			}
			n.crash(v, func() {})
			v.writeBlock(partSpan)
			collect()
			succeed(t, errors.Join(v.readBlock(0), v.readBlock(partSpan)))
		})
	}
}

func TestSharedMapOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
		n.noSpace.Store(true)
		v := n.restore()
		v.scatter(20)
		v.snapshot("s")
		v.collect()
		v.sample(10)
		n.noSpace.Store(false)
		time.Sleep(5 * time.Minute)
		n.noParts.Store(true)
		n.crash(v, func() {})
		v.sample(10)
	})
}

func TestDamagedLocalLayersAreFetchedAgain(t *testing.T) {
	for damage, do := range map[string]func(*vfs.Mem, string, int64) error{
		"deleted":      func(d *vfs.Mem, name string, _ int64) error { return d.Remove(name) },
		"corrupt head": func(d *vfs.Mem, name string, size int64) error { return d.Corrupt(name, size-50, []byte{1}) },
		"corrupt parts": func(d *vfs.Mem, name string, size int64) (err error) {
			for off := int64(1000); off < size*9/10 && err == nil; off += 97 {
				err = d.Corrupt(name, off, []byte{2})
			}
			return err
		},
	} {
		t.Run(damage, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
				v := n.restore()
				names, size := n.layerFiles()
				n.crash(v, func() { succeed(t, do(n.w.disk, names[0], size)) })
				v.sample(10)
				v.wantCensus()
			})
		})
	}
}

func TestLostMapPartIsAnError(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
			n.noParts.Store(true)
			v, keys := n.restore(), n.newest().PartKeys()
			intact, err := n.Bucket.Get(t.Context(), keys[2], volumelog.MaxPart)
			succeed(t, err)
			for _, key := range keys[2:5] { // both copies of the first part, and one of the second
				if succeed(t, n.Delete(t.Context(), key)); corrupt {
					succeed(t, n.PutIfAbsent(t.Context(), key, intact[:1000]))
				}
			}
			n.noParts.Store(false)
			_, _, mapped := v.Mapped(t.Context(), 0, blockBytes)
			if read := v.readBlock(0); !errors.Is(read, ErrUnreadable) || !errors.Is(mapped, ErrUnreadable) {
				t.Fatalf("in the lost part: %v, and %v", read, mapped)
			}
			succeed(t, v.readBlock(partSpan))

			v.writeBlock(blockBytes)
			// The uploader may drop the snapshot before the call has read it back.
			if _, err := v.CreateSnapshot(t.Context(), "dropped", SnapshotOptions{}); !errors.Is(err, volumelog.ErrNoSnapshot) {
				succeed(t, err)
			}
			v.scatter(1) // uploads go on
			if err := v.home.WriteCheckpoint(t.Context()); !errors.Is(err, ErrUnreadable) || len(v.Snapshots()) > 0 {
				t.Fatalf("a map was stored without the part: %v, %v", err, v.Snapshots())
			}

			succeed(t, errors.Join(n.Delete(t.Context(), keys[2]), n.PutIfAbsent(t.Context(), keys[2], intact)))
			succeed(t, v.readBlock(0))
			v.snapshot("s")
		})
	}
}

func TestLostLayerIsReplacedFromTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
		v := n.restore()
		v.scatter(10)
		v.collect()
		synctest.Wait()
		succeed(t, n.Delete(t.Context(), n.newest().PartKeys()[2:4]...))
		v.collect()
		v.as(newMapNode(t, n.agedBucket, formatLevel5).restore().Volume).sample(10)
	})
}

func TestRestoreSkipsACheckpointWithoutItsParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
		v := n.restore()
		v.scatter(10)
		succeed(t, v.home.WriteFirstCheckpoint(t.Context()))
		succeed(t, n.Delete(t.Context(), n.newest().PartKeys()[2:4]...))
		v.as(newMapNode(t, n.agedBucket, formatLevel5).restore().Volume).sample(10)
	})
}

// The follower has only the heads of its layers, and looks for a newer checkpoint as it replays the log.
func TestReplayStaysOffACheckpointWithoutItsParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
		v, other := n.restore(), newMapNode(t, n.agedBucket, formatLevel5)
		succeed(t, other.e.Close(t.Context()))
		other.checkpointObjects = 1 // it looks after each object
		other.boot()
		other.noParts.Store(true)
		f, err := other.e.Follow(VolumeConfig{ID: n.id, Name: "aged", Bucket: other})
		succeed(t, errors.Join(err, f.CatchUp(t.Context())))
		v.scatter(10)
		succeed(t, v.home.WriteFirstCheckpoint(t.Context()))
		succeed(t, n.Delete(t.Context(), n.newest().PartKeys()[2:4]...))

		succeed(t, f.CatchUp(t.Context()))
		time.Sleep(10 * time.Minute) // the fetch of the present base gives up, and the look follows
		other.noParts.Store(false)
		v.as(other.restore().Volume).sample(10)
	})
}

// A follower has only the heads of layers that the owner then replaces and deletes.
func TestLaggingMapOutlivesItsLayers(t *testing.T) {
	for _, relocates := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newMapNode(t, agedParts(t, 2, true), formatLevel5)
			v, old, other := n.restore(), n.newest(), newMapNode(t, n.agedBucket, formatLevel5)
			other.noParts.Store(true)
			f, err := other.e.Follow(VolumeConfig{ID: n.id, Name: "aged", Bucket: other})
			succeed(t, errors.Join(err, f.CatchUp(t.Context())))
			if v.scatter(10); relocates {
				moved, err := v.home.Lookup(0, blockBytes/sectorBytes, nil)
				succeed(t, err)
				lsn, err := gcHost{v.Volume}.LogRelocation(t.Context(), &destage.Relocation{Extents: moved, Data: stampSectors(make([]byte, blockBytes), 0, 0)})
				succeed(t, errors.Join(err, v.awaitUpload(t.Context(), LSN(lsn))))
			}
			succeed(t, v.home.WriteFirstCheckpoint(t.Context()))
			succeed(t, n.Delete(t.Context(), old.PartKeys()...))
			v.discard(partSpan, 4*blockBytes)
			v.scatter(1)

			other.noParts.Store(false)
			if found, err := f.v.home.Lookup(0, 1, nil); !errors.Is(err, ErrBusy) {
				t.Fatalf("before it has caught up: %v, %v", found, err)
			}
			promoted := v.as(other.restore().Volume)
			succeed(t, errors.Join(promoted.readBlock(0), promoted.readBlock(partSpan)))
			promoted.sample(10)
		})
	}
}

func TestLayersLeaveTheNodeWithTheirLastMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMapNode(t, agedParts(t, 2, false), formatLevel5)
		v := n.restore()
		v.snapshot("s")
		clone := v.clone("s")
		succeed(t, vfs.WriteFile(n.w.disk, "/cache/layers/"+uuid.NewString(), []byte("unfinished"), 0o600))
		n.crash(v, synctest.Wait)
		for left, id := range []uuid.UUID{v.id, clone.id} { // the clone is not open
			succeed(t, n.e.Forget(t.Context(), id, nil, false))
			if names, _ := n.layerFiles(); len(names) != 1-left {
				t.Fatalf("with %d maps: %v", 1-left, names)
			}
		}
	})
}

// The power fails at one operation after another, while a private map becomes a shared one.
func TestCrashDuringMigration(t *testing.T) {
	testtier.SlowUnderRace(t)
	for step, finished := int64(1), false; !finished && !t.Failed(); step += int64(testtier.Long.Pick(3, 1)) {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMapNode(t, newAgedBucket(t, objectstore.NewMem(), partSpan*9/8, blockBytes, 256<<10, false), formatLevel4)
				v := n.restore()
				v.scatter(5)
				v.snapshot("old")
				old := v.as(nil)
				v.discard(0, 4*blockBytes)
				succeed(t, v.Wait(t.Context(), Local))

				var ops atomic.Int64
				n.w.setFault(func(string) error {
					if ops.Add(1) >= step {
						return errPower
					}
					return nil
				})
				n.level = formatLevel5
				succeed(t, n.e.RaiseFormatLevel(n.level))
				time.Sleep(2 * time.Second)
				finished = ops.Load() < step

				n.crash(v, func() {})
				v.sample(3)
				v.discard(partSpan, blockBytes)
				v.scatter(0)
				time.Sleep(time.Minute)
				if pages := v.home.Map.PresentPages(); pages > 1 || !n.newest().Summed {
					t.Errorf("the map still has %d pages", pages)
				}
				succeed(t, errors.Join(v.readBlock(0), v.readBlock(partSpan)))
				clone := old.as(v.clone("old"))
				clone.scatter(1)
				clone.snapshot("new")
				clone.sample(3)
			})
		})
	}
}

func TestMappedCostsWhatItReports(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		const parts = 10
		n := newMapNode(t, agedParts(t, parts, true), formatLevel5)
		v := n.restore()
		v.discard(3*blockBytes, 1<<20)
		time.Sleep(time.Minute)
		off, before := int64(0), n.layerReads.Load()
		for i, want := range []int64{3 * blockBytes, 1 << 20, mappedPieces * blockBytes} {
			mapped, got, err := v.Mapped(t.Context(), off, parts*partSpan-off)
			if err != nil || mapped != (i != 1) || got != want {
				t.Fatalf("at %d: mapped is %t for %d bytes, want %d: %v", off, mapped, got, want, err)
			}
			off += got
		}
		if read := n.layerReads.Load() - before; read > 128<<10 {
			t.Errorf("read %d bytes of the map", read)
		}
	})
}
