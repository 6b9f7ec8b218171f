package catalog

import "github.com/isergate/isergate/cluster/meta"

// A cluster marks each pinned volume with a setting, which older nodes preserve.
const pinnedPrefix = "pinned/"

func readPinned(s *meta.State, v *meta.Volume) bool {
	return s.Setting(pinnedPrefix+v.ID.String()) != ""
}

func writePinned(s *meta.State, v *Volume) {
	var text string
	if v.Pinned {
		text = "true"
	}
	putSetting(s, pinnedPrefix+v.ID.String(), text)
}
