package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// importForgottenAfter is when the notice of an interrupted import becomes a warning.
const importForgottenAfter = 7 * 24 * time.Hour

// interruptedImports finds the imports whose data the bucket keeps although nothing continues them.
func (e *evaluation) interruptedImports(summaries map[string]*api.VolumeSummary) {
	uploaded := map[*finding]int64{}
	for i := range e.Volumes {
		v, s := &e.Volumes[i], summaries[e.Volumes[i].UUID]
		if s == nil || v.UnfinishedImport == nil {
			continue
		}
		since := v.UnfinishedImport.Interrupted
		if since.IsZero() {
			if slices.ContainsFunc(e.Overview.Nodes, func(n api.NodeOverview) bool { return n.ID == v.UnfinishedImport.Node }) {
				continue
			}
			since = v.Created // its node was removed before it could record the interruption
		}
		subject := ""
		if e.Overview.Time.Sub(since) > importForgottenAfter {
			subject = "forgotten"
		}
		f, _ := e.problem(api.ProblemImportInterrupted, subject)
		if subject != "" {
			f.Severity, f.Action = api.SeverityWarning, ""
		}
		uploaded[f] += s.ObjectBytes
		f.summarize = func(volumes string) string {
			return fmt.Sprintf("The import of %s was interrupted, and the bucket keeps the %s that it has uploaded.", volumes, units.Size(uploaded[f]).Human())
		}
		f.Next, f.Command, f.takesVolume = "Repeat the import to resume it, or delete the volume to stop paying for it.", "isergate volume show", true
		f.affects(v.Name).began(&since)
	}
}
