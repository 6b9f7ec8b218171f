package integrity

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

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Damage is the known damage of a volume. Its JSON is the stored format of <uuid>.json.
type Damage struct {
	Objects map[string]damagedData `json:"objects,omitempty"` // by key
	Attach  string                 `json:"attach,omitempty"`  // why the log cannot be continued
	Log     string                 `json:"log,omitempty"`     // damage that a checkpoint repairs
	// Surveys counts the calls of Suspect that no survey has followed yet.
	Surveys int `json:"surveys,omitempty"`

	key     string // why the bucket has no usable wrapped key
	pin     string // why an ancestor may delete data that this clone inherits
	stray   string // why a restore would stop at a later epoch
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

func (s *Damage) empty() bool {
	return len(s.Objects) == 0 && s.Attach == "" && s.Log == "" && s.Surveys == 0
}

func (s *Damage) summarize() {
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
	s.summary = cmp.Or(s.Attach, s.key, objects, s.Log, s.pin, s.stray)
	if s.summary == "" && s.Surveys > 0 {
		s.summary = "an object was lost, and the others are being checked"
	}
}

// Summary describes the damage. It is empty if there is nothing to report.
func (s *Damage) Summary() string { return s.summary }

// Gap reports whether a restore may not reach the end of the log.
func (s *Damage) Gap() bool { return s.gap }

// Err returns ErrDamaged with the summary, or nil if there is none.
func (s *Damage) Err() error {
	if s.summary == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrDamaged, s.summary)
}

func (n *Node) path(id uuid.UUID) string {
	return filepath.Join(n.Dir, id.String()+".json")
}

// load reads what earlier runs have found.
func (c *Checker) load() {
	s := new(Damage)
	b, err := vfs.ReadFile(c.node.FS, c.node.path(c.env.ID), 1<<30)
	if err == nil {
		err = json.Unmarshal(b, s)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.env.Log.Warn("cannot read the list of damaged objects; using the markers in the bucket", "err", err)
	}
	if s.Surveys > 0 {
		c.survey.Raise()
	}
	s.summarize()
	s.attachable, s.block = context.WithCancel(context.Background())
	c.state.Store(s)
}

