package meta

import (
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
)

// Revised is part of every record of a table.
type Revised struct {
	Revision uint64 `json:"revision"` // index of the log entry that wrote the record; set by the state machine
}

func (r *Revised) revision() *uint64 { return &r.Revision }

// row is a pointer to a record of a table whose keys are K. A table is a list of rows in the order of their keys.
type row[K any] interface {
	comparable
	key() K
	compare(K) int
}

func search[K any, P row[K]](table []P, key K) (int, bool) {
	return slices.BinarySearchFunc(table, key, func(r P, k K) int { return r.compare(k) })
}

// find returns the record of that key, or nil.
func find[K any, P row[K]](table []P, key K) (r P) {
	if i, ok := search(table, key); ok {
		r = table[i]
	}
	return r
}

// Put adds r to a table of a draft, or replaces the record of the same key.
func Put[K any, P row[K]](table *[]P, r P) {
	if i, ok := search(*table, r.key()); ok {
		(*table)[i] = r
	} else {
		*table = slices.Insert(*table, i, r)
	}
}

// Delete removes the record of that key from a table of a draft.
func Delete[K any, P row[K]](table *[]P, key K) {
	if i, ok := search(*table, key); ok {
		*table = slices.Delete(*table, i, i+1)
	}
}

// Same reports whether two versions of a table have the same records. That takes no time if the
// states share the table.
func Same[P comparable](a, b []P) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b))
}

// SameLeases reports whether the leases of two states differ only by renewals.
func SameLeases(a, b *State) bool {
	return slices.EqualFunc(a.Leases, b.Leases, func(x, y *Lease) bool {
		return x.Node == y.Node && x.Expired == y.Expired && x.Journal == y.Journal
	})
}

// Changes yields the old and the new record of each key whose record was replaced, added or
// deleted between two versions of a table. The one that does not exist is nil.
func Changes[K any, P row[K]](old, next []P) iter.Seq2[P, P] {
	return func(yield func(was, is P) bool) {
		if len(old) == len(next) && len(old) > 0 && &old[0] == &next[0] {
			return // the states share the table
		}
		for i, j := 0, 0; i < len(old) || j < len(next); {
			var was, is P
			switch {
			case j == len(next):
				was, i = old[i], i+1
			case i == len(old):
				is, j = next[j], j+1
			case old[i] == next[j]:
				i, j = i+1, j+1
				continue
			default:
				order := old[i].compare(next[j].key())
				if order <= 0 {
					was, i = old[i], i+1
				}
				if order >= 0 {
					is, j = next[j], j+1
				}
			}
			if !yield(was, is) {
				return
			}
		}
	}
}

// sorted reports whether a table is one: in order, every key once, nothing missing.
func sorted[K any, P row[K]](table []P) bool {
	var none P
	for i, r := range table {
		if r == none || i > 0 && table[i-1].compare(r.key()) >= 0 {
			return false
		}
	}
	return true
}

// revised is a row that Update may edit.
type revised[K any] interface {
	row[K]
	revision() *uint64
}

// Edit replaces, adds or deletes one record, if nobody has changed it since.
type Edit[K, P any] struct {
	Key    K      `json:"key"`
	Expect uint64 `json:"expect,omitempty"` // revision that the record has; 0: there is none
	Record P      `json:"record,omitempty"` // nil: delete it
}

// diff returns what leads from one table to another.
func diff[K any, P revised[K]](old, next []P) (edits []Edit[K, P], err error) {
	var none P
	if slices.Equal(old, next) {
		return nil, nil
	}
	if !sorted(next) {
		return nil, fmt.Errorf("cluster: the table of each %s is out of order: change it with Put and Delete", kind(none))
	}
	var deletions []Edit[K, P]
	for was, is := range Changes(old, next) {
		switch {
		case is == none:
			deletions = append(deletions, Edit[K, P]{Key: was.key(), Expect: *was.revision()})
		case was == none:
			edits = append(edits, Edit[K, P]{Key: is.key(), Record: is})
		case !same(was, is):
			edits = append(edits, Edit[K, P]{Key: is.key(), Expect: *was.revision(), Record: is})
		}
	}
	return append(edits, deletions...), nil
}

// same reports whether two records differ in their revision at most.
func same[K any, P revised[K]](a, b P) bool {
	c := reflect.New(reflect.TypeOf(b).Elem())
	c.Elem().Set(reflect.ValueOf(b).Elem())
	*c.Interface().(P).revision() = *a.revision()
	return reflect.DeepEqual(c.Interface(), any(a))
}

// kind names what a record is: volume, target and so on.
func kind(record any) string { return strings.ToLower(reflect.TypeOf(record).Elem().Name()) }

// edit replaces a table with an edited copy. The records become the state's.
func edit[K any, P revised[K]](table *[]P, edits []Edit[K, P], index uint64) error {
	var none P
	if len(edits) > 0 {
		*table = slices.Clone(*table)
	}
	for _, e := range edits {
		var revision uint64
		if was := find(*table, e.Key); was != none {
			revision = *was.revision()
		}
		switch {
		case revision != e.Expect:
			return conflict("%s %v was changed", kind(e.Record), e.Key)
		case e.Record == none && revision == 0:
			return refused("%s %v does not exist", kind(e.Record), e.Key)
		case e.Record == none:
			Delete(table, e.Key)
		case e.Record.compare(e.Key) != 0:
			return refused("%s %v has another key", kind(e.Record), e.Key)
		default:
			*e.Record.revision() = index
			Put(table, e.Record)
		}
	}
	return nil
}
