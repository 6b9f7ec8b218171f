package campaign

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// action is something that an operator does, or that happens to a site.
type action struct {
	name   string
	weight int
	do     func(*site) bool // reports whether it applied to the site
	needs  int
}

// What an action needs beyond a site in the right state.
const (
	nothing = iota
	encryption
	mounts
)

// openings apply to a new site. Seeds begin with each in turn, so that a few of them run all.
var openings = []action{
	{"kill -9", 5, (*site).kill, nothing},
	{"split brain", 4, (*site).splitBrain, encryption},
	{"full store", 1, (*site).fullStore, mounts},
	{"clone", 3, (*site).clone, nothing},
	{"restart without the key", 1, (*site).restartWithoutKey, encryption},
	{"full data disk", 1, (*site).fullDisk, mounts},
	{"back up", 2, (*site).backUp, nothing},
	{"full journal", 1, (*site).fullJournal, nothing},
	{"roll back to a snapshot", 2, (*site).rollBackToSnapshot, nothing},
	{"rotate the master key", 3, (*site).rotateKey, encryption},
	{"purge in the bucket", 1, (*site).purgeInBucket, nothing},
	{"doctor --exercise", 1, (*site).exercise, nothing},
}

var actions = append([]action{
	{"barrier", 3, (*site).barrier, nothing},
	{"change the policy", 3, (*site).changePolicy, nothing},
	{"write until a checkpoint", 1, (*site).writeUntilCheckpoint, nothing},
	{"collect", 4, (*site).collect, nothing},
	{"restore", 4, (*site).restoreHere, nothing},
	{"delete", 3, (*site).delete, nothing},
	{"repoint", 4, (*site).repoint, nothing},
	{"take a snapshot", 4, (*site).takeSnapshot, nothing},
	{"delete a snapshot", 3, (*site).deleteSnapshot, nothing},
	{"change a side volume", 5, (*site).changeSide, nothing},
	{"restore a side volume", 4, (*site).restoreSomeSide, nothing},
	{"restart", 2, (*site).restart, nothing},
	{"empty a directory", 2, (*site).emptyDirectory, nothing},
	{"roll back a directory", 6, (*site).rollBack, nothing},
	{"swap a directory", 3, (*site).swapDirectory, nothing},
	{"restore an incomplete copy", 2, (*site).restoreIncompleteCopy, nothing},
	{"start on an incomplete copy", 2, (*site).startOnIncompleteCopy, nothing},
}, openings...)

func (a action) skipped() bool { return a.needs == mounts && cannotMount != nil }

func (q *sequence) pickAction() action {
	for {
		if a := pick(q, actions...); q.rng.IntN(6) < a.weight && !a.skipped() {
			return a
		}
	}
}

func (s *site) create() {
	s.start()
	v := s.createVolume(api.CreateVolume{Name: volumeName, Target: targetName, Encrypt: s.encrypted})
	s.holds, s.ack, s.bucket.owner, s.bucket.policies = true, v.Policy.Ack, s, []string{v.Policy.Ack}
	s.bucket.id, s.bucket.keys = v.UUID, s.keys
	s.check()
	for range 3 {
		s.write(2)
		s.barrier()
	}
}

func (s *site) createVolume(r api.CreateVolume) (v api.Volume) {
	r.SizeBytes, r.BlockSize = volumeSize, oracle.BlockSize
	s.must(s.ask(func(ctx context.Context) (err error) {
		v, err = s.admin().CreateVolume(ctx, r)
		return err
	}))
	return v
}

func (s *site) mapAt(number uint16, disk string) {
	s.must(s.ask(func(ctx context.Context) error {
		_, err := s.admin().CreateTarget(ctx, api.CreateTarget{Name: targetName})
		if err == nil {
			_, err = s.admin().MapLUN(ctx, targetName, api.MapLUN{Volume: disk, LUN: new(int(number))})
		}
		return err
	}))
}

func (s *site) unmapAt(number uint16) {
	s.must(s.ask(func(ctx context.Context) error { return s.admin().UnmapLUN(ctx, targetName, number) }))
}

func (s *site) mapLUN() {
	s.mapAt(0, volumeName)
	s.holds = true
}

func (s *site) unmap() {
	s.unmapAt(0)
	s.holds = false
}

// extend returns c followed by n random writes.
func (q *sequence) extend(c content, n int) content {
	c = slices.Clone(c)
	for range n {
		c = append(c, extent{q.rng.Uint64N(blocks - 2), 1 + q.rng.Uint64N(3)})
	}
	return c
}

