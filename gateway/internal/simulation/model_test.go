package simulation

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// The model records what the gateways owe. A command that may destroy something is permitted to as
// soon as it is sent, unless it is refused. A command that promises something counts once it succeeds.

// modelImage is the stamp of each block that hosts write. Every write has a new stamp.
type modelImage [4]uint32

// stampOf returns a stamp that no write has if the block is garbled.
func stampOf(block []byte) uint32 {
	if !bytes.Equal(block[4:ModelBlock], block[:ModelBlock-4]) {
		return math.MaxUint32
	}
	return binary.BigEndian.Uint32(block)
}

// modelImages is the contents that a disk may have. A command with an unknown outcome adds one.
type modelImages []modelImage

func (m modelImages) has(image modelImage) bool { return slices.Contains(m, image) }

func (m modelImages) with(more ...modelImage) modelImages {
	m = slices.Clone(m)
	for _, image := range more {
		if !m.has(image) {
			m = append(m, image)
		}
	}
	return m
}

// modelVolume is a volume in all sites and buckets.
type modelVolume struct {
	id, name     string // every later name begins with name
	created      time.Time
	parent       *modelVolume
	states       modelImages // all that it has had anywhere
	next         map[modelImage]modelImages
	imported     modelImages // its image, if it was imported
	lossAccepted bool        // an operator has silenced its damage
	unfenced     bool        // a rollback may have removed the fence of a former owner that still lists it
	snapshots    []*modelSnapshot
	copies       []*modelCopy // oldest first
	published    *modelCopy   // the newest at a site that publishes
	stored       [2]modelStored
}

func (v *modelVolume) in(b *modelBucket) *modelStored { return &v.stored[b.index] }

// since returns the given states and all that have followed from them.
func (v *modelVolume) since(states ...modelImage) modelImages {
	all := modelImages(states)
	for i := 0; i < len(all); i++ {
		all = all.with(v.next[all[i]]...)
	}
	return all
}

// modelSnapshot is a snapshot that an action has taken.
type modelSnapshot struct {
	name    string
	content modelImages
	deleted bool // some site may have deleted it
}

// modelStored is what a bucket owes of a volume. Once a restore has been seen to reach a state or a
// snapshot, every later one must, until the volume may be purged. After a rollback, the bucket owes
// what it then restores.
type modelStored struct {
	floor      modelImages // nil: nothing is owed
	snapshots  []*modelSnapshot
	owner      *modelCopy // the last to take the volume over in this bucket
	damaged    bool       // by a rollback or an accepted loss
	rolledBack bool       // only by a rollback
	// survivors were listed or mirrored at the time of the rollback. They or their mirrors may upload
	// beyond the lost objects, which stops a restore until the log is repaired.
	survivors []*modelCopy
}

// restsOnDamage reports whether a bucket may lack data of the volume or of an ancestor.
func (v *modelVolume) restsOnDamage(b *modelBucket) bool {
	return v.in(b).damaged || v.parent != nil && v.parent.restsOnDamage(b)
}

// possibleOwners returns the copies of which one was the last to take the volume over in a bucket.
// A rollback may have erased any takeover.
func (v *modelVolume) possibleOwners(b *modelBucket) []*modelCopy {
	if owner := v.in(b).owner; owner != nil {
		return []*modelCopy{owner}
	}
	return Those(v.copies, func(c *modelCopy) bool { return v.in(b).rolledBack && c.bucket == b })
}

// mayBePurged reports whether an operator has ordered the purge of what a bucket holds. A purge
// reaches a mirror too, but not a volume that has been taken over there.
func (v *modelVolume) mayBePurged(b *modelBucket) bool {
	owner := v.in(b).owner
	for i, c := range v.copies {
		replaced := owner == nil || owner.bucket != b || (owner.gone || owner.fenced) && slices.Index(v.copies, owner) < i
		if c.mayPurge() && (c == owner || replaced) {
			return true
		}
	}
	return false
}

// modelHolds decides whether a copy may be purged without a further command.
type modelHolds struct {
	protected bool
	retained  []*modelSnapshot
	purgeAt   time.Time // zero unless it may be in the trash
}

func (h modelHolds) held() bool { return h.protected || len(h.retained) > 0 }

func (h modelHolds) expired(at time.Time) bool {
	return !h.purgeAt.IsZero() && !at.Before(h.purgeAt) && !h.held()
}

// modelCopy is a volume at one site, from its creation, restore or promotion until it is unlisted.
type modelCopy struct {
	*modelVolume
	modelHolds
	site    *modelSite
	bucket  *modelBucket
	listed  api.Volume // as last seen; it guides the choice of actions
	content modelImages
	kept    []*modelSnapshot
	past    []modelMoment

	unread  bool // a restore has chosen one of content, and the first read tells which
	fenced  bool // another site may have taken it over in its bucket
	damaged bool // its bucket may lack uploaded data
	leaving bool // a command may unlist it
	purging bool // a command may purge it
	gone    bool

	sharesKeys bool // it was restored below format level 6
	replicated bool // it has been listed with a second replica in sync

	contested   [2]bool // another site may have taken it over in that bucket
	publishedIn [2]bool // its site has published it there, as its bucket or mirror
}

