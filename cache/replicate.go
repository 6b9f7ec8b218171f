package cache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
)

// In a cluster several nodes hold a volume: one owns and serves it, the others have its records in their journals and follow its bucket with their home
// maps. In which order the records are, which of them count, and who owns the volume is decided by a Replicator, which calls the volume's Replica.
//
// Neither waits for the other: a Replicator may hold a lock of its own while it calls a Replica or an Entry, and the engine holds none when it calls a Replicator.

// Replicator gives the records of one volume their places, and brings them to the other nodes. The cluster supplies it.
type Replicator interface {
	// Append puts a write of this node's behind all other records: e.Journal has been called when it returns nil. ErrStandby if the node does not serve the volume now.
	Append(e Entry) error
	// Synced tells that the journal has synced what was journaled with this mark, and all before it.
	Synced(mark uint64)
	// Release tells that home map and journal have everything up to lsn without the records up to there, and that the bucket has an object that ends at lsn. It returns up to where the journal may give the volume's records up: Replica.Stand was called for that.
	Release(lsn LSN) LSN
	// Known returns up to where the records are known to be committed: Release gives up no more.
	Known() LSN
	// Current returns nil if the node owns the volume at this moment, and nobody else can: what was read before is no older than any answer that was given before the read. Else ErrStandby.
	Current() error
}

// Entry is a record on its way into the journal. One of Journal and Abandon ends it.
type Entry interface {
	// Bytes is what the record takes of a journal, about.
	Bytes() uint32
	// Digest is a checksum of what the record does, payload included. It is the same on every node; 0 for the fence record of an epoch.
	Digest() uint32
	// Journal gives the record its place and hands it to the journal, which keeps the order of the calls for one volume. Marks ascend. An error means that
	// the journal has failed: the volume is not served any more, and needs no Replicator. With mayLead the caller can do the journal's work when it holds no lock any more: if lead is due,
	// nobody else does it, and Replica.Lead must be called. After Append the volume sees to that.
	Journal(epoch uint64, lsn LSN, mark uint64, mayLead bool) (lead journal.Lead, err error)
	// Abandon gives up a record that is not wanted.
	Abandon()
}

// current is the last step of a command that may have waited. It returns ErrStandby unless this node
// may answer for the volume now.
func (v *Volume) current() error {
	if !v.replicated {
		return nil
	}
	return v.rep.Current()
}

type epochKey struct{}

// InEpoch returns a context for commands that another node has taken for an epoch of a volume that several hold: in another one they write nothing, and end with ErrStandby.
func InEpoch(ctx context.Context, epoch uint64) context.Context {
	return context.WithValue(ctx, epochKey{}, epoch)
}

// EpochOf returns the epoch that InEpoch has set.
func EpochOf(ctx context.Context) (epoch uint64, ok bool) {
	epoch, ok = ctx.Value(epochKey{}).(uint64)
	return epoch, ok
}

// Standing is where a node stands with a volume beside its records: see cluster/replication, whose notion this is. The journal keeps it in its place among the
// records. It voids those behind End, and all if the incarnation is another than before.
type Standing struct {
	Incarnation [16]byte `json:"incarnation"`
	Promised    uint64   `json:"promised"`
	Base        LSN      `json:"base"`
	BaseEpoch   uint64   `json:"base_epoch"`
	End         LSN      `json:"end"`
}

// Held is what a node's journal has of a volume when it is opened: the newest standing, zero if there is none, and the records behind its Base, which follow each other.
type Held struct {
	Standing    Standing
	Records     []HeldRecord
	CommitPoint LSN // the records up to here are known to be committed; later ones may be too
}

// HeldRecord describes a record for a Replicator, as its Entry did.
type HeldRecord struct {
	Epoch  uint64
	LSN    LSN
	Bytes  uint32
	Digest uint32
}

