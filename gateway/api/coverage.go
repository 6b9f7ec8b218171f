package api

import (
	"slices"
	"strings"
)

// VolumeSelection chooses the volumes of a schedule, present and future. The zero value chooses all.
type VolumeSelection struct {
	Prefix string `json:"prefix,omitempty"` // of the name
	// A volume must have all of Labels, and none of ExcludeLabels. Each is KEY or KEY=VALUE.
	Labels        []string `json:"labels,omitempty"`
	ExcludeLabels []string `json:"exclude_labels,omitempty"`
}

// String describes the selection, as in "each volume named vm-* with tier=gold".
func (s VolumeSelection) String() string {
	text := "each volume"
	if s.Prefix != "" {
		text += " named " + s.Prefix + "*"
	}
	if len(s.Labels) > 0 {
		text += " with " + strings.Join(s.Labels, " and ")
	}
	if len(s.ExcludeLabels) > 0 {
		text += " without " + strings.Join(s.ExcludeLabels, " or ")
	}
	return text
}

// The safeguards that a volume can lack.
const (
	SafeguardSnapshot = "snapshot"
	SafeguardHistory  = "history"
	SafeguardMirror   = "mirror"
	SafeguardSchedule = "schedule"
)

// Lacks lists which of an undamaged snapshot, a history and a copy in a mirror the volume is not known
// to have. Its schedules are not part of a Volume.
func (v Volume) Lacks() (lacks []string) {
	if v.Snapshots.Count <= v.Snapshots.Damaged {
		lacks = append(lacks, SafeguardSnapshot)
	}
	if v.History.Seconds == 0 {
		lacks = append(lacks, SafeguardHistory)
	}
	if !slices.ContainsFunc(v.Mirrors, func(m VolumeMirror) bool {
		failed := slices.ContainsFunc(v.Recovery, func(c RecoveryCheck) bool { return c.Mirror == m.Name && c.Result == RecoveryFailed })
		return !failed && (m.State == MirrorCurrent || m.State != MirrorDiverged && m.Watermark.LSN > 0)
	}) {
		lacks = append(lacks, SafeguardMirror)
	}
	return lacks
}
