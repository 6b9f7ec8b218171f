package catalog

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/google/uuid"
)

// delta says which records differ between two states. Only these are validated, encoded and applied.
type delta struct {
	was, next                                 *State
	volumes, targets, reservations, schedules edits
}

// edits lead from one version of a table to the next. The other records keep their order.
type edits struct {
	dropped []int // positions in the old table of records that were removed, changed or moved
	put     []int // positions in the new table of records that were added, changed or moved
}

func (e edits) empty() bool { return len(e.dropped)+len(e.put) == 0 }

// edited returns the old and new versions of the edited records.
func edited[T any](e edits, was, next []T) (records []T) {
	for _, i := range e.dropped {
		records = append(records, was[i])
	}
	for _, i := range e.put {
		records = append(records, next[i])
	}
	return records
}

func diff(was, next *State) *delta {
	return &delta{
		was: was, next: next,
		volumes:      match(was.Volumes, next.Volumes, idOf, func(a, b *Volume) bool { return *a == *b || reflect.DeepEqual(a, b) }),
		targets:      match(was.Targets, next.Targets, targetName, sameTarget),
		reservations: match(was.Reservations, next.Reservations, reservedVolume, func(a, b *Reservations) bool { return a.Equal(b.State) }),
		schedules:    scheduleList.match(was.Schedules, next.Schedules),
	}
}

func sameTarget(a, b *Target) bool {
	sameHost := a.Host == b.Host && a.Scope == b.Scope && a.Transport == b.Transport
	return a.Name == b.Name && sameHost && slices.Equal(a.LUNs, b.LUNs) && slices.EqualFunc(a.ACLs, b.ACLs, func(x, y ACL) bool {
		secrets := x.CHAP.Equal(y.CHAP) && x.Previous.Equal(y.Previous)
		x.CHAP, x.Previous = y.CHAP, y.Previous
		return secrets && x == y
	})
}

// match compares two versions of a table.
func match[T any, K comparable](was, next []T, key func(*T) K, equal func(a, b *T) bool) edits {
	if identical(was, next) {
		return edits{}
	}
	return scan(was, next, key, equal)
}

func scan[T any, K comparable](was, next []T, key func(*T) K, equal func(a, b *T) bool) (e edits) {
	j := 0 // the records of was before j are accounted for
	for i := range next {
		k, at := key(&next[i]), j
		for at < len(was) && key(&was[at]) != k {
			at++
		}
		if at == len(was) {
			e.put = append(e.put, i)
			continue
		}
		for ; j < at; j++ {
			e.dropped = append(e.dropped, j)
		}
		if !equal(&was[j], &next[i]) {
			e.dropped, e.put = append(e.dropped, j), append(e.put, i)
		}
		j++
	}
	for ; j < len(was); j++ {
		e.dropped = append(e.dropped, j)
	}
	return e
}

// patch applies edits to a list that has an item for each record of the old table. It calls item
// for each new position, and does not modify was.
func patch[T any](was []T, e edits, item func(position int) T) []T {
	size := len(was) - len(e.dropped) + len(e.put)
	switch {
	case e.empty():
		return was
	case size == 0:
		return nil
	}
	next, j := make([]T, size), 0
	for i := range next {
		if len(e.put) > 0 && e.put[0] == i {
			next[i], e.put = item(i), e.put[1:]
			continue
		}
		for len(e.dropped) > 0 && e.dropped[0] == j {
			j, e.dropped = j+1, e.dropped[1:]
		}
		next[i] = was[j]
		j++
	}
	return next
}

// Changed returns the volumes whose entry or reservations differ from those in was, and the targets
// that differ or have a LUN of a volume whose entry does. Added and removed ones are included.
func (s *State) Changed(was *State) (volumes []uuid.UUID, targets []string) {
	d := diff(was, s)
	return d.volumeIDs(), s.addRenewedTargets(d.targetNames(), was)
}

func (d *delta) volumeIDs() (ids []uuid.UUID) {
	for _, v := range edited(d.volumes, d.was.Volumes, d.next.Volumes) {
		ids = append(ids, v.ID)
	}
	for _, r := range edited(d.reservations, d.was.Reservations, d.next.Reservations) {
		ids = append(ids, r.Volume)
	}
	seen := make(map[uuid.UUID]bool, len(ids))
	return slices.DeleteFunc(ids, func(id uuid.UUID) (again bool) {
		again, seen[id] = seen[id], true
		return again
	})
}

func (d *delta) targetNames() (names []string) {
	for _, t := range edited(d.targets, d.was.Targets, d.next.Targets) {
		names = append(names, t.Name)
	}
	for _, v := range edited(d.volumes, d.was.Volumes, d.next.Volumes) {
		for target := range d.was.lunsOf(v.ID) { // a target that maps it only now has changed itself
			names = append(names, target)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// labels returns the volumes whose labels differ.
func (d *delta) labels() (ids []uuid.UUID) {
	for id, labels := range d.next.Labels {
		if was, ok := d.was.Labels[id]; !ok || !maps.Equal(was, labels) {
			ids = append(ids, id)
		}
	}
	for id := range d.was.Labels {
		if _, ok := d.next.Labels[id]; !ok {
			ids = append(ids, id)
		}
	}
	return ids
}

// apply runs change on a draft of was, and validates the result.
func apply(was *State, change func(*State) error) (*delta, error) {
	next := was.Clone()
	next.index = was.index
	if err := change(&next); err != nil {
		return nil, err
	}
	next.Node, next.Revision = was.Node, was.Revision
	d := diff(was, &next)
	// Unchanged records and tables are shared with was again, so that the draft's memory is freed.
	next.Volumes = patch(was.Volumes, d.volumes, func(i int) Volume { return next.Volumes[i] })
	next.Targets = patch(was.Targets, d.targets, func(i int) Target { return new(slabs).clone(next.Targets[i]) })
	next.Reservations = patch(was.Reservations, d.reservations, func(i int) Reservations { return next.Reservations[i] })
	next.Schedules = patch(was.Schedules, d.schedules, func(i int) Schedule { return next.Schedules[i] })
	next.index = newIndex(&next, &was.index)
	next.trackLUNs(was.disks(d.targetNames()...))
	if err := next.check(d); err != nil {
		return nil, fmt.Errorf("catalog: change refused: %w", err)
	}
	return d, nil
}

// slabs copies many targets with few allocations.
type slabs struct {
	luns    []LUN
	acls    []ACL
	chaps   []CHAP
	secrets []byte
}

func (m *slabs) clone(t Target) Target {
	t.LUNs, t.ACLs = carve(&m.luns, t.LUNs), carve(&m.acls, t.ACLs)
	for i := range t.ACLs {
		t.ACLs[i].CHAP, t.ACLs[i].Previous = m.chap(t.ACLs[i].CHAP), m.chap(t.ACLs[i].Previous)
	}
	return t
}

func (m *slabs) chap(c *CHAP) *CHAP {
	if c == nil {
		return nil
	}
	own := &carve(&m.chaps, []CHAP{*c})[0]
	own.Secret, own.MutualSecret = carve(&m.secrets, c.Secret), carve(&m.secrets, c.MutualSecret)
	return own
}

// carve returns a copy of from in the slab, without spare capacity.
func carve[T any](slab *[]T, from []T) []T {
	if from == nil {
		return nil
	}
	if *slab == nil || cap(*slab)-len(*slab) < len(from) {
		*slab = make([]T, 0, max(len(from), 2*cap(*slab)))
	}
	start := len(*slab)
	*slab = append(*slab, from...)
	return slices.Clip((*slab)[start:])
}
