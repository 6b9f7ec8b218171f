package campaign

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// actions report whether they applied to the site. Those listed twice are twice as likely.
var actions = []func(*site) bool{
	(*site).barrier, (*site).barrier, (*site).changePolicy, (*site).writeUntilCheckpoint,
	(*site).restoreHere, (*site).delete, (*site).repoint, (*site).repoint,
	(*site).restart, (*site).emptyDirectory, (*site).rollBack, (*site).rollBack, (*site).swapDirectory,
	(*site).restoreIncompleteCopy, (*site).startOnIncompleteCopy, (*site).collect, (*site).collect,
}

func (s *site) create() {
	s.start()
	v, err := s.admin().CreateVolume(s.Context(), api.CreateVolume{Name: volumeName, SizeBytes: 1 << 20, BlockSize: oracle.BlockSize, Target: targetName})
	s.must(err)
	s.holds, s.ack, s.bucket.owner, s.bucket.policies = true, v.Policy.Ack, s, []string{v.Policy.Ack}
	s.check()
	for range 3 {
		s.write(2)
		s.barrier()
	}
}

func (s *site) mapLUN() {
	if _, err := s.admin().CreateTarget(s.Context(), api.CreateTarget{Name: targetName}); api.CodeOf(err) != api.CodeConflict {
		s.must(err)
	}
	_, err := s.admin().MapLUN(s.Context(), targetName, api.MapLUN{Volume: volumeName})
	s.must(err)
	s.holds = true
}

func (s *site) unmap() {
	s.must(s.admin().UnmapLUN(s.Context(), targetName, 0))
	s.holds = false
}

func (s *site) write(n int) {
	s.note("write", len(s.content), "+", n)
	next := slices.Clone(s.content)
	for range n {
		next = append(next, extent{s.rng.Uint64N(blocks - 2), 1 + s.rng.Uint64N(3)})
	}
	s.written = append(s.written, next)
	err := s.withLUN(func(ctx context.Context, lun *initiator.LUN) error {
		for len(s.content) < len(next) {
			after := next[:len(s.content)+1]
			h, op := s.history(after)
			data := make([]byte, op.Count*oracle.BlockSize)
			for i := range op.Count {
				h.Fill(op, i, data[i*oracle.BlockSize:][:oracle.BlockSize])
			}
			err := lun.Write(ctx, op.First, data, false)
			if err != nil && (!s.accident.IsZero() || s.clustered()) { // one write fails to report a loss or failover
				err = lun.Write(ctx, op.First, data, false)
			}
			if err != nil {
				return err
			}
			s.content, s.dirty = after, true
		}
		return nil
	})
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
	case s.dirty:
		s.accident = time.Time{}
		fallthrough
	case s.accident.IsZero():
		s.bucket.durable, s.bucket.policies = s.content, []string{s.ack}
	}
	s.dirty = false
}

func (s *site) barrier() bool {
	if !s.holds {
		return false
	}
	s.note("barrier")
	if _, err := s.admin().WaitVolume(s.Context(), volumeName, api.WaitVolume{Level: "object"}); err != nil {
		s.failed(err)
	} else {
		s.uploaded()
	}
	return true
}

func (s *site) changePolicy() bool {
	if !s.sound() {
		return false
	}
	if s.ack = pick(s.sequence, "memory", "local", "object", "object"); s.clustered() && s.ack != "object" {
		s.ack = "quorum" // so that no accident on one node excuses a loss
	}
	s.note("change policy", s.ack)
	s.bucket.policies = append(s.bucket.policies, s.ack)
	_, err := s.admin().ChangeVolume(s.Context(), volumeName, api.ChangeVolume{Ack: &s.ack})
	s.must(err)
	return true
}

// writeUntilCheckpoint uploads enough objects for a checkpoint, and wraps the journal around.
func (s *site) writeUntilCheckpoint() bool {
	if !s.sound() || s.ack != "object" || len(s.content) > 256 {
		return false
	}
	s.note("write until a checkpoint")
	s.write(300)
	return true
}

