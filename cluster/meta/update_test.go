package meta

import "testing"

// A new owner uploads to the old bucket, so a change of bucket prepared before it must not commit.
func TestBucketChangeIsBoundToTheEpoch(t *testing.T) {
	r := newRig(t, 2)
	r.volume(0, 1)
	r.want(r.sync(0, 0, 1), nil)
	repoint := func(s *State) {
		v := *s.Volumes[0]
		v.Bucket = "s3://new"
		Put(&s.Volumes, &v)
	}
	next := r.m.State().Draft()
	repoint(next)
	late, err := r.m.State().Diff(next)
	r.want(err, nil)
	r.expire(0)
	r.want(r.take(1, 1), nil)
	r.want(r.do(0, Command{Update: late}), ErrConflict)
	r.update(repoint)
}
