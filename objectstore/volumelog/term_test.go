package volumelog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// stalled is a former owner's view of a bucket. It calls meanwhile before its nth request.
type stalled struct {
	objectstore.Bucket
	n         int
	meanwhile func()
}

func (s *stalled) step() objectstore.Bucket {
	if s.n--; s.n == 0 {
		s.meanwhile()
	}
	return s.Bucket
}

func (s *stalled) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return s.step().PutIfAbsent(ctx, key, body)
}

func (s *stalled) Delete(ctx context.Context, keys ...string) error {
	return s.step().Delete(ctx, keys...)
}

func (s *stalled) Head(ctx context.Context, key string) (objectstore.Info, error) {
	return s.step().Head(ctx, key)
}

func (s *stalled) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	return s.step().List(ctx, prefix, after, limit)
}

var (
	formerMaster = MasterKey{9}
	damagedAt    = Position{Epoch: 1, Seq: 1}
)

// takeOver does what a new owner does in the bucket. It knows only the first master key.
func takeOver(t *testing.T, b *memBucket, id uuid.UUID, how string) (*Writer, KnownDamage, error) {
	var w *Writer
	var err error
	if replay := (Replay{Keys: testKeys(id, true)}); how == "restore" {
		w, _, err = Restore(ctx, b, id, NewIdentity(uuid.New()), replay)
	} else {
		w, _, err = Attach(ctx, b, id, want(3, 1, 100), replay)
	}
	if err != nil {
		return nil, KnownDamage{}, err
	}
	damage, err := ReadDamage(ctx, b, id)
	noError(t, err)
	noError(t, w.PutDamage(ctx, damage))
	noError(t, w.PutSettings(ctx, Settings{Name: "new"}))
	if how == "restore" {
		noError(t, w.Term().PutDisk(ctx, b, id, Disk{}))
	}
	return w, damage, nil
}

// A former owner stalls before each request of each change outside the log, while another takes over.
func TestFormerOwnerChangesNothing(t *testing.T) {
	rotate := func(o *owner, term Term) error {
		o.keys.ring.Set(formerMaster, testMaster)
		return o.keys.Rotate(ctx, o.b, term)
	}
	for name, c := range map[string]struct {
		change      func(o *owner, b *memBucket) error
		restoreOnly bool // the nodes of a cluster store the same record
	}{
		"rotation":                 {change: func(o *owner, _ *memBucket) error { return rotate(o, o.Term()) }},
		"rotation before attach":   {change: func(o *owner, _ *memBucket) error { return rotate(o, Term{Epoch: 2, Generation: 1}) }},
		"rotation after a restart": {restoreOnly: true, change: func(o *owner, _ *memBucket) error { return rotate(o, Term{Epoch: 7, Generation: 1}) }},
		"key repair": {change: func(o *owner, b *memBucket) error {
			// The record looks corrupt to this owner only.
			good := b.body(keyRecordKey(o.id, 1))
			b.set(keyRecordKey(o.id, 1), []byte("corrupt"))
			s := o.b.(*stalled)
			takeOver := s.meanwhile
			s.meanwhile = func() { b.set(keyRecordKey(o.id, 1), good); takeOver() }
			o.keys.ring.Set(formerMaster)
			_, err := o.keys.Repair(ctx, o.b, o.Term())
			return err
		}},
		"key in a copy": {change: func(o *owner, _ *memBucket) error {
			o.keys.ring.Set(formerMaster)
			return o.keys.SyncCopy(ctx, o.b, o.Term())
		}},
		"key of a new epoch": {change: func(o *owner, _ *memBucket) error {
			o.keys.ring.Set(formerMaster, testMaster)
			return o.keys.claim(ctx, o.b, o.Term())
		}},
		"settings": {change: func(o *owner, _ *memBucket) error { return o.PutSettings(ctx, Settings{Name: "former"}) }},
		"identity": {restoreOnly: true, change: func(o *owner, _ *memBucket) error {
			return o.Term().PutDisk(ctx, o.b, o.id, Disk{Identity: uuid.New()})
		}},
		"import mark": {restoreOnly: true, change: func(o *owner, _ *memBucket) error {
			return Term{Generation: 1}.PutDisk(ctx, o.b, o.id, Disk{Incomplete: true})
		}},
		"accepted loss": {change: func(o *owner, _ *memBucket) error {
			return o.PutDamage(ctx, KnownDamage{Objects: map[Position]bool{damagedAt: true}})
		}},
		"cleared damage": {change: func(o *owner, _ *memBucket) error { return o.PutDamage(ctx, KnownDamage{}) }},
		"checkpoint": {change: func(o *owner, _ *memBucket) error {
			p, lsn, at := o.Stored()
			if _, err := o.WriteCheckpoint(ctx, Checkpoint{p, lsn, at}, o.img.sorted()); err != nil {
				return err
			}
			_, err := o.CollectCheckpoints(ctx)
			return err
		}},
		"purge": {restoreOnly: true, change: func(o *owner, _ *memBucket) error {
			_, err := PurgeOwned(ctx, o.b, o.id, Owner{Nodes: []uuid.UUID{o.writer.Node}, Epoch: 1, Generation: 1})
			return err
		}},
	} {
		for _, how := range []string{"restore", "failover"} {
			if how == "failover" && c.restoreOnly {
				continue
			}
			t.Run(name+"/"+how, func(t *testing.T) {
				n := 1
				for stallFormerOwner(t, n, how, c.change) {
					n++
				}
				if n == 1 {
					t.Fatal("the change was never overtaken")
				}
			})
		}
	}
}

