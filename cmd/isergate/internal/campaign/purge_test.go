package campaign

import (
	"context"
	"os"
	"slices"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// inspect returns what "bucket inspect" says about a volume, or nil if it is not listed.
func (q *sequence) inspect(b *bucket, id string) *api.BucketVolume {
	all, err := gateway.InspectBucket(q.Context(), b.url(), false, new(gateway.ReadSoFar))
	q.must(err)
	if i := slices.IndexFunc(all, func(v api.BucketVolume) bool { return v.UUID == id }); i >= 0 {
		return &all[i]
	}
	return nil
}

func (b *bucket) purge(ctx context.Context, id string, force bool) error {
	_, err := gateway.BucketPurge{URL: b.url(), UUID: id, Force: force}.Run(ctx)
	return err
}

// purgeInBucket runs "bucket purge" on a deleted side volume, or on one whose gateway was lost while
// it purged it. The command must refuse the main volume, which is in use.
func (s *site) purgeInBucket() bool {
	if !s.sound() {
		return false
	}
	b := s.bucket
	if err := b.purge(s.Context(), b.id, false); api.CodeOf(err) != api.CodeConflict {
		s.Fatalf("bucket purge does not refuse a volume in use: %v", err)
	}
	pick(s.sequence, (*site).clone, func(s *site) bool { return s.neighbour() != nil })(s)
	v := pick(s.sequence, s.sides()...)
	s.deleteSide(v)
	if found := s.inspect(v.bucket, v.uuid); found == nil || !found.Deleted {
		s.Fatalf("bucket inspect does not list %s as deleted: %+v", v.name, found)
	}
	force := false
	if s.rng.IntN(2) == 0 {
		lost := s.newSite("lost", 1, v.bucket)
		lost.restoreSide(v)
		lost.unmapAt(v.lun)
		_ = lost.killDuring("a purge", func() error { return lost.admin().DeleteVolume(s.Context(), v.name, api.DeleteVolume{Purge: true}) })
		found := s.inspect(v.bucket, v.uuid)
		if force = found != nil && !found.Purging; found != nil && found.Purging {
			s.note("outcome: bucket inspect lists an unfinished purge")
		}
	}
	s.note("bucket purge", v.name, "force:", force)
	s.must(v.bucket.purge(s.Context(), v.uuid, force))
	if found := s.inspect(v.bucket, v.uuid); found != nil {
		s.Fatalf("bucket inspect still lists a purged volume: %+v", found)
	}
	for _, file := range (&bucket{dir: v.bucket.dir, id: v.uuid}).files("log/*/*") {
		if info, err := os.Stat(file); err != nil || info.Size() > volumelog.HeaderBlock+64 { // only fences stay: a header and a footer
			s.Fatalf("the purge left data in %s: %v", keyOf(file), err)
		}
	}
	v.forget()
	return true
}
