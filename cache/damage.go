package cache

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrBucketDamaged means that an object which the volume needs is known to be missing or corrupt.
// The barrier at level object returns it until the damage is repaired or the loss is accepted.
var ErrBucketDamaged = errors.New("bucket damaged")

// damage is what a volume knows to be wrong in its bucket. A local file carries it across restarts,
// and a record in the bucket carries it to the next owner. verify.go finds and clears it.
type damage struct {
	state    atomic.Pointer[damageState] // never nil; replaced, not modified
	kick     chan struct{}               // buffered: new damage was found
	requests chan func(context.Context)  // run by watchDamage, one at a time

	bridge    signal       // there may be a gap to bridge
	waiters   atomic.Int32 // in awaitBridge
	recording turnstile    // held while the record in the bucket is written

	mu sync.Mutex // orders changes of state and of the file
}

// damageState is the content of the file damage/<uuid>.json.
type damageState struct {
	Objects map[string]damagedData `json:"objects,omitempty"` // by key
	Attach  string                 `json:"attach,omitempty"`  // why the log cannot be continued
	Log     string                 `json:"log,omitempty"`     // damage that a checkpoint repairs

	key     string // why the bucket has no usable wrapped key
	gap     bool   // a restore may not reach the end of the log
	count   int    // of Objects whose loss is not accepted
	summary string // empty if there is nothing to report

	// attachable ends when an attach fails on damage: waiting for uploads is pointless then.
	attachable context.Context
	block      context.CancelFunc
}

type damagedData struct {
	Position volumelog.Position `json:"position"`
	Accepted bool               `json:"accepted,omitempty"`

	bridged bool // a checkpoint follows it
}

func (s *damageState) empty() bool { return len(s.Objects) == 0 && s.Attach == "" && s.Log == "" }

func (s *damageState) summarize() {
	var keys []string
	s.gap = s.Attach != "" || s.Log != "" || s.key != ""
	for key, o := range s.Objects {
		s.gap = s.gap || o.mayBeGap()
		if !o.Accepted {
			keys = append(keys, key)
		}
	}
	objects := ""
	if s.count = len(keys); s.count == 1 {
		objects = fmt.Sprintf("object %s is missing or corrupt", keys[0])
	} else if s.count > 1 {
		objects = fmt.Sprintf("object %s and %d more are missing or corrupt", slices.Min(keys), s.count-1)
	}
	s.summary = cmp.Or(s.Attach, s.key, objects, s.Log)
}

func (s *damageState) err() error {
	if s.summary == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrBucketDamaged, s.summary)
}

func (e *Engine) damagePath(id uuid.UUID) string {
	return filepath.Join(e.opt.Dir, "damage", id.String()+".json")
}

// loadDamage reads what earlier runs have found.
func (v *Volume) loadDamage() {
	s := new(damageState)
	b, err := vfs.ReadFile(v.e.opt.FS, v.e.damagePath(v.id), 1<<30)
	if err == nil {
		err = json.Unmarshal(b, s)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.log.Warn("cannot read the list of damaged objects; using the markers in the bucket", "err", err)
	}
	s.summarize()
	s.attachable, s.block = context.WithCancel(context.Background())
	v.damage.state.Store(s)
	v.damage.kick, v.damage.requests = make(chan struct{}, 1), make(chan func(context.Context))
	v.damage.bridge, v.damage.recording = make(signal, 1), make(turnstile, 1)
}

