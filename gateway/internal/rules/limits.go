package rules

import (
	"fmt"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Limit is the use of something of which a site or a volume can have only so many.
type Limit struct {
	What      string // in the plural
	Used, Max int
	Remedy    string
}

// Near reports whether nine tenths are used.
func (l Limit) Near() bool { return l.Used*10 >= l.Max*9 }

func (l Limit) String() string { return fmt.Sprintf("%d of at most %d %s", l.Used, l.Max, l.What) }

// Admit returns an error unless there is room for one more.
func (l Limit) Admit() error {
	if l.Used < l.Max {
		return nil
	}
	return Conflict("the limit of %d %s is reached: %s", l.Max, l.What, l.Remedy).Because(api.ReasonLimitReached)
}

const purgeDeleted = `purge some of "isergate volume list --deleted" with "isergate volume delete NAME --purge"`

// VolumeLimit is the limit that a new volume counts toward.
func VolumeLimit(s *catalog.State) Limit {
	counted, trashed := s.CountVolumes()
	l := Limit{"volumes", counted, catalog.MaxVolumes, "delete volumes that you no longer need"}
	if s.TrashCounts() && trashed > 0 {
		l.Remedy = fmt.Sprintf(`run "isergate upgrade finalize", after which the deleted volumes (%d) no longer count, or %s`, trashed, purgeDeleted)
	}
	return l
}

// TrashLimit is the limit of the volumes that wait for their purge.
func TrashLimit(s *catalog.State) Limit {
	_, trashed := s.CountVolumes()
	return Limit{"deleted volumes", trashed, catalog.MaxTrashed, purgeDeleted + ", and choose a shorter time until the purge"}
}

// SiteLimits returns the limits of the catalogue's tables.
func SiteLimits(s *catalog.State) []Limit {
	targets := 0
	for i := range s.Targets {
		if t := &s.Targets[i]; t.Host == "" || len(t.LUNs) > 0 { // an attach reclaims the others
			targets++
		}
	}
	return []Limit{
		VolumeLimit(s), TrashLimit(s),
		{"targets", targets, catalog.TargetLimit, "delete targets, or map several volumes at one"},
		{"tokens", len(s.Tokens), catalog.MaxTokens, "revoke tokens that you no longer need"},
		{"schedules", len(s.Schedules), catalog.MaxSchedules, "delete schedules that you no longer need"},
		{"labelled or retained snapshots", s.CountMarkedSnapshots(), catalog.MaxSnapshotInfos, "delete such snapshots, or purge the deleted volumes that have them"},
	}
}

// NearLimit describes a limit that a volume has nearly reached, or is empty. Schedules may keep
// almost all of a volume's snapshots, so only the room that they leave is measured.
func NearLimit(s cache.SnapshotSummary, depth int) string {
	for _, l := range [...]Limit{
		{What: "clones", Used: s.Clones, Max: s.MaxClones},
		{What: "unscheduled snapshots", Used: s.Count + s.Deleted - s.Scheduled, Max: s.MaxSnapshots - s.Scheduled},
		{What: "ancestors", Used: depth, Max: volumelog.MaxCloneDepth},
	} {
		if l.Near() {
			return l.String()
		}
	}
	return ""
}
