package health

import (
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// usualMirrorLag is how far a mirror that works may be behind.
const usualMirrorLag = 5 * time.Minute

// mirrors finds the problems of a volume's mirrors. An outage of its own bucket explains a lag.
func (e *evaluation) mirrors(s *api.VolumeSummary) {
	for _, m := range s.Mirrors {
		switch {
		case m.State == api.MirrorDiverged:
			e.add(api.ProblemMirrorDiverged, m.Name, s.Name, m.Error, advice{
				"Mirror " + m.Name + " has another history of %s, and is no longer updated with it.",
				"Find out who restored, promoted or purged it there. If that site is in use, stop the hosts of one of the two.", "mirror list",
			})
		case m.State == api.MirrorUnmirrored:
			e.add(api.ProblemMirrorBehind, m.Name+":unmirrored", s.Name, "", advice{
				"The bucket of mirror " + m.Name + " has the only copy of %s, after a restore, promotion or unfinished switch there.",
				"Add a mirror of that bucket, or finish the switch. Remove mirror " + m.Name + " if its source is no longer used.", "mirror add NAME URL --from BUCKET",
			})
		case s.BucketDownSince == nil && (m.State == api.MirrorFailing || m.LagSeconds > usualMirrorLag.Seconds()):
			e.add(api.ProblemMirrorBehind, m.Name, s.Name, m.Error, advice{
				"Mirror " + m.Name + " is failing or behind, so it may lack recent data of %s.",
				"Check the mirror's store, network and credentials. It catches up by itself, and a first copy takes time.", "mirror list",
			}).on(s.Owner)
		}
	}
}
