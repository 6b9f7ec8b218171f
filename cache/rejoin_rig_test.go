package cache

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	absenceBlocks = 256
	absenceBytes  = absenceBlocks * blockBytes
)

// absenteeKind says how the second node of an absence holds the volume.
type absenteeKind string

const (
	asReplica       absenteeKind = "replica"        // its data stays in the pool
	asPinnedReplica absenteeKind = "pinned replica" // its data is in lines
	asStandby       absenteeKind = "standby"
)

var absenteeKinds = []absenteeKind{asReplica, asPinnedReplica, asStandby}

// absence is an owner, and a second node that leaves and returns. It needs fake time.
//
// The address of a write follows from its LSN, so two histories of the volume have maps that look
// alike, and differ only in their data.
type absence struct {
	t     *testing.T
	kind  absenteeKind
	tune  func(*Options)
	owner *tierRig

	w       *world // of the second node
	bucket  *distantBucket
	e       *Engine
	v       *Volume
	standby *Follower
	log     *absenteeLog
	loads   byte // so far; each is a new incarnation
}

// absenteeLog is the Replicator of the second node.
type absenteeLog struct {
	alone
	mu       sync.Mutex
	standing Standing
	mark     uint64
}

func (l *absenteeLog) Synced(uint64) {}

func (l *absenteeLog) stand(s Standing) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.standing = s
	l.mark++
	return l.r.Stand(s, l.mark)
}

func (l *absenteeLog) Release(lsn LSN) LSN {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lsn <= l.standing.End {
		l.standing.Base = max(l.standing.Base, lsn)
		l.mark++
		_ = l.r.Stand(l.standing, l.mark) // fails after a crash
	}
	return l.standing.Base
}

// newAbsence returns a volume that both nodes have cached. A shared map rests on the bucket's layers.
func newAbsence(t *testing.T, kind absenteeKind, sharedMap bool) *absence {
	a := &absence{t: t, kind: kind, w: newWorld()}
	a.tune = func(o *Options) {
		onDemand(o)
		o.Node = uuid.UUID{1} // the log takes testNode for a tool, whose terms prove nothing
		o.FormatLevel, o.JournalBytes, o.ReadCacheBytes = formatLevel6, 8<<20, 16<<20
		if sharedMap {
			o.PrivateMapExtents = 1
		}
	}
	a.owner = newTierRig(t, absenceBytes, a.tune)
	a.owner.noise = rand.NewChaCha8([32]byte{})
	t.Cleanup(func() {
		if a.e != nil {
			a.leave(nil)
		}
	})
	a.write(1)
	a.comeBack()
	a.write(absenceBlocks)
	a.warm()
	return a
}

// write uploads n blocks. If the second node is a running replica, it receives them.
func (a *absence) write(n int) {
	o := a.owner
	for range n {
		lsn := o.v.acked.get().LSN + 1
		off := int64(lsn%absenceBlocks) * blockBytes
		o.write(off, blockBytes)
		if a.log == nil {
			continue
		}
		a.receive(lsn, off)
		if lsn%32 == 0 {
			a.upload()
		}
	}
	a.upload()
}

// receive passes the owner's write of a block to the replica.
func (a *absence) receive(lsn LSN, off int64) {
	o := a.owner
	rec := journal.Record{Kind: journal.KindData, Offset: uint64(off), Length: blockBytes, PayloadBytes: blockBytes}
	entry, err := a.log.r.Receive(a.t.Context(), rec, false, func(into [][]byte) error {
		copy(into[0], o.image[off:])
		return nil
	})
	succeed(a.t, err)
	a.log.mu.Lock()
	a.log.mark++
	a.log.standing.End = lsn
	_, err = entry.Journal(o.v.ownership().Epoch, lsn, a.log.mark, false)
	a.log.mu.Unlock()
	succeed(a.t, err)
}

func (a *absence) upload() {
	succeed(a.t, a.owner.v.Wait(a.t.Context(), Object))
	if a.log != nil {
		a.log.r.Committed(a.owner.v.homeLSN())
		a.log.r.InBucket(a.owner.v.homeLSN())
		time.Sleep(time.Second)
	} else if a.standby != nil {
		succeed(a.t, a.standby.CatchUp(a.t.Context()))
	}
}