// writeUpTo makes the writes that lead from *c to next, and advances *c with each acknowledgement.
func (s *site) writeUpTo(ctx context.Context, lun *lun, c *content, next content) error {
	for len(*c) < len(next) {
		after := next[:len(*c)+1]
		h, op := s.history(after)
		data := make([]byte, op.Count*oracle.BlockSize)
		for i := range op.Count {
			h.Fill(op, i, data[i*oracle.BlockSize:][:oracle.BlockSize])
		}
		if err := s.writeBlocks(ctx, lun, op.First, data); err != nil {
			return err
		}
		*c = after
	}
	return nil
}

func (s *site) writeBlocks(ctx context.Context, lun *lun, first uint64, data []byte) error {
	err := lun.Write(ctx, first, data, false)
	if err != nil && !s.accident.IsZero() { // one write fails to report a loss
		err = lun.Write(ctx, first, data, false)
	}
	return err
}

func (s *site) write(n int) {
	s.note("write", len(s.content), "+", n)
	before, next := len(s.content), s.extend(s.content, n)
	s.written = append(s.written, next)
	err := s.withLUN(volumeName, 0, func(ctx context.Context, lun *lun) error { return s.writeUpTo(ctx, lun, &s.content, next) })
	s.dirty = s.dirty || len(s.content) > before
	if err != nil {
		s.failed(err)
	} else if s.ack == "object" {
		s.uploaded()
	}
}

// uploaded takes the site's word that everything it has acknowledged is in the bucket.
func (s *site) uploaded() {
	switch {
	case s.bucket.owner != s:
		if s.dirty && !s.takenAt.extends(s.content) {
			s.Fatalf("site %s confirms writes that the new owner does not have", s.name)
		}
	case s.dirty && !s.accident.IsZero():
		s.adoptSnapshots()
		s.accident = time.Time{}
		fallthrough
	case s.accident.IsZero():
		s.promise()
	}
	s.dirty = false
}

// promise records that a restore must find the volume as the site has it now.
func (s *site) promise() {
	b := s.bucket
	b.durable, b.policies, b.snapshots = s.content, []string{s.ack}, map[string]presence{}
	if s.lowered {
		b.policies = append(b.policies, "quorum")
	}
	for _, name := range s.snapshots {
		b.snapshots[name] = certain
	}
}

// upload waits until the bucket has every acknowledged write of a volume.
func (s *site) upload(volume string) error {
	return s.ask(func(ctx context.Context) error {
		_, err := s.admin().WaitVolume(ctx, volume, api.WaitVolume{Level: "object", TimeoutSeconds: timeout.Seconds()})
		return err
	})
}

func (s *site) barrier() bool {
	if !s.holds {
		return false
	}
	s.note("barrier")
	if err := s.upload(volumeName); err != nil {
		s.failed(err)
	} else {
		s.uploaded()
	}
	return true
}

// writeUntilCheckpoint uploads enough objects for a checkpoint, and wraps the journal around.
func (s *site) writeUntilCheckpoint() bool {
	if !s.sound() || s.clustered() && s.ack != "object" || len(s.content) > 256 {
		return false
	}
	s.setPolicy(api.ChangeVolume{Ack: new("object")})
	s.note("write until a checkpoint")
	s.write(300)
	return true
}

func (s *site) restoreHere() bool {
	b := pick(s.sequence, s.buckets...)
	if s.holds || b.gone {
		return false
	}
	s.restore(b)
	return true
}

func (s *site) restoreVolume(r api.RestoreVolume) (restored api.Restored, err error) {
	err = s.ask(func(ctx context.Context) (err error) {
		restored, err = s.admin().RestoreVolume(ctx, r)
		return err
	})
	return restored, err
}

func (s *site) deleteVolume(r api.DeleteVolume) error {
	return s.ask(func(ctx context.Context) error { return s.admin().DeleteVolume(ctx, volumeName, r) })
}

// restore takes the volume over from an intact bucket, whoever owns it.
func (s *site) restore(b *bucket) {
	s.note("restore", b.dir)
	s.bucket = b
	s.addKeys(b.keys)
	s.start()
	r, err := s.restoreVolume(api.RestoreVolume{From: b.url(), Volume: cmp.Or(b.volume, volumeName)})
	if s.blockedByJournal(err) {
		r, err = s.restoreVolume(api.RestoreVolume{From: b.url(), Volume: volumeName, AllowLoss: true})
		s.wantEvent("journal_superseded", "saved in")
	}
	s.must(err)
	s.mapLUN()
	var image []byte
	s.eventually(func() (err error) {
		image, err = s.read()
		return err
	})
	s.content, s.ack, s.accident, s.dirty = s.identify(image, b.durable), r.Volume.Policy.Ack, time.Time{}, false
	if !s.content.extends(b.durable) {
		s.Fatalf("the restore lost uploaded data: %v", s.judge(image, b.durable, oracle.KeepAcked))
	}
	if !slices.Contains(b.policies, s.ack) && (r.PolicyWarning == "" || !slices.Contains(b.policies, "quorum")) {
		s.Fatalf("the restore changed the policy from %v to %s: %+v", b.policies, s.ack, r)
	}
	s.lowered = s.lowered || r.PolicyWarning != ""
	if b.owner != nil && b.owner.bucket == b {
		b.owner.takenAt = s.content
	}
	s.adoptSnapshots()
	for _, name := range s.snapshots {
		if b.snapshots[name] == absent {
			s.Fatalf("the restore found snapshot %s, which was deleted or is a former owner's", name)
		}
	}
	b.owner, b.keys, s.unsure = s, s.keys, nil
	s.promise()
}