// Replicate opens a volume that several nodes hold. start gets the node's replica and what it holds, and returns who is in charge of it from then on. The volume stands by until
// Replica.Serve: its commands end with ErrStandby.
func (e *Engine) Replicate(ctx context.Context, cfg VolumeConfig, start func(*Replica, Held) Replicator) (*Volume, error) {
	cfg.replicated = true
	v, err := e.newVolume(cfg)
	if err != nil {
		return nil, err
	}
	r := e.found(cfg.ID)
	if r.damage != nil {
		return nil, r.damage
	}
	if err := v.openHome(); err != nil {
		return nil, err
	}
	was := v.home.Saved() // of what the map does not hold it still says something
	if !was.Fits(e.journal.Incarnation()) {
		if err := v.clearHome(); err != nil {
			return nil, err
		}
	}
	v.grow(max(r.size, v.home.At().Size))
	v.epoch, v.generation, v.lastOwner = max(r.epoch, v.home.At().Epoch), max(1, was.Generation, r.generation), v.home.At().Owner
	v.lost.Store(r.lostKnown && r.lost || !r.lostKnown && was.Lost)
	if r.owner != uuid.Nil {
		v.lastOwner = r.owner
	} else if r.seen && r.standing == nil { // this node held it alone, whoever wrote its objects
		v.lastOwner = e.opt.Node
	}
	v.segs.list, v.endedEpoch = r.segs, r.ended
	crashed := r.open || !e.clean
	owned := v.lastOwner == e.opt.Node && r.ended != v.epoch && !r.detached
	if crashed && owned && cfg.Policy.Effective(cfg.WriteThrough).Ack == Memory {
		v.crashedIn = v.epoch
	}
	v.down.Store(&work.Outage{State: work.Standby, Err: ErrStandby}) // from here on the map may be saved
	if err := e.register(v); err != nil {
		return nil, err
	}
	v.hold(r)
	v.confirmed.Store(r.detached || !r.seen) // nothing was read from a disk
	v.role = newRole(v.ctx, 0, 0)
	v.term, v.endTerm = context.WithCancel(v.ctx)
	v.endTerm()
	v.mu.Lock() // what is called of the replica before start returns waits for that
	v.rep = start(&Replica{v}, r.held(v.homeLSN(), e.journal.Incarnation()))
	v.mu.Unlock()
	go v.play(v.ctx)
	return v, nil
}

// Remnant is what a node that does not run has of a volume.
type Remnant struct {
	Held
	Time time.Time // of the last write; zero if there is none
}

// Inspect reads what a node that does not run has of volumes, without those that are damaged, and the incarnation of its journal. The next start still finds how the last run ended.
func Inspect(ctx context.Context, opt Options, ids []uuid.UUID) (journal uuid.UUID, left map[uuid.UUID]Remnant, err error) {
	e, err := Open(ctx, opt)
	if err != nil {
		return uuid.Nil, nil, err
	}
	defer func() {
		e.cancel()
		<-e.space.done
		err = errors.Join(err, e.release())
	}()
	left = make(map[uuid.UUID]Remnant, len(ids))
	for _, id := range ids {
		x, err := e.remnant(id)
		if errors.Is(err, ErrDamaged) {
			e.log.Error("the volume's journal records are unusable", "uuid", id, "err", err)
			continue
		}
		if err != nil {
			return uuid.Nil, nil, fmt.Errorf("volume %s: %w", id, err)
		}
		left[id] = x
	}
	return e.journal.Incarnation(), left, nil
}

func (e *Engine) remnant(id uuid.UUID) (x Remnant, err error) {
	r := e.found(id)
	if r.damage != nil {
		return x, r.damage
	}
	saved, err := home.ReadSaved(&e.home, id, e.log)
	if err != nil {
		return x, err
	}
	if !saved.Fits(e.journal.Incarnation()) {
		saved = home.Meta{}
	}
	x = Remnant{r.held(LSN(saved.LSN), e.journal.Incarnation()), saved.Time}
	if n := r.recs.Len(); n > 0 {
		x.Time = r.recs.At(n - 1).At
	}
	return x, nil
}

