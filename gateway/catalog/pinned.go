package catalog

import (
	"slices"
	"strings"

	"github.com/isergate/isergate/cluster/meta"
)

// A cluster marks each pinned volume with a setting, which older nodes preserve.
const pinnedPrefix = "pinned/"

func readPinned(s *meta.State, v *meta.Volume) bool {
	return s.Setting(pinnedPrefix+v.ID.String()) != ""
}

func writePinned(s *meta.State, volumes []Volume) {
	want := make(map[string]bool)
	for _, v := range volumes {
		if v.Pinned {
			want[pinnedPrefix+v.ID.String()] = true
		}
	}
	for _, was := range slices.Clone(s.Settings) {
		if strings.HasPrefix(was.Name, pinnedPrefix) && !want[was.Name] {
			meta.Delete(&s.Settings, was.Name)
		}
		delete(want, was.Name)
	}
	for name := range want {
		meta.Put(&s.Settings, &meta.Setting{Name: name, Value: "true"})
	}
}