// stallFormerOwner reports whether the takeover came before the change took effect.
func stallFormerOwner(t *testing.T, n int, how string, change func(*owner, *memBucket) error) bool {
	b, o := encryptedVolume(t)
	o.checkpoint()
	o.puts(1)
	noError(t, o.PutDamage(ctx, KnownDamage{Objects: map[Position]bool{damagedAt: false}, Log: "gap"}))
	var next *Writer
	var inherited KnownDamage
	o.b = &stalled{Bucket: b, n: n, meanwhile: func() {
		var err error
		// A rotation or a purge that came first refuses the takeover.
		if next, inherited, err = takeOver(t, b, o.id, how); !errors.Is(err, ErrKeyMissing) && !errors.Is(err, ErrPurged) {
			noError(t, err)
		}
	}}
	err := change(o, b)
	if next == nil {
		return false
	}
	if err != nil && !errors.Is(err, ErrFenced) && !errors.Is(err, ErrNotOwner) {
		t.Fatalf("request %d: %v", n, err)
	}
	check := func(what string, ok bool, got ...any) {
		if !ok {
			t.Errorf("request %d: %s: %s", n, what, fmt.Sprint(got...))
		}
	}
	settings, err := ReadSettings(ctx, b, o.id)
	check("settings", err == nil && settings.Name == "new", settings, err)
	disk, err := ReadDisk(ctx, b, o.id)
	check("disk", err == nil && disk == Disk{}, disk, err)
	damage, err := ReadDamage(ctx, b, o.id)
	check("damage", err == nil && maps.Equal(damage.Objects, inherited.Objects) && damage.Log == inherited.Log, damage, err)
	_, state, err := Restore(ctx, b, o.id, NewIdentity(uuid.New()), Replay{Keys: testKeys(o.id, true)})
	check("restore", err == nil && state.LSN == 4, state.LSN, err)
	return true
}

// An incomplete copy has the records of epochs whose log it lacks. A new owner still overrides them.
func TestRecordsOfLostEpochsAreOverridden(t *testing.T) {
	b, o := encryptedVolume(t)
	w, _, err := Attach(ctx, b, o.id, want(9, 1, 100), Replay{Keys: o.keys})
	noError(t, err)
	noError(t, w.Term().PutDisk(ctx, b, o.id, Disk{Identity: uuid.New()}))
	for epoch := range uint64(8) {
		b.set(LogKey(o.id, Position{Epoch: epoch + 2}), nil)
	}
	w, _, err = takeOver(t, b, o.id, "restore")
	noError(t, err)
	if disk, err := ReadDisk(ctx, b, o.id); err != nil || disk != (Disk{}) {
		t.Errorf("disk record %v: %v", disk, err)
	}
	w.keys.ring.Set(MasterKey{2}, testMaster)
	noError(t, w.keys.Rotate(ctx, b, w.Term()))
	noError(t, NewKeys(o.id, NewKeyRing(MasterKey{2}), true).Load(ctx, b))
}
