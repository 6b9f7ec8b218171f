package rules

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// Action is something that a volume's state may refuse.
type Action int

// The actions.
const (
	Manage Action = iota // change its settings, or include it in work on the whole site
	Read                 // use its content or its snapshots
	ListSnapshots
	Modify // rename, resize or snapshot it
	Map
	Protect
	HandOver
	RollBack
	RevertContent
	ShortenHistory
	Trash
	Delete
	CheckRecovery
	UpdateImport
	Record // write a change of size or policy to its log
)

// A state returns the refusal for a volume that is in it, and nil for any other.
type state func(*catalog.Volume) error

// refusedIn lists the states that refuse each action. The first that applies gives the error.
var refusedIn = [...][]state{
	Manage:         {deleting},
	Read:           {deleting, importing(waitOrDelete)},
	ListSnapshots:  {deleting, firstImport(waitOrDelete)},
	Modify:         {trashed},
	Map:            {deleting, trashed, rollingBack, importing(waitOrDelete)},
	Protect:        {deleting, importing(waitOrDelete), rollingBack},
	HandOver:       {deleting, importing(waitOrDelete), rollingBack},
	RollBack:       {protected("roll back"), trashed, importing(waitOrDelete)},
	RevertContent:  {deleting, trashed, importing(waitOrDelete)},
	ShortenHistory: {protected("shorten the history of")},
	Trash:          {protected("delete"), deleting, firstImport("delete it without --purge-after"), rollingBack},
	Delete:         {protected("delete")},
	CheckRecovery:  {deleting, trashed, importing(waitOrDelete)},
	UpdateImport:   {protected("import into"), deleting, trashed, rollingBack},
	Record:         {deleting, rollingBack},
}

// Allow refuses an action that the volume's state forbids. A nil entry is a volume that was deleted
// after the caller found it.
func Allow(entry *catalog.Volume, action Action) error {
	if entry == nil {
		return Conflict("the volume was deleted meanwhile")
	}
	for _, refusal := range refusedIn[action] {
		if err := refusal(entry); err != nil {
			return err
		}
	}
	return nil
}

// Allows is Allow for a caller that skips the volume.
func Allows(entry *catalog.Volume, action Action) bool { return Allow(entry, action) == nil }

func deleting(v *catalog.Volume) error {
	if v.Deleting == nil {
		return nil
	}
	return Conflict("volume %s is being deleted", v.Name).Because(api.ReasonInProgress)
}

const waitOrDelete = "wait for that, or delete it"

func importing(advice string) state {
	return func(v *catalog.Volume) error {
		if !v.Import.Unfinished() {
			return firstImport(advice)(v)
		}
		return Conflict("volume %s is still being imported: %s", v.Name, PassAdvice(v)).Because(api.ReasonImportUnfinished)
	}
}

func firstImport(advice string) state {
	return func(v *catalog.Volume) error {
		if !v.InFirstImport() {
			return nil
		}
		return Conflict("volume %s is still being imported: %s", v.Name, advice).Because(api.ReasonInProgress)
	}
}

func rollingBack(v *catalog.Volume) error {
	if v.Rollback == uuid.Nil {
		return nil
	}
	return ErrRollingBack(v.Name)
}

// ErrRollingBack refuses a verb during a volume's rollback.
func ErrRollingBack(name string) error {
	return Conflict("volume %s is being rolled back: retry when that has finished", name).Because(api.ReasonInProgress)
}

func trashed(v *catalog.Volume) error {
	if !v.Trashed() {
		return nil
	}
	return Conflict(`volume %s is deleted: run "isergate volume undelete %s" first`, v.Trash.Name, v.Name).Because(api.ReasonVolumeDeleted)
}

func protected(verb string) state {
	return func(v *catalog.Volume) error {
		if !v.Protected {
			return nil
		}
		return api.ErrProtected(verb, v.Name)
	}
}

// IsLeftover reports whether a volume holds nothing that a recovery needs, because it is being purged
// or has never held a whole disk. Commands on the whole site leave it out instead of waiting for it.
func IsLeftover(v *catalog.Volume) bool {
	return v.InFirstImport() || v.Deleting != nil && v.Deleting.Purge
}

// LostBucketAdvice names the deletion that needs no bucket.
func LostBucketAdvice(name string) string {
	return `if its bucket is lost for good, run "isergate volume delete ` + name + ` --lost"`
}
