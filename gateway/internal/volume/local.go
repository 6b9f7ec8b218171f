package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A standalone node treats a listed volume without local data as a lost disk, and local data
// without a listed volume as a lost catalogue. Create and delete pass through these states on
// purpose, and say so with an empty file in the data directory: a prefix and the volume's UUID.
const (
	intentCreate = "creating-"
	intentDrop   = "deleting-"
)

// Local is the Ownership of a standalone node, which owns every volume in its catalogue.
type Local struct {
	dir     string
	catalog catalog.Store
	engine  *cache.Engine

	opening fair.Mutex // opening draws on the journal's small reserve, so volumes take turns
}

// NewLocal finishes the deletions that a crash interrupted after their commit, and reports other
// journal data that belongs to no listed volume.
func NewLocal(ctx context.Context, dir string, store catalog.Store, engine *cache.Engine, log *events.Log) (*Local, error) {
	l := &Local{dir: dir, catalog: store, engine: engine}
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	state := store.State()
	for _, f := range files {
		for _, intent := range []string{intentCreate, intentDrop} {
			text, found := strings.CutPrefix(f.Name(), intent)
			id, err := uuid.Parse(text)
			if !found || err != nil {
				continue
			}
			switch listed := state.VolumeByID(id) != nil; {
			case intent == intentCreate && listed: // Open finishes it
			case intent == intentDrop && !listed:
				err = l.drop(ctx, id)
			default: // never committed
				err = l.unmark(intent, id)
			}
			if err != nil {
				return nil, fmt.Errorf("volume %s: %w", id, err)
			}
		}
	}
	for _, id := range engine.Orphans() {
		if state.VolumeByID(id) == nil {
			log.Emit("error", "unknown_volume_in_journal", id,
				"the journal holds writes of a volume that the catalogue does not list; they are kept, and take journal space")
		}
	}
	return l, nil
}

// View implements Ownership.
func (l *Local) View() View {
	state := l.catalog.State()
	return View{Catalog: state, Current: true, Apply: func(v *Volume) {
		c := v.Copy.(*localCopy)
		c.powered.Do(func() { c.powerOn(&state) })
	}}
}

// Bind implements Ownership.
func (l *Local) Bind(v *Volume) Copy { return &localCopy{l: l, v: v} }

// Replicated implements Ownership.
func (*Local) Replicated() bool { return false }

// Create implements Ownership.
func (l *Local) Create(id uuid.UUID, add func(*catalog.State) error) error {
	return l.commit(intentCreate, id, add)
}

// CheckOwnable implements Ownership.
func (*Local) CheckOwnable(uuid.UUID) error { return nil }

// Import implements Ownership.
func (l *Local) Import(entry catalog.Volume, _ uint64, snapshots ...catalog.SnapshotInfo) error {
	_, err := l.catalog.Update(func(s *catalog.State) error {
		for _, info := range snapshots { // first, because the entry has counted them
			s.SetSnapshotInfo(info)
		}
		return addEntry(s, entry)
	})
	return err
}

// Remove implements Ownership.
func (l *Local) Remove(id uuid.UUID, remove func(*catalog.State) error) error {
	return l.commit(intentDrop, id, remove)
}

// commit makes the intent durable, and then the catalogue change.
func (l *Local) commit(intent string, id uuid.UUID, change func(*catalog.State) error) error {
	if err := os.WriteFile(l.path(intent, id), nil, 0o600); err != nil {
		return err
	}
	err := vfs.OS().SyncDir(l.dir)
	if err == nil {
		reached("local: intent written")
		_, err = l.catalog.Update(change)
	}
	if err != nil && !errors.Is(err, catalog.ErrUncertain) {
		_ = l.unmark(intent, id) // otherwise the next start removes it
	}
	return err
}

func (l *Local) path(intent string, id uuid.UUID) string {
	return filepath.Join(l.dir, intent+id.String())
}

func (l *Local) unmark(intent string, id uuid.UUID) error {
	if err := os.Remove(l.path(intent, id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return vfs.OS().SyncDir(l.dir)
}

func (l *Local) drop(ctx context.Context, id uuid.UUID) error {
	if err := l.engine.Forget(ctx, id, nil, false); err != nil {
		return err
	}
	reached("local: forgotten")
	return l.unmark(intentDrop, id)
}

// localCopy is the only copy of a standalone node's volume.
type localCopy struct {
	l       *Local
	v       *Volume
	powered sync.Once
}

func (c *localCopy) Open(ctx context.Context, config cache.VolumeConfig) (*cache.Volume, error) {
	opened, created, err := c.open(ctx, config)
	if err == nil && !created {
		opened.AwaitBucket(ctx)
	}
	return opened, err
}

func (c *localCopy) open(ctx context.Context, config cache.VolumeConfig) (_ *cache.Volume, created bool, _ error) {
	l := c.l
	l.opening.Lock()
	defer l.opening.Unlock()
	if _, err := os.Stat(l.path(intentCreate, config.ID)); errors.Is(err, fs.ErrNotExist) {
		opened, err := l.engine.Volume(ctx, config)
		return opened, false, err
	} else if err != nil {
		return nil, false, err
	}
	epoch, err := l.engine.Epoch(config.ID)
	if err != nil {
		return nil, false, err
	}
	open := l.engine.Create
	if epoch != 0 { // created before a crash
		open = l.engine.Volume
	}
	opened, err := open(ctx, config)
	if err != nil {
		return opened, false, err
	}
	reached("local: created")
	return opened, epoch == 0, l.unmark(intentCreate, config.ID)
}

// powerOn loads the persistent reservations that survive a power loss, which is how a restart
// looks to initiators.
func (c *localCopy) powerOn(state *catalog.State) {
	if kept := state.Reserved(c.v.ID); kept.APTPL {
		kept.Generation = 0
		c.v.Unit.LoadReservations(func() reservation.State { return kept })
	}
}

func (c *localCopy) Drop(ctx context.Context) error { return c.l.drop(ctx, c.v.ID) }
func (*localCopy) Wanted() bool                     { return true }
func (*localCopy) Fail(context.Context, error)      {}
func (*localCopy) Assigned() bool                   { return true }
func (*localCopy) Leased() bool                     { return true }
func (*localCopy) Owned(context.Context) bool       { return true }
func (*localCopy) Orphaned() bool                   { return false }
func (*localCopy) Redundant() bool                  { return false }
func (*localCopy) Claim(*volumelog.Owner)           {}
func (*localCopy) Paths(*scsi.Options)              {}
func (*localCopy) Describe(*api.Volume)             {}