// warm has the second node download what it lacks, and waits until its cache is synced.
func (a *absence) warm() {
	synctest.Wait()
	if a.v.CacheStatus().ResidentBytes < absenceBytes { // a prefetch also moves the pool's data to lines
		succeed(a.t, a.v.StartPrefetch())
	}
	time.Sleep(time.Minute)
}

// overtake has collection delete the object that the owner writes next. It overwrites one block.
func (a *absence) overtake() {
	o := a.owner
	for range 2 {
		o.write(0, blockBytes)
		succeed(a.t, o.v.Wait(a.t.Context(), Object))
	}
	o.collect(CollectOptions{})
}

// leave stops the second node, by a power cut if rng is set.
func (a *absence) leave(rng *rand.Rand) {
	next := &world{disk: a.w.disk, store: a.w.store}
	if rng != nil {
		next = a.w.crash(rng)
	}
	err := a.e.Close(context.Background())
	if rng == nil {
		succeed(a.t, err)
	}
	a.w, a.e, a.v, a.standby, a.log = next, nil, nil, nil, nil
}

// boot starts the second node. It may lose power meanwhile.
func (a *absence) boot() (err error) {
	a.w.bucket = a.owner.w.bucket
	o := a.w.options(a.t)
	a.tune(&o)
	o.Node = uuid.UUID{2}
	a.e, err = Open(a.t.Context(), o)
	succeed(a.t, err)
	cfg := a.owner.config(1, absenceBytes)
	a.bucket = &distantBucket{Bucket: gateBucket{a.w.bucket, a.w}}
	cfg.Bucket = a.bucket
	if a.kind == asStandby {
		if a.standby, err = a.e.Follow(cfg); err == nil {
			a.v = a.standby.v
		}
		return err
	}
	a.log = new(absenteeLog)
	a.v, err = a.e.Replicate(a.t.Context(), cfg, func(r *Replica, held Held) Replicator {
		a.log.r, a.log.standing = r, held.Standing
		a.log.standing.End = held.Standing.Base + LSN(len(held.Records))
		return a.log
	})
	return err
}

// catchUp does what a cluster or a standby site does with a node that is far behind.
func (a *absence) catchUp(ctx context.Context) error {
	if a.kind == asStandby {
		err := a.standby.CatchUp(ctx)
		if errors.Is(err, volumelog.ErrDiverged) {
			cfg := a.v.cfg
			if err = a.standby.Drop(); err != nil {
				return err
			}
			if a.standby, err = a.e.Follow(cfg); err != nil {
				return err
			}
			a.v, err = a.standby.v, a.standby.CatchUp(ctx)
		}
		return err
	}
	a.loads++
	s := Standing{Incarnation: [16]byte{a.loads}, Promised: a.owner.v.ownership().Epoch}
	if err := a.log.stand(s); err != nil {
		return err
	}
	time.Sleep(time.Second)
	loaded := make(chan LSN, 1)
	a.log.r.Load(a.owner.v.homeLSN(), func(lsn LSN, _ uint64) { loaded <- lsn })
	select {
	case s.Base = <-loaded:
	case <-ctx.Done():
		return ctx.Err()
	}
	s.End, s.BaseEpoch = s.Base, s.Promised
	return a.log.stand(s)
}

// comeBack starts the second node, and brings it up to date.
func (a *absence) comeBack() {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), 10*time.Minute)
	defer cancel()
	succeed(a.t, a.boot())
	succeed(a.t, a.catchUp(ctx))
	time.Sleep(time.Second)
}

// pin makes a pinned replica copy what it receives to lines. It also downloads what it lacks.
func (a *absence) pin() {
	if a.kind == asPinnedReplica {
		succeed(a.t, a.v.SetPinned(true))
		time.Sleep(20 * time.Second)
	}
}

// crashOnReturn cuts the power at an operation of the node's return, and reports whether there were so many.
func (a *absence) crashOnReturn(rng *rand.Rand, step int64) bool {
	ctx, cancel := context.WithTimeout(a.t.Context(), 10*time.Minute)
	defer cancel()
	succeed(a.t, a.boot())
	var steps atomic.Int64
	a.w.setFault(func(op string) error {
		if op != "read" && steps.Add(1) > step {
			cancel()
			return errPower
		}
		return nil
	})
	err := a.catchUp(ctx)
	reached := steps.Load() > step
	if !reached {
		succeed(a.t, err)
	}
	a.leave(rng)
	return reached
}