// collect runs a full cycle without a grace period, which uploads the backlog first.
func (s *site) collect() bool {
	if !s.sound() {
		return false
	}
	v, err := s.admin().Volume(s.Context(), volumeName)
	if s.must(err); v.BucketDownSince != nil {
		return false // the gateway has not noticed the end of an outage yet
	}
	s.note("collect")
	_, err = s.admin().CollectVolume(s.Context(), volumeName, api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})
	s.must(err)
	return s.barrier()
}

func (s *site) restoreHere() bool {
	b := pick(s.sequence, s.buckets...)
	if s.holds || b.gone {
		return false
	}
	s.restore(b)
	return true
}

// restore takes the volume over from an intact bucket, whoever owns it.
func (s *site) restore(b *bucket) {
	s.note("restore", b.dir)
	s.bucket = b
	s.start()
	r, err := s.admin().RestoreVolume(s.Context(), api.RestoreVolume{From: b.url(), Volume: cmp.Or(b.volume, volumeName)})
	if s.blockedByJournal(err) {
		r, err = s.admin().RestoreVolume(s.Context(), api.RestoreVolume{From: b.url(), Volume: volumeName, AllowLoss: true})
		s.wantEvent("journal_superseded", "saved in")
	}
	s.must(err)
	s.mapLUN()
	var image []byte
	s.eventually(func() (err error) {
		image, err = s.read()
		return err
	})
	s.content, s.ack, s.accident, s.dirty = s.identify(image), r.Volume.Policy.Ack, time.Time{}, false
	if !s.content.extends(b.durable) {
		s.Fatalf("the restore lost uploaded data: %v", s.judge(image, b.durable, oracle.KeepAcked))
	}
	if !slices.Contains(b.policies, s.ack) && (r.PolicyWarning == "" || !slices.Contains(b.policies, "quorum")) {
		s.Fatalf("the restore changed the policy from %v to %s: %+v", b.policies, s.ack, r)
	}
	if b.owner != nil && b.owner.bucket == b {
		b.owner.takenAt = s.content
	}
	b.owner, b.durable, b.policies = s, s.content, []string{s.ack}
}

// blockedByJournal reports whether a restore was refused because of another site's journal.
func (s *site) blockedByJournal(err error) bool {
	return err != nil && !s.accident.IsZero() && strings.Contains(err.Error(), "is in this node's journal")
}

func (s *site) delete() bool {
	how := pick(s.sequence, "delete", "delete --lost", "delete --purge")
	r := api.DeleteVolume{Lost: how == "delete --lost", Purge: how == "delete --purge"}
	if !s.holds || r.Purge && s.owns() && s.rng.IntN(2) == 0 { // the owner's purge often ends the sequence
		return false
	}
	s.note(how)
	owned, sound, backlog := s.owns(), s.sound(), s.dirty
	s.unmap()
	switch err := s.admin().DeleteVolume(s.Context(), volumeName, r); {
	case err != nil && sound:
		s.Fatal(err)
	case err != nil:
		s.note("outcome: deletion refused", err)
		s.mapLUN()
	case r.Purge && owned:
		s.bucket.gone = true
		if _, err := s.admin().RestoreVolume(s.Context(), api.RestoreVolume{From: s.bucket.url(), Volume: volumeName}); err == nil {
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
	_, err := s.admin().RepointBucket(s.Context(), api.RepointBucket{From: old.url(), To: to.url()})
	if oldGone {
		s.must(os.Rename(old.dir+".gone", old.dir))
	}
	switch {
	case err == nil:
		to.owner, to.durable, to.policies = s, old.durable, slices.Clone(old.policies)
		s.bucket, s.buckets = to, append(s.buckets, to)
	case key == "" && !oldGone, api.CodeOf(err) != api.CodeConflict, !strings.Contains(err.Error(), "volumes/"):
		s.Fatalf("repoint was refused without need, or without naming a key: %v", err)
	default:
		s.note("outcome: repoint refused", err)
	}
	return true
}
