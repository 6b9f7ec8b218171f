package cache

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/integrity"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrBucketDamaged means that an object which the volume needs is known to be missing or corrupt.
// The barrier at level object returns it until the damage is repaired or the loss is accepted.
var ErrBucketDamaged = integrity.ErrDamaged

// ErrWrappedKeyLost means that the bucket has lost a wrapped data key, and storing it again failed.
var ErrWrappedKeyLost = volumelog.ErrKeyNotStored

// ScrubOptions configures the background check of each volume's bucket.
type ScrubOptions struct {
	// Interval is the time between passes, which check that all needed objects exist. 0: no scrub.
	Interval time.Duration
	// ReadPeriod is the time in which the passes together read all data once. 0: they read none.
	ReadPeriod time.Duration
}

// Verification is the result of Verify.
type Verification struct {
	Objects int             // data objects checked
	Damaged []DamagedObject // in order of key

	DamagedSnapshots []DamagedSnapshot
}

// DamagedObject is a missing or corrupt object that holds live data.
type DamagedObject struct {
	Key        string
	Bytes      int64 // of live data in the object
	Start, End int64 // byte range of the volume within which that data lies
	Accepted   bool  // an operator has accepted the loss
}

// DamagedSnapshot is a snapshot that cannot be read in full.
type DamagedSnapshot struct {
	Name   string
	Reason string // names the first missing or corrupt object
}

// Verify reads every object that the volume and its snapshots need, and updates the known damage.
// Damage to checkpoints, and to objects without live data, is repaired with a new checkpoint. Only
// the owner can verify. The error is ErrBucketDamaged only if the damage stops all uploads. It is
// ErrFenced if CheckOwner finds a newer owner.
func (v *Volume) Verify(ctx context.Context) (result Verification, err error) {
	found, err := v.integrity.Verify(ctx)
	result = Verification{Objects: found.Objects, Damaged: damagedObjects(found.Damaged)}
	for _, s := range found.DamagedSnapshots {
		result.DamagedSnapshots = append(result.DamagedSnapshots, DamagedSnapshot(s))
	}
	return result, err
}

// AcceptLoss stops reporting the objects now known to be damaged, returns them, and writes a
// checkpoint so that the rest of the volume can be restored. It changes no data: reads of the lost
// blocks fail until they are overwritten or the object is put back.
func (v *Volume) AcceptLoss(ctx context.Context) (lost []DamagedObject, err error) {
	found, err := v.integrity.AcceptLoss(ctx)
	return damagedObjects(found), err
}

func damagedObjects(found []integrity.DamagedObject) (list []DamagedObject) {
	for _, o := range found {
		list = append(list, DamagedObject(o))
	}
	return list
}

// Scrubbed returns when this node last finished a scrub pass, or the zero time.
func (v *Volume) Scrubbed() time.Time { return v.integrity.Scrubbed() }

// RepairKey replaces a wrapped key that is missing or corrupt, or that this node cannot unwrap. It
// makes no request unless this node has unwrapped a data key. A former owner changes nothing.
func (v *Volume) RepairKey(ctx context.Context) error { return v.integrity.RepairKey(ctx) }

// RepairRecords is RepairKey that also replaces lost settings. It fails for a locked volume.
func (v *Volume) RepairRecords(ctx context.Context) error { return v.integrity.RepairRecords(ctx) }

// CheckOwner asks the bucket whether another site has restored or purged the volume, which an idle
// volume would not notice. If so, it fences the volume and returns ErrFenced. Any other error
// leaves the question open.
func (v *Volume) CheckOwner(ctx context.Context) error { return v.integrity.CheckOwner(ctx) }

// Term returns the ownership term under which this node writes records to the volume's bucket. It
// fails if the node neither serves the volume nor has opened an epoch.
func (v *Volume) Term() (volumelog.Term, error) { return v.integrity.Term() }

// ProbeBuckets makes one request to each bucket in which this node has opened an epoch. If that shows an
// object to be missing, its volume gets a scrub pass. After that, or any other new damage, the bucket's
// other volumes are probed too. This finds an emptied bucket, which still accepts uploads. It does
// nothing if the scrub is off.
func (e *Engine) ProbeBuckets(ctx context.Context) {
	byBucket := map[string][]*integrity.Checker{}
	for _, v := range e.all() { // in varying order
		url := v.home.Bucket.URL()
		byBucket[url] = append(byBucket[url], v.integrity)
	}
	var probes sync.WaitGroup
	for _, volumes := range byBucket {
		probes.Go(func() { integrity.ProbeBucket(ctx, volumes) })
	}
	probes.Wait()
}

// NoteLoss reports that a volume's bucket had lost an object, which the caller has put back. The volume
// gets a scrub pass, unless the scrub is off or the volume is not open. NoteLoss does not wait for it.
func (e *Engine) NoteLoss(id uuid.UUID) {
	e.mu.Lock()
	v := e.volumes[id]
	e.mu.Unlock()
	if v != nil {
		v.integrity.Suspect()
	}
}

// integrityHost implements integrity.Host.
type integrityHost struct{ v *Volume }

func (h integrityHost) Ownership() volumelog.Term           { return h.v.ownership() }
func (h integrityHost) Fence(err error)                     { h.v.stop(StateFenced, err) }
func (h integrityHost) Bridged()                            { h.v.contractReached() }
func (h integrityHost) Snapshots() *volumelog.SnapshotTable { return h.v.storedTable() }
func (h integrityHost) Sweep()                              { h.v.gc.Sweep() }

func (h integrityHost) Writers(yield func(uint64, func(volumelog.Identity) bool) bool) {
	h.v.tier.Writers(yield)
}

func (h integrityHost) Repair(ctx context.Context) (int64, error) { return h.v.gc.Repair(ctx) }

func (h integrityHost) Current() error {
	if !h.v.replicated {
		return nil
	}
	return h.v.rep.Current()
}

func (h integrityHost) Advance(ctx context.Context) error {
	if err := h.v.logNote(ctx, note{Size: h.v.size.Load()}); err != nil {
		return err
	}
	return h.v.awaitUpload(ctx, h.v.acked.get().LSN)
}

func (v *Volume) ownership() volumelog.Term {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return volumelog.Term{Epoch: v.epoch, Generation: v.generation}
}
