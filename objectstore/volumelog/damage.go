package volumelog

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// An owner passes the damage that it knows of to its successors in a record:
//
//	volumes/<uuid>/unreadable/list/<epoch>/<revision>
//
// The last one counts. The markers beside it (unreadable.go) are for older releases. Their keys have
// no epoch, so once a record exists a marker can only make an owner check an object again.

const (
	magicDamage     = "ISERGDMG"
	maxDamageRecord = 64 << 20 // about a million objects
)

func damagePrefix(id uuid.UUID) string { return unreadablePrefix(id) + "list/" }

// KnownDamage is what the owners of a volume have found wrong in its bucket.
type KnownDamage struct {
	// Objects are missing or corrupt. The value says whether an operator has accepted the loss.
	Objects map[Position]bool
	// Log describes damage that cuts a restore short until a checkpoint follows it.
	Log string
	// Survey says that an object was lost, and the others have not been checked yet.
	Survey bool
	// Past does not affect the volume's present state.
	Past PastDamage
}

func (d KnownDamage) empty() bool {
	return len(d.Objects) == 0 && d.Log == "" && !d.Survey && d.Past.Empty()
}

// PastDamage is what is wrong with a volume's snapshots and its history.
type PastDamage struct {
	Snapshots map[uuid.UUID]string `json:"snapshots,omitempty"` // the first fault of each
	Gaps      map[uuid.UUID]LogGap `json:"gaps,omitempty"`      // by the anchor that they follow
}

// LogGap is the first object after an anchor that cannot be read.
type LogGap struct {
	Lost Position  `json:"lost"`
	From time.Time `json:"from"` // of the last state before it
}

// Empty reports whether there is no damage.
func (d PastDamage) Empty() bool { return len(d.Snapshots)+len(d.Gaps) == 0 }

// Equal reports whether both name the same faults.
func (d PastDamage) Equal(o PastDamage) bool {
	return maps.Equal(d.Snapshots, o.Snapshots) && maps.EqualFunc(d.Gaps, o.Gaps, func(a, b LogGap) bool { return a.Lost == b.Lost })
}

type damageRecord struct {
	Damaged  []Position `json:"damaged,omitempty"`
	Accepted []Position `json:"accepted,omitempty"`
	Log      string     `json:"log,omitempty"`
	Survey   bool       `json:"survey,omitempty"`
	PastDamage
}

// storedDamage is one listing of a volume's damage records and markers.
type storedDamage struct {
	newest  Position    // of the records; zero if there is none
	record  KnownDamage // Objects is nil if there is no readable one
	markers map[Position]bool
}

func readDamage(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (s storedDamage, err error) {
	err = certainOf(func() error { // the owner may delete the listed record
		s = storedDamage{markers: map[Position]bool{}}
		err := eachPage(ctx, b, unreadablePrefix(id), "", func(page []objectstore.Info) error {
			for _, o := range page {
				name, accepted := strings.CutSuffix(strings.TrimPrefix(o.Key, unreadablePrefix(id)), acceptedSuffix)
				if p, ok := parsePosition(name); ok {
					s.markers[p] = s.markers[p] || accepted
				} else if p, ok := parsePosition(strings.TrimPrefix(o.Key, damagePrefix(id))); ok {
					s.newest = p
				}
			}
			return nil
		})
		if err != nil || s.newest.IsZero() {
			return err
		}
		var r damageRecord
		if err := readRecord(ctx, b, damagePrefix(id)+s.newest.Path(), magicDamage, &r); err != nil {
			return err
		}
		s.record = KnownDamage{Objects: map[Position]bool{}, Log: r.Log, Survey: r.Survey, Past: r.PastDamage}
		for i, p := range slices.Concat(r.Damaged, r.Accepted) {
			s.record.Objects[p] = i >= len(r.Damaged)
		}
		return nil
	}, objectstore.ErrNotFound)
	if unreadable(err) && !s.newest.IsZero() {
		err = nil // the markers still name the objects
	}
	return s, err
}

// ReadDamage returns the damage that the volume's owners have recorded.
func ReadDamage(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (KnownDamage, error) {
	s, err := readDamage(ctx, steady(b), id)
	if err != nil {
		return KnownDamage{}, err
	}
	d := KnownDamage{Objects: s.markers, Log: s.record.Log, Survey: s.record.Survey, Past: s.record.Past}
	if !s.newest.IsZero() {
		for p := range d.Objects {
			d.Objects[p] = false
		}
		maps.Copy(d.Objects, s.record.Objects)
	}
	return d, nil
}

// PutDamage replaces the recorded damage, unless this epoch has recorded the same. A new owner must
// call it if ReadDamage returns any, and a loss must be recorded before it is recorded as accepted.
// A former owner's late request can then only cause a recheck. Calls must not overlap.
func (w *Writer) PutDamage(ctx context.Context, d KnownDamage) error {
	b := steady(w.b)
	s, err := readDamage(ctx, b, w.id)
	if err != nil {
		return err
	}
	var obsolete []string
	same := maps.Equal(d.Objects, s.record.Objects) && d.Log == s.record.Log && d.Survey == s.record.Survey &&
		d.Past.Equal(s.record.Past)
	if !same || !d.empty() && s.newest.Epoch < w.epoch {
		r := damageRecord{Log: d.Log, Survey: d.Survey, PastDamage: d.Past}
		for p, accepted := range d.Objects {
			if accepted {
				r.Accepted = append(r.Accepted, p)
			} else {
				r.Damaged = append(r.Damaged, p)
			}
		}
		body, err := encodeRecord(magicDamage, r)
		if err != nil {
			return err
		}
		older, err := w.Term().putRevision(ctx, b, w.id, damagePrefix(w.id), Position{Epoch: w.epoch}, body)
		if err != nil {
			return err
		}
		for _, p := range older {
			obsolete = append(obsolete, damagePrefix(w.id)+p.Path())
		}
	} else if err := w.Term().check(ctx, b, w.id); err != nil {
		return err
	}
	// The record counts, so a bucket that refuses a marker or a deletion must not stop the owner.
	for p, accepted := range d.Objects {
		if was, marked := s.markers[p]; !marked || accepted && !was {
			if err := MarkUnreadable(ctx, b, w.id, p, accepted); errors.Is(err, objectstore.ErrTransient) {
				return err
			}
		}
	}
	for p := range s.markers {
		if _, damaged := d.Objects[p]; !damaged {
			key := unreadablePrefix(w.id) + p.Path()
			obsolete = append(obsolete, key, key+acceptedSuffix)
		}
	}
	if err := deleteKeys(ctx, b, obsolete); errors.Is(err, objectstore.ErrTransient) {
		return err
	}
	return nil
}
