package cache

import (
	"math"
	"testing"

	"github.com/isergate/isergate/cache/journal"
)

func TestRecordCarriesCommitPoint(t *testing.T) {
	for _, c := range []struct{ lsn, point, want LSN }{
		{lsn: 7, point: 0, want: 0},
		{lsn: 7, point: 1, want: 1},
		{lsn: 7, point: 7, want: 7},
		{lsn: 7, point: 9, want: 7}, // a replica that catches up
		{lsn: math.MaxUint32, point: 1, want: 1},
		{lsn: math.MaxUint32 + 1, point: 1, want: 0},
	} {
		rec := journal.Record{LSN: uint64(c.lsn), CommitLag: commitLag(c.lsn, c.point)}
		if got := commitPointOf(&rec); got != c.want {
			t.Errorf("%+v: the record carries %d", c, got)
		}
	}
	if got := commitPointOf(&journal.Record{LSN: 7, CommitLag: 9}); got != 0 {
		t.Errorf("an impossible lag gives the commit point %d", got)
	}
}

// Records that replace a discarded end of the log are not committed because their predecessors were.
func TestStandingLimitsCommitPoint(t *testing.T) {
	was := Standing{Incarnation: [16]byte{1}}
	for want, next := range map[LSN]Standing{
		8: {Incarnation: was.Incarnation, End: 9},
		5: {Incarnation: was.Incarnation, End: 5},
		0: {Incarnation: [16]byte{2}, End: 9},
	} {
		r := replayed{standing: &was, last: 9, commit: 8}
		r.stands(&next, 1)
		if got := r.held(0, was.Incarnation).CommitPoint; got != want {
			t.Errorf("after %+v, the commit point is %d, want %d", next, got, want)
		}
	}
}
