package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/diagnosis"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/units"
)

// stalls opens one problem for each cause that keeps hosts waiting, whatever other problem explains it.
func (e *evaluation) stalls(volumes map[string]*api.VolumeSummary) {
	for _, w := range e.Stalls {
		s := volumes[w.Volume.String()]
		if s == nil {
			continue
		}
		f, created := e.problem(api.ProblemVolumeStalled, w.Cause)
		f.affects(s.Name).on(s.Owner).began(new(e.Overview.Time.Add(-w.Length)))
		f.addHost(e.Paths.HostName(w.Initiator))
		if created {
			what, remedy := diagnosis.Obstacle(w.Cause)
			f.Next, f.Command, f.takesVolume = remedy, "isergate volume show", true
			f.Detail = fmt.Sprintf("volume %s has made no progress for %s", s.Name, units.FormatDuration(w.Length.Round(time.Second)))
			f.summarize = func(volumes string) string {
				return fmt.Sprintf("Commands of %s are stalled on %s: they wait for %s.", paths.HostNames(f.Hosts), volumes, what)
			}
		}
	}
}

func (f *finding) addHost(host string) {
	if i, found := slices.BinarySearch(f.Hosts, host); !found {
		f.Hosts = slices.Insert(f.Hosts, i, host)
	}
}
