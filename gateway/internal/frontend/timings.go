package frontend

import (
	"slices"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/iser/scsi"
)

// TakeTimings is timing.Sources.Commands. It drops the commands of a LUN that has just been unmapped.
func (f *Frontend) TakeTimings() (commands []timing.Commands) {
	all := f.Server.TakeTimings()
	f.mu.RLock()
	defer f.mu.RUnlock()
	for i := range all {
		s := &all[i]
		number, _ := scsi.DecodeLUN(s.LUN) // the target times only LUNs that exist
		t := f.targets[s.Target]
		if t == nil {
			continue
		}
		if at := slices.IndexFunc(t.entry.LUNs, func(l catalog.LUN) bool { return l.Number == number }); at >= 0 {
			lun := &t.entry.LUNs[at]
			commands = append(commands, timing.Commands{
				Volume: lun.Volume, Snapshot: lun.IsSnapshot(), Initiator: s.Initiator, Session: s.Session, Kind: s.Kind, Commands: s.Commands,
			})
		}
	}
	return commands
}