// blockedByJournal reports whether a restore was refused because of another site's journal.
func (s *site) blockedByJournal(err error) bool {
	return err != nil && !s.accident.IsZero() && strings.Contains(err.Error(), "is in this node's journal")
}

func (s *site) delete() bool {
	how := pick(s.sequence, "delete", "delete --lost", "delete --purge")
	if how == "delete --purge" && s.owns() && s.rng.IntN(2) == 0 { // that often ends the sequence
		return false
	}
	return s.deleteAs(how)
}

func (s *site) deleteAs(how string) bool {
	r := api.DeleteVolume{Lost: how == "delete --lost", Purge: how == "delete --purge"}
	if !s.holds {
		return false
	}
	if !s.owns() {
		how = "former owner: " + how
	}
	s.note(how)
	owned, sound, backlog := s.owns(), s.sound(), s.dirty
	s.unmap()
	switch err := s.deleteVolume(r); {
	case err != nil && sound:
		s.Fatal(err)
	case err != nil:
		s.note("outcome: deletion refused", err)
		s.mapLUN()
	case r.Purge && owned:
		s.bucket.gone = true
		if _, err := s.restoreVolume(api.RestoreVolume{From: s.bucket.url(), Volume: volumeName}); err == nil {
			s.Fatal("a purged volume was restored")
		}
	case r.Purge && !s.bucket.gone:
		s.Fatal("a former owner purged the volume")
	case r.Lost && sound && backlog:
		s.wantEvent("volume_deleted", "discarded")
	case !r.Lost && sound:
		s.uploaded()
	}
	return true
}

// wantEvent requires an event of a type that contains text, on any node.
func (s *site) wantEvent(kind, text string) {
	for _, n := range s.nodes {
		events, err := n.Events(s.Context(), "")
		s.must(err)
		if slices.ContainsFunc(events, func(e api.Event) bool { return e.Type == kind && strings.Contains(e.Text, text) }) {
			return
		}
	}
	s.Fatalf("no event %s says %q", kind, text)
}

// repoint switches to a copy that may be stale or damaged, while the old bucket may be gone. A copy
// that is accepted counts as intact from then on.
func (s *site) repoint() bool {
	if !s.sound() {
		return false
	}
	old, to, key := s.bucket, s.copyBucket(s.bucket), ""
	defect := pick(s.sequence, "no defect", "no defect", "stale", missingObject, missingTail, truncatedObject)
	switch defect {
	case "no defect":
	case "stale":
		s.rotateKey()
		if v := s.deletedSide(old); v != nil {
			s.restoreSide(v)
			s.writeSide(v)
			s.deleteSide(v)
		}
		s.write(2)
		s.barrier()
	default:
		key, _ = s.damage(to, defect)
	}
	oldGone := s.rng.IntN(2) == 0
	s.note("repoint: "+defect, to.dir, key, "old bucket gone:", oldGone)
	if oldGone {
		s.must(os.Rename(old.dir, old.dir+".gone"))
	}
	s.hadOutage = s.hadOutage && !oldGone // a refusal for that reason is final
	err := s.ask(func(ctx context.Context) error {
		_, err := s.admin().RepointBucket(ctx, api.RepointBucket{From: old.url(), To: to.url()})
		return err
	})
	if oldGone {
		s.hadOutage = true
		s.must(os.Rename(old.dir+".gone", old.dir))
	}
	switch {
	case err == nil:
		to.promiseAs(old)
		for i, v := range old.sides {
			if v.at == s {
				v.at, to.sides[i].at = nil, s
			}
		}
		to.owner = s
		s.bucket, s.buckets = to, append(s.buckets, to)
	case key == "" && !oldGone, api.CodeOf(err) != api.CodeConflict, !strings.Contains(err.Error(), "volumes/"):
		s.Fatalf("repoint was refused without need, or without naming a key: %v", err)
	default:
		s.note("outcome: repoint refused", err)
	}
	return true
}
