package health

import (
	"fmt"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// limits warns before requests are refused at a limit of the site or of a volume.
func (e *evaluation) limits() {
	for _, l := range e.Limits {
		if l.Near() {
			f, _ := e.problem(api.ProblemLimitNear, strings.ReplaceAll(l.What, " ", "-"))
			f.Summary = fmt.Sprintf("The site has %s. At the limit, requests for more are refused.", l)
			f.Next = "To make room, " + l.Remedy + "."
		}
	}
	for i := range e.Overview.Volumes {
		if s := &e.Overview.Volumes[i]; s.NearLimit != "" && !s.Trashed {
			e.add(api.ProblemLimitNear, "", s.Name, s.NearLimit, advice{
				"New snapshots or clones of %s will soon be refused at a limit.",
				"Delete snapshots, or purge or flatten clones, including deleted ones. Flatten a volume that has too many ancestors.", "snapshot list NAME",
			})
		}
	}
}