func (e *Engine) saveDamage(id uuid.UUID, s *damageState) error {
	path := e.damagePath(id)
	if s.empty() {
		if err := e.opt.FS.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := e.opt.FS.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return vfs.WriteFile(e.opt.FS, path, b, 0o600)
}

// updateDamage applies change, saves the result, and announces the start or the end of damage.
func (v *Volume) updateDamage(change func(*damageState)) {
	d := &v.damage
	d.mu.Lock()
	old := d.state.Load()
	s := *old
	s.Objects = map[string]damagedData{}
	maps.Copy(s.Objects, old.Objects)
	change(&s)
	s.summarize()
	if s.Attach != old.Attach || s.Log != old.Log || !maps.Equal(s.Objects, old.Objects) {
		if err := v.e.saveDamage(v.id, &s); err != nil {
			v.log.Warn("cannot save the list of damaged objects", "err", err)
		}
	}
	d.state.Store(&s)
	d.mu.Unlock()

	switch {
	case s.summary != "" && old.summary == "":
		v.event("error", "bucket_damaged", s.summary)
	case s.summary == "" && old.summary != "":
		v.event("info", "bucket_damage_cleared", "the damaged objects are repaired, no longer needed, or accepted as lost")
	}
	if s.count > old.count || s.summary != "" && (s.Log != old.Log || s.Attach != old.Attach || s.key != "" && old.key == "") {
		select {
		case d.kick <- struct{}{}:
		default:
		}
		d.bridge.raise()
	}
	if old.gap && !s.gap {
		v.destage.changes()
		v.contractReached()
	}
}

// noteDamaged records damaged data objects; the value says whether the loss is accepted.
func (v *Volume) noteDamaged(found map[volumelog.Position]bool) {
	v.updateDamage(func(s *damageState) {
		for p, accepted := range found {
			key := volumelog.LogKey(v.objectVolume(p.Epoch), p)
			o := s.Objects[key]
			o.Position, o.Accepted = p, accepted || o.Accepted
			s.Objects[key] = o
		}
	})
}

// inheritDamage takes over what earlier owners have recorded. It follows the opening of w's epoch,
// and records the damage again in that epoch, so that their late requests change nothing. w is nil
// if damage prevented the opening. With replayed, the caller has just read the whole log.
func (v *Volume) inheritDamage(ctx context.Context, w *volumelog.Writer, replayed bool) error {
	found, err := volumelog.ReadDamage(ctx, v.bucket(), v.id)
	if err != nil {
		return err
	}
	if found.Log != "" && !replayed {
		v.updateDamage(func(s *damageState) { s.Log = cmp.Or(s.Log, found.Log) })
	}
	v.noteDamaged(found.Objects)
	if w == nil || found.Log == "" && v.damage.state.Load().empty() {
		return nil
	}
	return v.recordDamageWith(ctx, w, nil)
}

// recordDamage stores the known damage in the bucket, with the given objects as accepted losses.
func (v *Volume) recordDamage(ctx context.Context, accepted map[volumelog.Position]bool) error {
	if err := v.awaitAttached(ctx); err != nil {
		return err
	}
	w := v.home.writer.Load()
	if w == nil {
		return cmp.Or(v.serving(), ErrOpening)
	}
	return v.explainFenced(ctx, v.recordDamageWith(ctx, w, accepted))
}

func (v *Volume) recordDamageWith(ctx context.Context, w *volumelog.Writer, accepted map[volumelog.Position]bool) error {
	return v.damage.recording.do(ctx, func() error {
		s := v.damage.state.Load()
		d := volumelog.KnownDamage{Objects: map[volumelog.Position]bool{}, Log: s.Log}
		for _, o := range s.Objects {
			d.Objects[o.Position] = o.Accepted || accepted[o.Position]
		}
		err := w.PutDamage(ctx, d)
		if err == nil {
			v.noteDamaged(accepted)
		}
		return err
	})
}

// noteAttach records the outcome of reading the log in order to continue it.
func (v *Volume) noteAttach(state volumelog.State, err error) {
	switch {
	case err == nil:
		v.updateDamage(func(s *damageState) {
			s.Attach, s.key = "", "" // a new epoch stores the key
			if s.attachable.Err() != nil {
				s.attachable, s.block = context.WithCancel(context.Background())
			}
			if len(state.Damaged) > 0 {
				s.Log = state.Damaged[0].Err.Error()
			}
		})
	case errors.Is(err, objectstore.ErrCorrupt):
		v.updateDamage(func(s *damageState) { s.Attach = "uploads are stopped: " + err.Error() })
		v.damage.state.Load().block()
	}
}

// objectOf returns the object that holds an extent of the home map.
func objectOf(x *extent.Extent) volumelog.Position {
	return volumelog.Position{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref}
}

// unreadable reports that the data of x is missing or corrupt.
func (v *Volume) unreadable(x *extent.Extent, err error) error {
	if v.snaps.readOnly {
		err = fmt.Errorf("snapshot %s has been deleted or is damaged: %w", v.name(), err)
	}
	v.event("error", "unreadable", fmt.Sprintf("%d sectors at sector %d (LSN %d): %v", x.Sectors, x.Start, x.LSN, err))
	if x.Loc.Epoch != 0 && !v.snaps.readOnly {
		v.noteDamaged(map[volumelog.Position]bool{objectOf(x): false})
	}
	return fmt.Errorf("%w: %w", ErrUnreadable, err)
}

// awaitUpload waits until the bucket has lsn and the policy, unless damage stops all uploads.
func (v *Volume) awaitUpload(ctx context.Context, lsn LSN) error {
	v.destage.urge(lsn)
	v.hurry(lsn)
	return v.whileAttachable(ctx, func(ctx context.Context) error {
		if err := v.object.wait(ctx, lsn); err != nil {
			return err
		}
		return v.awaitSettings(ctx)
	})
}

// whileAttachable calls wait, and interrupts it if damage stops all uploads.
func (v *Volume) whileAttachable(ctx context.Context, wait func(context.Context) error) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(v.damage.state.Load().attachable, cancel)()
	err := wait(waiting)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return cmp.Or(v.damage.state.Load().err(), ErrBucketDamaged)
	}
	return err
}

// awaitIntact is the barrier at level object: lsn is uploaded, and no damage is known. It rechecks
// known damage first, so that a repair counts at once.
func (v *Volume) awaitIntact(ctx context.Context, lsn LSN) error {
	if err := v.awaitUpload(ctx, lsn); err != nil {
		return err
	}
	if v.damage.state.Load().summary != "" {
		// If the recheck fails, the damage stands.
		_ = waitFor(ctx, v.e.opt.CommandWait, func(ctx context.Context) error {
			return v.inWatcher(ctx, v.recheckDamage)
		})
	}
	return v.damage.state.Load().err()
}