// modelMoment is a time at which all of a copy's writes were in the bucket.
type modelMoment struct {
	at      time.Time
	content modelImages
}

func (c *modelCopy) String() string { return c.name + " at " + c.site.Name }

func (c *modelCopy) mayPurge() bool { return c.purging || !c.gone && c.expired(time.Now()) }

// mayFail reports whether the copy may be unreadable for good. It must never return wrong data.
func (c *modelCopy) mayFail() bool { return c.fenced || c.damaged || c.leaving || c.mayPurge() }

// lostOnlyReplica reports whether the owner of a new copy has failed before another replica was in sync.
func (c *modelCopy) lostOnlyReplica() bool {
	owns := func(n *SimNode) bool { return n.Name == c.listed.OwnerName }
	return !c.replicated && slices.ContainsFunc(c.site.Nodes, owns) && !slices.ContainsFunc(c.site.working(), owns)
}

// mayReadAnotherSite reports whether a rollback has freed the copy's object keys for another site.
func (c *modelCopy) mayReadAnotherSite() bool {
	uploads := func(other *modelCopy) bool {
		return other.site != c.site && (other.bucket == c.bucket && !other.gone || c.bucket.mirrors(other))
	}
	return c.sharesKeys && c.damaged && c.bucket.rolledBack && slices.ContainsFunc(c.copies, uploads)
}

// change records a write or a rollback, which has perhaps not happened unless it is certain.
func (c *modelCopy) change(certain bool, apply func(modelImage) modelImages) {
	var after modelImages
	for _, image := range c.content {
		results := apply(image)
		c.next[image] = c.next[image].with(results...)
		after = after.with(results...)
	}
	if !certain {
		after, c.unread = after.with(c.content...), false
	}
	c.content, c.states = after, c.states.with(after...)
}

// takeOver makes the copy the volume's owner in a bucket.
func (c *modelCopy) takeOver(b *modelBucket) {
	c.fenceOthers(c.site, b)
	c.bucket, c.in(b).owner = b, c
}

// hasIntruder reports whether a rollback has erased the takeover of a site that still uses the volume
// in b. That site may renew it, or break the log with its next upload.
func (v *modelVolume) hasIntruder(b *modelBucket) bool {
	return slices.ContainsFunc(v.copies, func(c *modelCopy) bool { return !c.gone && c.bucket == b && c.damaged })
}

func (v *modelVolume) fenceOthers(by *modelSite, b *modelBucket) {
	for _, c := range v.copies {
		c.fenced = c.fenced || c.site != by && c.bucket == b
		c.contested[b.index] = c.contested[b.index] || c.site != by
	}
}

// damage releases a bucket, and the copies in it, from what they owe of the volume.
func (v *modelVolume) damage(b *modelBucket) {
	*v.in(b) = modelStored{damaged: true}
	for _, c := range v.copies {
		if c.bucket == b {
			c.damaged, c.past = true, nil // writes that are uploaded again may be one step of the history
		}
	}
}

// RollBack is damage by a rollback, after which the bucket's checks begin again.
func (v *modelVolume) rollBack(b *modelBucket) {
	lossAccepted := v.in(b).damaged && !v.in(b).rolledBack
	v.damage(b)
	v.in(b).rolledBack = !lossAccepted
	v.mayPrecedeImport() // its site may upload it again, without the import's record
	for x := v; x != nil; x = x.parent {
		v.in(b).survivors = append(v.in(b).survivors, Those(x.copies, b.mayReceive)...)
	}
}

// mayPrecedeImport allows the state before the end of the volume's import.
func (v *modelVolume) mayPrecedeImport() {
	if blank := (modelImage{}); v.imported != nil {
		v.states, v.next[blank] = v.states.with(blank), v.next[blank].with(v.imported...)
	}
}

// updateSurvivors drops those that are gone, and adds the parent's: a later clone depends on its log too.
func (v *modelVolume) updateSurvivors(b *modelBucket) {
	all := v.in(b).survivors
	if v.parent != nil {
		all = append(Those(v.parent.in(b).survivors, func(c *modelCopy) bool { return !slices.Contains(all, c) }), all...)
	}
	v.in(b).survivors = Those(all, b.mayReceive)
}

// mayReceive reports whether a copy's site may still upload the volume to b.
func (b *modelBucket) mayReceive(c *modelCopy) bool { return !c.gone || b.mirrors(c) }

// mirrors reports whether b is a mirror at the copy's site. A mirror also copies a deleted volume, and
// what a purged one keeps for its clones.
func (b *modelBucket) mirrors(c *modelCopy) bool {
	return c.bucket != b && slices.ContainsFunc(c.site.state.Mirrors, func(m catalog.Mirror) bool { return m.URL == b.url })
}

// unlist ends the copy.
func (c *modelCopy) unlist() {
	c.purging, c.gone = c.mayPurge(), true
	c.site.copies = except(c.site.copies, c)
}

func except[T comparable](list []T, item T) []T {
	return Those(list, func(x T) bool { return x != item })
}
