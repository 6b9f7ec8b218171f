package volumelog

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"math"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
)

// A restore has given up two writes that a copy holds. Whichever objects the restored bucket loses, it
// neither extends that copy nor takes those writes from it.
func TestMissingEvidenceIsNoConsent(t *testing.T) {
	first, id := newMemBucket(), uuid.New()
	a, _ := attach(t, first, id, want(1, 1, 0), "a")
	a.puts(1)
	second := cloneBucket(first)
	a.puts(2)
	b, _ := restore(t, second, id, "b")
	b.puts(3)
	c, _ := attach(t, second, id, want(3, b.Generation(), 4), "c")
	c.SetEncoding(Encoding{Format: Format3})
	c.checkpoint()

	keys := second.keys("/log/")
	for lost := range 1 << len(keys) {
		source, copied := cloneBucket(second), cloneBucket(first)
		for i, key := range keys {
			if lost>>i&1 != 0 {
				wantErr(t, source.Delete(ctx, key), nil)
			}
		}
		_, err := (&Copier{From: source, To: copied}).Run(ctx)
		_, _ = CatchUp(ctx, source, copied, id, Position{})
		if !errors.Is(err, ErrBadCopy) || !maps.EqualFunc(first.objs, copied.objs, bytes.Equal) {
			t.Fatalf("with %v left, the copy was not refused: %v", source.keys("/log/"), err)
		}
		if repaired, _ := (&Pair{From: source, To: copied}).RepairSource(ctx, id, LogKey(id, Position{Epoch: 1, Seq: 3})); repaired {
			t.Fatalf("with %v left, a discarded write was put back", source.keys("/log/"))
		}
	}
}

func TestReadFork(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(2)
	check := func(want Fork) {
		t.Helper()
		if got, err := ReadFork(ctx, b, id, 1, 1); got != want || err != nil {
			t.Errorf("%+v, %v, want %+v", got, err, want)
		}
	}
	check(Fork{a.Identity(), false, math.MaxUint64})
	r, _ := restore(t, b, id, "r")
	r.puts(2)
	for _, lost := range []Position{{Epoch: 2, Seq: 0}, {Epoch: 2, Seq: 1}, {Epoch: 1, Seq: 3}} { // each names the LSN that the restore kept
		check(Fork{a.Identity(), true, 2})
		wantErr(t, b.Delete(ctx, LogKey(id, lost)), nil)
	}
	check(Fork{a.Identity(), true, 0})
}

// failOver opens the next epoch from the position of o, as a replica does.
func failOver(t *testing.T, b *memBucket, o *owner, record bool) *owner {
	t.Helper()
	from, lsn, _ := o.Stored()
	w := want(o.Epoch()+1, o.Generation(), lsn)
	w.From, w.FromLSN, w.Lineage = from, lsn, record
	if record {
		w.TailLimit = 100
	} else {
		_, err := TailLength(ctx, b, o.id, 100)
		wantErr(t, err, nil)
	}
	next, _, err := Attach(ctx, b, o.id, w, o.img.replay())
	wantErr(t, err, nil)
	return &owner{next, o.img, o.tag}
}

func TestRecordedLineageOutlivesOpenObjects(t *testing.T) {
	const terms = lineage.MaxTerms + 10
	b, id := newMemBucket(), uuid.New()
	o, _ := attach(t, b, id, want(1, 1, 0), "a")
	var points []lineage.Point
	for o.Epoch() < terms {
		o.puts(int(o.Epoch() % 3))
		points = append(points, o.Uploaded().Receipt(id).Point())
		o = failOver(t, b, o, true)
	}
	o.puts(1)
	o.checkpoint()
	if n := len(b.body(LogKey(id, Position{Epoch: terms}))); n != HeaderBlock {
		t.Errorf("an open object of %d bytes", n)
	}
	oldest, last := Position{Epoch: terms - lineage.MaxTerms + 1}, Position{Epoch: terms, Seq: 1}
	for _, key := range b.keys("/log/") {
		if at := ParseKey(key).Log; at != oldest && at != last {
			wantErr(t, b.Delete(ctx, key), nil)
		}
	}
	for _, p := range points {
		l, err := ReadLineage(ctx, b, id, p.Epoch)
		wantErr(t, cmp.Or(err, l.Require(p)), nil)
		if p.Writer++; l.Locate(p) != lineage.Forked {
			t.Errorf("another writer of epoch %d is %v", p.Epoch, l.Locate(p))
		}
	}
}

func TestRecordingAddsNoRequestToAFailover(t *testing.T) {
	cost := func(record bool, use func(*owner)) int {
		b := newMemBucket()
		o, _ := attach(t, b, uuid.New(), want(1, 1, 0), "a")
		o = failOver(t, b, o, record)
		use(o)
		b.failNth(0, nil)
		if o = failOver(t, b, o, record); record && len(o.terms) != 3 {
			t.Errorf("terms %+v", o.terms)
		}
		return b.total
	}
	for name, use := range map[string]func(*owner){
		"idle":         func(*owner) {},
		"written":      func(o *owner) { o.puts(2) },
		"checkpointed": func(o *owner) { o.puts(2); o.checkpoint(); o.puts(1) },
	} {
		with, without := cost(true, use), cost(false, use)
		if t.Logf("%s: %d requests with the record, %d without", name, with, without); with > without {
			t.Fail()
		}
	}
}

func TestRestoreRefusesHistoriesThatJoinByChance(t *testing.T) {
	first, id := newMemBucket(), uuid.New()
	attach(t, first, id, want(1, 1, 0), "a")
	second := cloneBucket(first)
	a, _ := attach(t, first, id, want(2, 1, 0), "a")
	a.puts(2)
	b, _ := restore(t, second, id, "b")
	b.puts(2)
	failOver(t, second, b, true).puts(1)
	for _, key := range second.keys(epochDir(3)) {
		first.set(key, second.body(key))
	}
	_, _, err := Restore(ctx, first, id, NewIdentity(uuid.New()), Replay{})
	wantErr(t, err, ErrGap)
}