func (n *Node) save(id uuid.UUID, s *Damage) error {
	path := n.path(id)
	if s.empty() {
		if err := n.FS.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := n.FS.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return vfs.WriteFile(n.FS, path, b, 0o600)
}

// update applies change, saves the result, and announces the start or the end of damage.
func (c *Checker) update(change func(*Damage)) {
	c.mu.Lock()
	old := c.state.Load()
	s := *old
	s.Objects = map[string]damagedData{}
	maps.Copy(s.Objects, old.Objects)
	change(&s)
	s.summarize()
	if c.unsaved || s.Attach != old.Attach || s.Log != old.Log || s.Surveys != old.Surveys || !maps.Equal(s.Objects, old.Objects) {
		err := c.node.save(c.env.ID, &s)
		c.env.Files.Note(err)
		c.unsaved = err != nil
	}
	c.state.Store(&s)
	c.mu.Unlock()

	switch {
	case s.summary != "" && old.summary == "":
		c.newDamage.Store(true)
		c.env.Event("error", "bucket_damaged", s.summary)
	case s.summary == "" && old.summary != "":
		c.env.Event("info", "bucket_damage_cleared", "the damaged objects are repaired, no longer needed, or accepted as lost")
	}
	if s.count > old.count || s.summary != "" && (s.Log != old.Log || s.Attach != old.Attach || s.key != "" && old.key == "") {
		c.recheck.Retry()
		c.bridge.Raise()
	}
	if old.gap && !s.gap {
		c.destage.Notify()
		c.host.Bridged()
	}
}

// noteDamaged records damaged data objects; the value says whether the loss is accepted.
func (c *Checker) noteDamaged(found map[volumelog.Position]bool) {
	c.update(func(s *Damage) {
		for p, accepted := range found {
			key := c.home.ObjectKey(p)
			o := s.Objects[key]
			o.Position, o.Accepted = p, accepted || o.Accepted
			s.Objects[key] = o
		}
	})
}

// Inherit takes over what earlier owners have recorded. It follows the opening of w's epoch,
// and records the damage again in that epoch, so that their late requests change nothing. w is nil
// if damage prevented the opening. With replayed, the caller has just read the whole log.
func (c *Checker) Inherit(ctx context.Context, w *volumelog.Writer, replayed bool) error {
	found, err := volumelog.ReadDamage(ctx, c.home.Bucket, c.env.ID)
	if err != nil {
		return err
	}
	if found.Log != "" && !replayed {
		c.update(func(s *Damage) { s.Log = cmp.Or(s.Log, found.Log) })
	}
	if found.Survey && c.Damage().Surveys == 0 {
		c.requireSurvey()
	}
	c.noteDamaged(found.Objects)
	c.past.inherit(found.Past)
	if w == nil || found.Log == "" && c.Damage().empty() && c.past.clone().Empty() {
		return nil
	}
	return c.recordDamageWith(ctx, w, nil)
}

// recordDamage stores the known damage in the bucket, with the given objects as accepted losses.
func (c *Checker) recordDamage(ctx context.Context, accepted map[volumelog.Position]bool) error {
	if err := c.AwaitAttached(ctx); err != nil {
		return err
	}
	w := c.home.Writer()
	if w == nil {
		return cmp.Or(c.env.Serving(), work.ErrOpening)
	}
	return c.ExplainFenced(ctx, c.recordDamageWith(ctx, w, accepted))
}

// tryRecordDamage is recordDamage for a check, whose result counts even if the store refuses the record.
func (c *Checker) tryRecordDamage(ctx context.Context) {
	if err := c.recordDamage(ctx, nil); err != nil && ctx.Err() == nil {
		c.env.Log.Warn("cannot record the known damage in the bucket", "err", err)
	}
}

func (c *Checker) recordDamageWith(ctx context.Context, w *volumelog.Writer, accepted map[volumelog.Position]bool) error {
	return c.recording.Do(ctx, func() error {
		s := c.Damage()
		d := volumelog.KnownDamage{Objects: map[volumelog.Position]bool{}, Log: s.Log, Survey: s.Surveys > 0, Past: c.past.clone()}
		for _, o := range s.Objects {
			d.Objects[o.Position] = o.Accepted || accepted[o.Position]
		}
		err := w.PutDamage(ctx, d)
		if err == nil {
			c.noteDamaged(accepted)
			c.past.noteRecorded(d.Past)
		}
		return err
	})
}

// NoteAttach records the outcome of reading the log in order to continue it.
func (c *Checker) NoteAttach(state volumelog.State, err error) {
	switch {
	case err == nil:
		c.update(func(s *Damage) {
			s.Attach, s.key = "", "" // a new epoch stores the key
			if s.attachable.Err() != nil {
				s.attachable, s.block = context.WithCancel(context.Background())
			}
			if len(state.Damaged) > 0 {
				s.Log = state.Damaged[0].Err.Error()
			}
		})
	case errors.Is(err, objectstore.ErrCorrupt):
		c.update(func(s *Damage) { s.Attach = "uploads are stopped: " + err.Error() })
		c.Damage().block()
	}
}

// InspectStored returns what the bucket would restore. Damage is an error, and shows in the status.
func (c *Checker) InspectStored(ctx context.Context) (volumelog.VolumeInfo, error) {
	stored, err := volumelog.Inspect(ctx, c.home.Bucket, c.env.ID, false)
	if err = cmp.Or(err, stored.Err); err != nil {
		c.NoteAttach(volumelog.State{}, err)
	}
	return stored, err
}

// Unreadable announces that the data of x is missing or corrupt, and returns the error for a read.
// x may be in the journal.
func Unreadable(env *work.Env, x *extent.Extent, cause error) error {
	env.Event("error", "unreadable", fmt.Sprintf("%d sectors at sector %d (LSN %d): %v", x.Sectors, x.Start, x.LSN, cause))
	return fmt.Errorf("%w: %w", work.ErrUnreadable, cause)
}
