package cache

import (
	"fmt"
	"time"
)

// Two limits bound the spill files. A ceiling slows the writers of a volume that this node owns, and so
// bounds the volume's replicas too. A quota makes a replica refuse records, which costs the volume a
// copy. A replica therefore has one only where the owner's ceiling cannot protect this node.

// overdueAfter is how long a lagging replica may make no progress before it counts as stuck.
const overdueAfter = time.Minute

// lag is what the spiller has seen of a lagging volume's object watermark.
type lag struct {
	follow milestone // what the owner has uploaded
	upload milestone // any progress
}

// milestone is an LSN that a watermark has been short of since some time.
type milestone struct {
	lsn   LSN
	since time.Time
}

// overdue reports whether the watermark is overdueAfter late. Once it has arrived, next is awaited.
func (m *milestone) overdue(watermark, next LSN) bool {
	if watermark >= m.lsn {
		*m = milestone{next, time.Now()}
	}
	return time.Since(m.since) >= overdueAfter
}

// observe reports whether v fails to follow its owner's uploads, and whether nothing is uploaded.
func (l *lag) observe(v *Volume) (behind, stuck bool) {
	v.follower.mu.Lock()
	stored := v.follower.stored
	v.follower.mu.Unlock()
	at := v.object.get().LSN
	return l.follow.overdue(at, stored), l.upload.overdue(at, at+1)
}

// backlog describes the lagging volumes of a node.
type backlog struct {
	volumes []*Volume
	dirty   int64 // of all of them
	disk    int64 // half of the space for spill files, because a file is rewritten only when half empty
	room    int64 // the dirty data that they may have
}

func (s *spiller) backlog() (b backlog) {
	j := s.e.journal
	spilled := j.SpillBytes()
	if spilled == 0 {
		return b
	}
	replicated := false
	for _, v := range s.e.all() {
		if j.Spilled(v.id) || v.cutOff() {
			used, _, _ := v.budget.usage()
			b.volumes, b.dirty = append(b.volumes, v), b.dirty+used
			replicated = replicated || v.replicated
		}
	}
	b.disk = s.e.opt.JournalBytes
	if spare, err := j.SpillRoom(); err == nil {
		b.disk = spilled/2 + spare/2
	}
	b.room = min(s.e.opt.JournalBytes, b.disk)
	if replicated { // so that owners stop before a replica with an equal disk refuses
		b.room -= b.room / 8
	}
	return b
}

// shareOf returns one volume's equal part of some bytes.
func (b *backlog) shareOf(bytes int64) int64 { return max(1, bytes/int64(len(b.volumes))) }

// limit sets the ceilings and quotas. Once the lagging volumes have used their room, each may only
// have an equal share, until half of the room is free again.
func (s *spiller) limit() {
	s.announceEnds()
	s.checkExhausted()
	b, before := s.backlog(), s.lagging
	s.limited = b.dirty >= b.room || s.limited && b.dirty > b.room/2
	s.limited = s.limited && len(b.volumes) > 0
	s.lagging = make(map[*Volume]lag, len(b.volumes))
	for _, v := range b.volumes {
		l := before[v]
		behind, stuck := l.observe(v)
		s.lagging[v] = l
		delete(before, v)
		if !s.limited {
			v.budget.setCeiling(0, 0)
			continue
		}
		share, quota, failing := b.shareOf(b.room), int64(0), behind || v.cutOff()
		if behind || v.blocked() != "" {
			quota = share
		} else if stuck && b.dirty >= b.disk { // the owner may have a larger disk
			quota = b.shareOf(b.disk)
		}
		v.budget.setCeiling(share, quota)
		if failing || stuck {
			s.announceFull(v, b.dirty, share)
		}
	}
	for v := range before {
		v.budget.setCeiling(0, 0)
	}
}

// checkExhausted notes whether the records of other nodes are about to fill the journal for good.
func (s *spiller) checkExhausted() {
	used, capacity := s.e.journal.Usage()
	threshold := capacity / 10 * 9
	if s.exhausted.Load() {
		threshold = capacity / 4 * 3 // so that the node's own volumes get room too
	}
	if used <= threshold {
		s.exhausted.Store(false)
		return
	}
	spare, err := s.e.journal.SpillRoom()
	s.exhausted.Store(err == nil && spare < s.e.opt.SegmentBytes)
}

func (s *spiller) announceEnds() {
	for id := range s.announced {
		if !s.e.journal.Spilled(id) {
			delete(s.announced, id)
			s.event("info", "journal_spill_ended", id, "the spill files no longer hold records of the volume")
		}
	}
}

func (s *spiller) announceFull(v *Volume, dirty, share int64) {
	if told, known := s.announced[v.id]; !known || told || !v.budget.atCeiling() {
		return
	}
	s.announced[v.id] = true
	s.event("error", "journal_spill_full", v.id, fmt.Sprintf(
		"volumes that cannot upload have %d MiB of dirty data, so each is limited to %d MiB and its writes block: %s",
		dirty>>20, share>>20, holder{id: v.id, v: v}.cause()))
}

// The reasons for which a replica refuses another node's record.
var (
	errSpillFull = fmt.Errorf("the replica has too much data that is not in the bucket yet: %w", ErrBusy)
	errNoSpill   = fmt.Errorf("the journal is nearly full, and its disk has no room for spill files: %w", ErrBusy)
)

// admit prepares room for a record that replica v has received, and returns why v should refuse it.
func (s *spiller) admit(v *Volume, payload int64) error {
	if v.budget.overQuota() {
		return errSpillFull
	}
	s.makeRoomFor(v, payload)
	if s.exhausted.Load() && v.heavy() {
		return errNoSpill
	}
	return nil
}