// held is what a Replicator has to know of what the journal holds. A volume that was this node's alone until now has no standing: its journal's incarnation is its own then.
func (r *replayed) held(home LSN, incarnation [16]byte) (h Held) {
	if r.standing != nil {
		h.Standing, h.CommitPoint = *r.standing, r.commit
	} else if r.seen || home > 0 {
		end := max(home, r.last)
		if r.recs.Len() > 0 {
			end = LSN(r.recs.At(0).LSN) - 1
		}
		h.Standing = Standing{Incarnation: incarnation, Promised: r.epoch, Base: end, BaseEpoch: r.epoch, End: end}
		if r.recs.Len() > 0 {
			h.Standing.BaseEpoch = r.recs.At(0).Epoch
		}
	}
	for p := range r.recs.All() {
		if LSN(p.LSN) > h.Standing.Base {
			h.Records = append(h.Records, HeldRecord{Epoch: p.Epoch, LSN: LSN(p.LSN), Bytes: bytesOf(&p.Record), Digest: p.Digest})
		}
	}
	return h
}

// bytesOf is Entry.Bytes.
func bytesOf(r *journal.Record) uint32 { return uint32(chargeOf(int64(r.PayloadBytes))) }

// digestOf is Entry.Digest. Fence records are told apart by their epochs.
func digestOf(r *journal.Record, n *note) uint32 {
	if n != nil && n.Begin != nil {
		return 0
	}
	return r.Digest
}

// Detach ends a volume of this node's alone and keeps all of it, so that it can be opened by Replicate. It returns the epoch that the volume was in.
func (e *Engine) Detach(ctx context.Context, id uuid.UUID) (epoch uint64, err error) {
	e.mu.Lock()
	v := e.volumes[id]
	e.mu.Unlock()
	if v == nil {
		return 0, fmt.Errorf("volume %s: %w", id, ErrClosed)
	}
	defer v.HoldCollection()()
	if err = v.Wait(ctx, Object); err == nil {
		err = v.awaitUpload(ctx, v.acked.get().LSN) // a relocation too
	}
	if err != nil && !errors.Is(err, ErrBucketDamaged) { // what is behind it need not be found in the journal again
		return 0, err
	}
	v.close()
	v.ownership() // as in Forget
	select {
	case <-v.ended:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if err := e.logOwn(ctx, id, note{Barrier: true}); err != nil {
		return 0, err
	}
	err = v.home.Save(ctx)
	if err == nil {
		err = v.home.CloseMap()
	}
	if err != nil {
		return 0, err
	}
	at := v.homeLSN()
	if last := v.local.get().LSN; last != at {
		return 0, fmt.Errorf("volume %s has writes up to LSN %d, but its bucket ends at %d: %w", id, last, at, ErrBusy)
	}
	v.mu.RLock()
	r := &replayed{seen: true, detached: true, last: at, epoch: v.epoch, generation: v.generation, lost: v.lost.Load(), lostKnown: true, segs: v.segs.list}
	v.mu.RUnlock()
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.volumes, id)
	e.open.Store(int64(len(e.volumes)))
	e.replayed[id] = r
	return r.epoch, nil
}

// JournalIncarnation is made anew with each new journal of the node: what an older one held is gone.
func (e *Engine) JournalIncarnation() uuid.UUID { return e.journal.Incarnation() }

// Epoch returns the highest epoch of a volume that this node knows of, 0 if there is none. The volume is not open.
func (e *Engine) Epoch(id uuid.UUID) (uint64, error) {
	saved, err := home.ReadSaved(&e.home, id, e.log)
	if err != nil {
		return 0, err
	}
	return max(saved.Epoch, e.found(id).epoch), nil
}
