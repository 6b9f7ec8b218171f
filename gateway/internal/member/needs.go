package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
)

// needs implements cluster.Needs for the node's buckets, master keys and disks.
type needs struct{ *Member }

// Suspects implements cluster.Needs.
func (n needs) Suspects() (all []cluster.Need) {
	for url, uploads := range n.opt.Buckets.Failing() {
		all = append(all, cluster.Need{Cause: cluster.CauseBucket, Name: url, Write: uploads})
	}
	for key := range n.lockedByKey() {
		all = append(all, cluster.Need{Cause: cluster.CauseKey, Name: key})
	}
	if n.checkJournal() != nil {
		all = append(all, cluster.Need{Cause: cluster.CauseDisk, Name: cluster.NeedJournal})
	} else if n.checkDisks() != nil {
		all = append(all, cluster.Need{Cause: cluster.CauseDisk})
	}
	if _, err := n.damagedVolumes(); err != nil {
		all = append(all, cluster.Need{Cause: cluster.CauseDisk, Name: cluster.NeedJournalData})
	}
	return all
}

// Check implements cluster.Needs.
func (n needs) Check(ctx context.Context, need cluster.Need) error {
	switch need.Cause {
	case cluster.CauseBucket:
		return n.opt.Buckets.Check(ctx, need.Name, need.Write)
	case cluster.CauseKey:
		return n.checkKey(need.Name)
	case cluster.CauseDisk:
		n.opt.Engine.CheckJournalFiles() // whatever deleted a peer's files may have run here too
		switch need.Name {
		case cluster.NeedJournal:
			return n.checkJournal()
		case cluster.NeedJournalData:
			return cmp.Or(n.checkJournalData(), n.checkJournal())
		}
		return n.checkDisks()
	}
	return fmt.Errorf("unknown cause %q", need.Cause)
}

// Affected implements cluster.Needs.
func (n needs) Affected(need cluster.Need) (volumes []uuid.UUID) {
	if need.Cause == cluster.CauseKey {
		return n.lockedByKey()[need.Name]
	}
	if need.Cause == cluster.CauseDisk && need.Name == cluster.NeedJournalData {
		volumes, _ = n.damagedVolumes()
		return volumes
	}
	for _, v := range n.catalog.State().Volumes {
		if need.Cause == cluster.CauseDisk || v.Bucket == need.Name {
			volumes = append(volumes, v.ID)
		}
	}
	return volumes
}

// lockedByKey lists the locked volumes by the ID of their master key. That is empty for a volume
// without a wrapped data key, which any master key unlocks.
func (n needs) lockedByKey() map[string][]uuid.UUID {
	locked := map[string][]uuid.UUID{}
	for _, v := range n.volumes.Locked() {
		if engine := v.Engine(); engine != nil {
			key := engine.Encoding().MasterKey
			locked[key] = append(locked[key], v.ID)
		}
	}
	return locked
}

func (n needs) checkKey(id string) error {
	switch keys := n.opt.Keys.IDs(); {
	case len(keys) == 0:
		return errors.New("it has no master key")
	case id != "" && !slices.Contains(keys, id):
		return fmt.Errorf("it lacks master key %s", id)
	}
	return nil
}

func (n needs) checkJournal() error {
	if err := n.opt.Engine.JournalErr(); err != nil {
		return fmt.Errorf("its journal has failed: %w", err)
	}
	if n.hasFault("journal_file_deleted") {
		return errors.New("a file of its journal was deleted")
	}
	return nil
}

func (n needs) checkDisks() error {
	if n.hasFault("read_cache_media_failed") {
		return errors.New("the disk of its read cache has failed")
	}
	if err := n.opt.Engine.MapsErr(); err != nil {
		return fmt.Errorf("its maps cannot be saved: %w", err)
	}
	return n.checkJournal()
}

func (n needs) hasFault(event string) bool {
	for _, f := range n.opt.Events.Faults() {
		if f.Type == event {
			return true
		}
	}
	return false
}