// cached checks every block that the second node's cache returns, and counts their bytes.
func (a *absence) cached() (n int64) {
	a.t.Helper()
	synctest.Wait()
	if got, want := a.v.homeLSN(), a.owner.v.homeLSN(); got != want {
		a.t.Fatalf("the second node is at LSN %d, and the owner at %d", got, want)
	}
	list, err := a.v.home.Lookup(0, absenceBytes/sectorBytes, nil)
	succeed(a.t, err)
	a.w.setFault(func(op string) error {
		if op == "getrange" {
			return objectstore.ErrNotFound
		}
		return nil
	})
	defer a.w.setFault(nil)
	list = slices.DeleteFunc(list, func(x extent.Extent) bool { return x.Kind != extent.Data })
	parts, pieces, err := a.v.tier.Peek(a.t.Context(), list, vfs.AlignedBytes(absenceBytes), func(volumelog.Position) {})
	succeed(a.t, err)
	for i, p := range pieces {
		if !p.Found {
			continue
		}
		if !bytes.Equal(p.Data, a.owner.image[p.Sector*sectorBytes:][:len(p.Data)]) {
			a.t.Fatalf("the cache returns stale data for %+v", parts[i])
		}
		n += int64(len(p.Data))
	}
	return n
}

// wantKept checks that the cache has lost at most so many blocks, or else all, and holds nothing
// outdated. The node must have downloaded no data since its start.
func (a *absence) wantKept(lostBlocks int64) {
	a.t.Helper()
	gets := a.bucket.gets.Load()
	resident, kept := a.v.CacheStatus().ResidentBytes, a.cached()
	notEmptied := lostBlocks == absenceBlocks && kept > 0
	if kept < absenceBytes-lostBlocks*blockBytes || notEmptied || resident != kept {
		a.t.Errorf("%d of %d bytes are cached, and %d count as resident", kept, absenceBytes, resident)
	}
	if gets > 0 {
		a.t.Errorf("the node has downloaded data %d times", gets)
	}
}

// backUp returns a function that sets the owner and its bucket back to their present state.
func (a *absence) backUp() (setBack func()) {
	o := a.owner
	synctest.Wait()
	disk, store := o.w.disk.CrashClone(o.rng, vfs.CrashOptions{}), o.w.store.CrashClone()
	bucket, image := copyOfBucket(a.t, o.w.bucket), slices.Clone(o.image)
	return func() {
		copy(o.image, image)
		o.restart(&world{disk: disk.CrashClone(o.rng, vfs.CrashOptions{}), store: store.CrashClone(), bucket: copyOfBucket(a.t, bucket)})
	}
}

// replaceOwner starts an empty owner on a bucket. It restores the volume if the bucket has it.
func (a *absence) replaceOwner(bucket *objectstore.Mem) {
	o := a.owner
	succeed(a.t, o.e.Close(a.t.Context()))
	o.w = newWorld()
	o.w.bucket = bucket
	o.open()
	var err error
	o.v, _, err = o.e.Restore(a.t.Context(), o.config(1, absenceBytes))
	if errors.Is(err, volumelog.ErrNoVolume) {
		clear(o.image)
		o.v, err = o.e.Create(a.t.Context(), o.config(1, absenceBytes))
	}
	succeed(a.t, err)
}

// outrun writes until another history has passed a state of the second node, which then has no way
// into that log but its newest checkpoint.
func (a *absence) outrun(lsn LSN, at volumelog.Position) {
	o := a.owner
	a.write(int(max(lsn, o.v.homeLSN())-o.v.homeLSN()) + 1)
	for o.v.ownership().Epoch+lineage.MaxTerms < at.Epoch { // a restore has skipped epochs, and only another one catches up
		a.replaceOwner(o.w.bucket)
	}
	for o.v.ownership().Epoch <= at.Epoch {
		o.restart(o.w)
	}
	a.overtake()
}
