package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// This file tells running first imports from interrupted ones, and frees the names of the latter.

// importEndWait bounds the wait for a failed import to free its name. A node notices a lost client
// only when it has written what that client had sent.
const importEndWait = 10 * time.Second

// runningImports counts this process's requests by the volume into which they import.
type runningImports struct {
	mu       sync.Mutex
	requests map[uuid.UUID]int
}

// add returns the new count.
func (r *runningImports) add(id uuid.UUID, n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.requests == nil {
		r.requests = map[uuid.UUID]int{}
	}
	r.requests[id] += n
	count := r.requests[id]
	if count == 0 {
		delete(r.requests, id)
	}
	return count
}

func (r *runningImports) has(id uuid.UUID) bool { return r.add(id, 0) > 0 }

// RunImport keeps an import from counting as interrupted until end is called. Call it before this
// node becomes the volume's Importer. After a failure, end waits a while for the name to be free.
func (s *Set) RunImport(id uuid.UUID) (end func(context.Context)) {
	s.importing.add(id, 1)
	return func(ctx context.Context) {
		s.importing.add(id, -1)
		v := s.Get(id)
		if v == nil {
			return
		}
		v.wake()
		ctx, cancel := context.WithTimeout(ctx, importEndWait)
		defer cancel()
		_ = s.await(ctx, func() bool { // the reconciler continues either way
			entry := v.Entry()
			awaitsPurge := entry.InFirstImport() && !entry.Import.Updatable
			return v.unlisted.Load() || !awaitsPurge && !s.isAbandoned(new(s.opt.Catalog.State()), entry)
		})
	}
}

// isAbandoned reports whether this node began a first import, no longer runs it, and has yet to record that.
func (s *Set) isAbandoned(state *catalog.State, entry *catalog.Volume) bool {
	if entry == nil || entry.Importer != state.Node || entry.Deleting != nil || s.importing.has(entry.ID) {
		return false
	} else if !entry.Import.Updatable {
		return true
	}
	return entry.Import.Interrupted.IsZero() && rules.Require(state, rules.ResumableImports) == nil
}

var errUnchanged = errors.New("nothing to change")

// updateIf commits a change only if it returns true.
func (s *Set) updateIf(change func(*catalog.State) bool) (changed bool, _ error) {
	_, err := s.Update(func(state *catalog.State) error {
		if !change(state) {
			return errUnchanged
		}
		return nil
	})
	if errors.Is(err, errUnchanged) {
		return false, nil
	}
	return err == nil, err
}

// abandonImport records that this node no longer runs a first import. One in passes stays, to be
// resumed. Any other is purged.
func (v *Volume) abandonImport() error {
	s, entry := v.set, v.Entry()
	if !entry.InFirstImport() || !s.isAbandoned(new(s.opt.Catalog.State()), entry) {
		return nil
	}
	var outcome string
	changed, err := s.updateIf(func(state *catalog.State) bool {
		now := state.VolumeByID(v.ID)
		if !s.isAbandoned(state, now) {
			return false
		}
		if now.Import.Updatable {
			now.Import.Interrupted, outcome = time.Now().UTC(), "repeat it to resume, or delete the volume"
		} else {
			now.Deleting, outcome = &catalog.Deletion{Purge: true}, "the volume is being deleted"
		}
		return true
	})
	if changed {
		s.opt.Events.Emit("warning", "import_abandoned", v.ID, fmt.Sprintf("the import of volume %s did not finish; %s", entry.Name, outcome))
	}
	return err
}

// InterruptImport records the interruption of a plain import for an Importer that is offline.
func (s *Set) InterruptImport(id, importer uuid.UUID) error {
	_, err := s.updateIf(func(state *catalog.State) bool {
		entry := state.VolumeByID(id)
		if !rules.InPlainImport(entry) || entry.Importer != importer {
			return false
		}
		entry.Import.Interrupted = time.Now().UTC()
		return true
	})
	return err
}

// AwaitImportEnd waits a while if a plain import has the name, because its command may just have been killed.
func (s *Set) AwaitImportEnd(name string) {
	ended := func() bool { return !rules.InPlainImport(rules.NameHolder(new(s.opt.Catalog.State()), name)) }
	if ended() {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, importEndWait)
	defer cancel()
	_ = s.await(ctx, ended) // the caller refuses a name that is still taken
}

// displaced is an interrupted plain import that has given up its name. The zero value means none.
type displaced struct {
	id      uuid.UUID
	name    string
	newName string // empty if it is discarded
}

// discardImport marks the purge of the interrupted plain import that has a name, if there is one.
// The name is free at once, however long the purge takes.
func discardImport(s *catalog.State, name string) displaced {
	entry := s.Volume(name)
	if !rules.YieldsName(entry) {
		return displaced{}
	}
	entry.Name, entry.Deleting = trashName(s, entry), &catalog.Deletion{Purge: true}
	return displaced{id: entry.ID, name: name}
}

// renameImport frees the name of an interrupted plain import, which keeps its data and can resume.
func renameImport(s *catalog.State, name string) displaced {
	entry := s.Volume(name)
	if !rules.YieldsName(entry) {
		return displaced{}
	}
	entry.Name = unusedName(s, entry, "partial")
	return displaced{entry.ID, name, entry.Name}
}

func (s *Set) announceDisplaced(d displaced) {
	if d.newName != "" {
		s.opt.Events.Emit("warning", "volume_renamed", d.id, fmt.Sprintf("the interrupted import of volume %s was renamed to %s, because another volume takes its name", d.name, d.newName))
	} else if d.id != uuid.Nil {
		s.opt.Events.Emit("warning", "import_abandoned", d.id, fmt.Sprintf("the interrupted import of volume %s is discarded, because a new volume takes its name", d.name))
	}
}

// freeName is renameImport in a commit of its own.
func (s *Set) freeName(name string) error {
	if !rules.YieldsName(new(s.opt.Catalog.State()).Volume(name)) {
		return nil
	}
	var renamed displaced
	changed, err := s.updateIf(func(state *catalog.State) bool {
		renamed = renameImport(state, name)
		return renamed.id != uuid.Nil
	})
	if changed {
		s.announceDisplaced(renamed)
	}
	return err
}

// SetImportAside renames a plain import whose pass has ended, so that its data can be copied to a
// successor. discard then purges it.
func (s *Set) SetImportAside(id, pass uuid.UUID) (discard func() error, _ error) {
	edit := func(change func(*catalog.State, *catalog.Volume)) error {
		_, err := s.Update(func(state *catalog.State) error {
			entry, err := uploadedImport(state, id, pass)
			if err == nil {
				change(state, entry)
			}
			return err
		})
		return err
	}
	discard = func() error {
		return edit(func(_ *catalog.State, entry *catalog.Volume) { entry.Deleting = &catalog.Deletion{Purge: true} })
	}
	return discard, edit(func(state *catalog.State, entry *catalog.Volume) { entry.Name = trashName(state, entry) })
}
