package campaign

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// side is a volume beside the main one: a clone of it, or an unrelated, unencrypted neighbour. It has
// no backlog between actions. A site deletes it before its files are tampered with, so nothing
// excuses a loss or a refusal.
type side struct {
	name, uuid string
	lun        uint16
	isClone    bool
	bucket     *bucket
	at         *site // that lists it; nil once it is deleted without a purge
	keys       keyRing
	content    content
	chunks     int64 // written by floods
}

// sides returns the side volumes that the site lists.
func (s *site) sides() (listed []*side) {
	for _, b := range s.buckets {
		for _, v := range b.sides {
			if v.at == s {
				listed = append(listed, v)
			}
		}
	}
	return listed
}

func (q *sequence) newLUN() uint16 {
	q.luns++
	return q.luns
}

func (q *sequence) newSide(kind string) *side {
	number := q.newLUN()
	return &side{name: fmt.Sprint(kind, number), lun: number, isClone: kind == "clone"}
}

// register records a side volume that the site has created, and writes to it.
func (s *site) register(v *side, created api.Volume) {
	v.uuid, v.at, v.keys = created.UUID, s, s.keys
	v.bucket = s.buckets[slices.IndexFunc(s.buckets, func(b *bucket) bool { return b.url() == created.Bucket })]
	v.bucket.sides = append(v.bucket.sides, v)
	s.mapAt(v.lun, v.name)
	s.checkSide(v)
	s.writeSide(v)
}

// neighbour returns a neighbour in the main volume's bucket, which it creates if necessary.
func (s *site) neighbour() *side {
	for _, v := range s.sides() {
		if !v.isClone && v.bucket == s.bucket {
			return v
		}
	}
	if s.admin().Bucket != s.bucket.url() { // the last step of a move to another bucket
		s.stop()
		s.start()
		s.check()
	}
	v := s.newSide("neighbour")
	s.note("create a neighbour")
	s.register(v, s.createVolume(api.CreateVolume{Name: v.name}))
	return v
}

func (s *site) clone() bool {
	snapshot, ok := s.someSnapshot()
	if !ok {
		return false
	}
	v := s.newSide("clone")
	v.content = s.snapshotContent[snapshot]
	ack := "local" // the parent's may be memory
	if s.clustered() {
		ack = "quorum"
	}
	var created api.Volume
	s.run("clone", func(ctx context.Context) (err error) {
		created, err = s.admin().CloneVolume(ctx, volumeName, api.CloneVolume{Snapshot: snapshot, Name: v.name, Ack: ack})
		return err
	})
	s.register(v, created)
	return true
}

func (s *site) writeSide(v *side) {
	next := s.extend(v.content, 2)
	s.must(s.withLUN(v.name, v.lun, func(ctx context.Context, lun *lun) error { return s.writeUpTo(ctx, lun, &v.content, next) }))
	s.must(s.upload(v.name))
}

func (s *site) checkSide(v *side) {
	image := make([]byte, chunkSize*(1+min(v.chunks, slots)))
	s.eventually(func() error {
		return s.withLUN(v.name, v.lun, func(ctx context.Context, lun *lun) error { return lun.Read(ctx, 0, image) })
	})
	if err := s.judge(image, v.content, oracle.KeepAcked); err != nil {
		s.Fatalf("%s at site %s has the wrong data: %v", v.name, s.name, err)
	}
	for i := max(0, v.chunks-slots); i < v.chunks; i++ {
		if offset, data := chunk(i); !bytes.Equal(image[offset:][:chunkSize], data) {
			s.Fatalf("%s at site %s has lost chunk %d of %d", v.name, s.name, i, v.chunks)
		}
	}
}

// A flood overwrites a few slots behind the oracle's blocks with incompressible chunks.
const (
	chunkSize       = blocks * oracle.BlockSize
	slots           = 4
	moreThanJournal = int64(journalSize) / chunkSize * 5 / 4
)

func chunk(i int64) (offset int64, data []byte) {
	data = make([]byte, chunkSize)
	_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(data)
	return chunkSize * (1 + i%slots), data
}

// flood writes n chunks. Another goroutine may watch v.chunks grow.
func (s *site) flood(v *side, n int64) error {
	end := v.chunks + n
	return s.withLUN(v.name, v.lun, func(ctx context.Context, lun *lun) error {
		for v.chunks < end {
			offset, data := chunk(v.chunks)
			if err := s.writeBlocks(ctx, lun, uint64(offset/oracle.BlockSize), data); err != nil {
				return fmt.Errorf("%s at site %s does not take chunk %d: %w", v.name, s.name, v.chunks, err)
			}
			atomic.AddInt64(&v.chunks, 1)
		}
		return nil
	})
}

// changeSide does something to a side volume that the site lists.
func (s *site) changeSide() bool {
	if len(s.sides()) == 0 {
		return false
	}
	v := pick(s.sequence, s.sides()...)
	switch s.rng.IntN(4) {
	case 0:
		s.deleteSide(v)
	case 1:
		s.purgeSide(v)
	default:
		if v.isClone && s.rng.IntN(2) == 0 {
			s.run("flatten a clone", func(ctx context.Context) error {
				_, err := s.admin().FlattenVolume(ctx, v.name)
				return err
			})
		} else {
			s.run("collect a side volume", s.collectCommand(v.name))
		}
		s.checkSide(v)
		s.writeSide(v)
	}
	return true
}

func (s *site) deleteSide(v *side) {
	s.unmapAt(v.lun)
	s.run("delete a side volume", func(ctx context.Context) error { return s.admin().DeleteVolume(ctx, v.name, api.DeleteVolume{}) })
	v.at = nil
}

func (s *site) purgeSide(v *side) {
	s.unmapAt(v.lun)
	s.run("purge a side volume", func(ctx context.Context) error {
		return s.admin().DeleteVolume(ctx, v.name, api.DeleteVolume{Purge: true})
	})
	v.forget()
}

func (v *side) forget() {
	v.bucket.sides = slices.DeleteFunc(v.bucket.sides, func(other *side) bool { return other == v })
}

// deletedSide returns a side volume that only its bucket has, and of which the site lists no copy.
func (s *site) deletedSide(b *bucket) *side {
	deleted := slices.DeleteFunc(slices.Clone(b.sides), func(v *side) bool {
		return v.at != nil || slices.ContainsFunc(s.sides(), func(listed *side) bool { return listed.uuid == v.uuid })
	})
	if len(deleted) == 0 || !s.accident.IsZero() {
		return nil
	}
	return pick(s.sequence, deleted...)
}

func (s *site) restoreSomeSide() bool {
	v := s.deletedSide(pick(s.sequence, s.buckets...))
	if v == nil {
		return false
	}
	s.restoreSide(v)
	s.writeSide(v)
	return true
}

func (s *site) restoreSide(v *side) {
	s.addKeys(v.keys)
	s.start()
	s.run("restore a side volume", func(ctx context.Context) error {
		_, err := s.admin().RestoreVolume(ctx, api.RestoreVolume{From: v.bucket.url(), Volume: v.uuid})
		return err
	})
	v.at, v.keys = s, s.keys
	s.mapAt(v.lun, v.name)
	s.checkSide(v)
}
