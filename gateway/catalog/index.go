package catalog

import (
	"hash/maphash"
	"iter"
	"math/bits"
	"sync"

	"github.com/google/uuid"
)

// index finds the records of a published state. A draft keeps the index of the state that it was
// copied from, as a hint. The zero index is valid, and leaves every lookup to a scan.
type index struct {
	ids      lookup[Volume, uuid.UUID]
	names    lookup[Volume, string]
	targets  lookup[Target, string]
	reserved lookup[Reservations, uuid.UUID]
	// mapped gives the first and the last of the targets that have a LUN of each volume.
	mapped func() map[uuid.UUID][2]int32
}

func idOf(v *Volume) uuid.UUID                 { return v.ID }
func nameOf(v *Volume) string                  { return v.Name }
func targetName(t *Target) string              { return t.Name }
func reservedVolume(r *Reservations) uuid.UUID { return r.Volume }

// newIndex indexes s, whose tables must not change any more. It reuses what still holds of old.
func newIndex(s *State, old *index) index {
	x := index{
		ids: old.ids.of(s.Volumes, idOf), names: old.names.of(s.Volumes, nameOf),
		targets: old.targets.of(s.Targets, targetName), reserved: old.reserved.of(s.Reservations, reservedVolume),
		mapped: old.mapped,
	}
	targets := s.Targets
	if x.mapped == nil || !identical(targets, old.targets.table) {
		x.mapped = sync.OnceValue(func() map[uuid.UUID][2]int32 {
			spans := make(map[uuid.UUID][2]int32, len(targets))
			for i := range int32(len(targets)) {
				for _, l := range targets[i].LUNs {
					span, seen := spans[l.Volume]
					if !seen {
						span[0] = i
					}
					spans[l.Volume] = [2]int32{span[0], i}
				}
			}
			return spans
		})
	}
	return x
}

// lunsOf yields the LUNs of a volume and of its snapshots, with the name of their target.
func (s *State) lunsOf(volume uuid.UUID) iter.Seq2[string, LUN] {
	return func(yield func(string, LUN) bool) {
		targets := s.Targets
		if s.index.mapped != nil && identical(targets, s.index.targets.table) {
			span, ok := s.index.mapped()[volume]
			if !ok {
				return
			}
			targets = targets[span[0] : span[1]+1]
		}
		for i := range targets {
			for _, l := range targets[i].LUNs {
				if l.Volume == volume && !yield(targets[i].Name, l) {
					return
				}
			}
		}
	}
}

// identical reports whether two slices are the same memory.
func identical[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// lookup gives the position of the first record with each key. It is a hash table of positions with
// linear probing, which unlike a map is built with one allocation and copies no keys.
type lookup[T any, K comparable] struct {
	table []T
	slots []int32 // position plus one, or 0; a power of two, and at most half full
	twice []int32 // positions of the records whose key an earlier one has
}

var seed = maphash.MakeSeed()

// slot returns the slot that has k, or the free one where it belongs.
func (l *lookup[T, K]) slot(k K, key func(*T) K) *int32 {
	for h := maphash.Comparable(seed, k); ; h++ {
		if s := &l.slots[h&uint64(len(l.slots)-1)]; *s == 0 || key(&l.table[*s-1]) == k {
			return s
		}
	}
}

// of returns the lookup for another version of the table.
func (l *lookup[T, K]) of(table []T, key func(*T) K) lookup[T, K] {
	same := len(table) == len(l.table)
	for i := 0; same && !identical(table, l.table) && i < len(table); i++ {
		same = key(&table[i]) == key(&l.table[i])
	}
	if same {
		return lookup[T, K]{table, l.slots, l.twice}
	}
	next := lookup[T, K]{table: table, slots: make([]int32, 2<<bits.Len(uint(len(table))))}
	for i := range int32(len(table)) {
		if s := next.slot(key(&table[i]), key); *s == 0 {
			*s = i + 1
		} else {
			next.twice = append(next.twice, i)
		}
	}
	return next
}

// find returns the record with key k, or nil. The table may be an edited copy of the indexed one.
func (l *lookup[T, K]) find(table []T, k K, key func(*T) K) *T {
	if l.slots != nil {
		if i := int(*l.slot(k, key)) - 1; i >= 0 && i < len(table) && key(&table[i]) == k {
			return &table[i]
		}
	}
	if !identical(table, l.table) {
		for i := range table {
			if key(&table[i]) == k {
				return &table[i]
			}
		}
	}
	return nil
}

// duplicates returns the records whose key an earlier one has.
func (l *lookup[T, K]) duplicates() (records []*T) {
	for _, i := range l.twice {
		records = append(records, &l.table[i])
	}
	return records
}

// firstMatch searches a table that has no index. It returns nil if no record matches.
func firstMatch[T any](table []T, match func(*T) bool) *T {
	for i := range table {
		if match(&table[i]) {
			return &table[i]
		}
	}
	return nil
}
