package catalog

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"sort"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// A cluster keeps some parts of the catalogue in settings, which older nodes preserve.

// volumeFields are the fields of a Volume that are kept as JSON, unless they are zero. Below its
// format level a field is not stored.
var volumeFields = []struct {
	prefix string
	level  uint8
	field  func(*Volume) any
}{
	{"pinned/", 0, func(v *Volume) any { return &v.Pinned }},
	{"lowered/", meta.LevelFormat5, func(v *Volume) any { return &v.Lowered }},
	{"deferred/", meta.LevelFormat6, func(v *Volume) any { return &v.Deferred }},
	{"import/", meta.LevelFormat6, func(v *Volume) any { return &v.Import }},
}

// volumePrefixes begin the names of the settings that belong to a volume. Its UUID follows.
var volumePrefixes = func() []string {
	all := []string{noticePrefix, labelsPrefix}
	for _, f := range volumeFields {
		all = append(all, f.prefix)
	}
	return all
}()

func readFields(s *meta.State, v *Volume) {
	for _, f := range volumeFields {
		if text := s.Setting(f.prefix + v.ID.String()); text != "" {
			_ = json.Unmarshal([]byte(text), f.field(v)) // writeFields has encoded it
		}
	}
}

func writeFields(s *meta.State, v *Volume) {
	for _, f := range volumeFields {
		var text []byte
		if s.Level >= f.level && !reflect.ValueOf(f.field(v)).Elem().IsZero() {
			text, _ = json.Marshal(f.field(v)) // plain values always encode
		}
		putSetting(s, f.prefix+v.ID.String(), string(text))
	}
}

// touched names the volumes and targets whose settings have changed.
type touched struct {
	volumes map[uuid.UUID]bool
	targets map[string]bool
}

func touchedBy(old, next []*meta.Setting) touched {
	t := touched{volumes: map[uuid.UUID]bool{}, targets: map[string]bool{}}
	for was, is := range meta.Changes(old, next) {
		name := cmp.Or(is, was).Name
		if rest, ok := strings.CutPrefix(name, previousPrefix+" "); ok {
			target, _, _ := strings.Cut(rest, " ")
			t.targets[target] = true
		}
		for _, prefix := range volumePrefixes {
			if rest, ok := strings.CutPrefix(name, prefix); ok {
				id, _ := uuid.Parse(rest) // no volume has the zero UUID
				t.volumes[id] = true
			}
		}
	}
	return t
}

// replaced compares two versions of a table of the Raft state. Touched records count as changed.
func replaced[M any, K comparable](was, next []*M, key func(*M) K, touched map[K]bool) edits {
	if len(touched) == 0 && identical(was, next) {
		return edits{}
	}
	return scan(was, next, func(r **M) K { return key(*r) }, func(a, b **M) bool { return *a == *b && !touched[key(*a)] })
}

// settingsUnder returns the settings whose names have the prefix. The slice is part of s.
func settingsUnder(s *meta.State, prefix string) []*meta.Setting {
	start, _ := slices.BinarySearchFunc(s.Settings, prefix, func(x *meta.Setting, name string) int { return strings.Compare(x.Name, name) })
	end := start
	for end < len(s.Settings) && strings.HasPrefix(s.Settings[end].Name, prefix) {
		end++
	}
	return s.Settings[start:end]
}

// settingList keeps each record of a list in a setting, as JSON. The list is read in the order of
// the settings' names.
type settingList[T any, K comparable] struct {
	prefix string
	key    func(*T) K
	equal  func(a, b *T) bool
	// resolve, if set, removes references to volumes that another node deleted while the record was
	// written. It reports whether the record still counts.
	resolve func(*meta.State, *T) bool
}

func (l *settingList[T, K]) name(record *T) string { return l.prefix + l.suffix(record) }

func (l *settingList[T, K]) suffix(record *T) string {
	switch key := any(l.key(record)).(type) { // a search calls this often, and Sprint allocates
	case string:
		return key
	case uuid.UUID:
		return key.String()
	}
	return fmt.Sprint(l.key(record))
}

func (l *settingList[T, K]) search(list []T, name string) (int, bool) {
	return sort.Find(len(list), func(i int) int { return strings.Compare(name[len(l.prefix):], l.suffix(&list[i])) })
}

// mentioning returns the names of the settings that contain one of the volumes' UUIDs.
func (l *settingList[T, K]) mentioning(s *meta.State, volumes []string) (names []string) {
	for _, id := range volumes {
		for _, x := range settingsUnder(s, l.prefix) {
			if strings.Contains(x.Value, id) {
				names = append(names, x.Name)
			}
		}
	}
	return names
}

// read returns the list in s, given the one in from and the volumes that only one of them has.
func (l *settingList[T, K]) read(s, from *meta.State, list []T, volumes []string) []T {
	names := l.mentioning(from, volumes)
	for was, is := range meta.Changes(settingsUnder(from, l.prefix), settingsUnder(s, l.prefix)) {
		names = append(names, cmp.Or(is, was).Name)
	}
	if len(names) > 0 {
		list = slices.Clone(list)
	}
	for _, name := range names {
		i, found := l.search(list, name)
		if found {
			list = slices.Delete(list, i, i+1)
		}
		var x T
		if json.Unmarshal([]byte(s.Setting(name)), &x) == nil && (l.resolve == nil || l.resolve(s, &x)) {
			list = slices.Insert(list, i, x)
		}
	}
	return list
}

// write stores what differs between two versions of the list. It also removes the references that
// deleted volumes with the UUIDs of added ones have left behind.
func (l *settingList[T, K]) write(s *meta.State, was, next []T, added []string) {
	put := func(record *T) {
		text, _ := json.Marshal(record) // strings, numbers and current times always encode
		putSetting(s, l.name(record), string(text))
	}
	for _, name := range l.mentioning(s, added) {
		putSetting(s, name, "")
		if i, found := l.search(was, name); found {
			put(&was[i])
		}
	}
	e := l.match(was, next)
	for _, i := range e.dropped {
		putSetting(s, l.name(&was[i]), "")
	}
	for _, i := range e.put {
		put(&next[i])
	}
}

func (l *settingList[T, K]) match(was, next []T) edits {
	return match(was, next, l.key, l.equal)
}

// putSetting deletes the setting if value is empty.
func putSetting(s *meta.State, name, value string) {
	if value == "" {
		meta.Delete(&s.Settings, name)
	} else if s.Setting(name) != value {
		meta.Put(&s.Settings, &meta.Setting{Name: name, Value: value})
	}
}

// replaceSettings makes want the only settings whose names have the prefix.
func replaceSettings(s *meta.State, prefix string, want map[string]string) {
	for _, was := range slices.Clone(settingsUnder(s, prefix)) {
		putSetting(s, was.Name, want[was.Name])
	}
	for name, value := range want {
		putSetting(s, name, value)
	}
}
