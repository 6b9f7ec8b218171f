package health

import (
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// usualMirrorLag is how far a mirror that works may be behind.
const usualMirrorLag = 5 * time.Minute

// switchAdvice ends the next step for an unreachable bucket that has a mirror.
const switchAdvice = ` If the bucket is lost for good, run "isergate mirror switch" instead of creating it again.`

// refillAdvice ends the next step for a damaged bucket that has a mirror.
const refillAdvice = ` The mirror repairs this by itself unless uploads are stopped: then run "isergate mirror switch", or copy the mirror back with "isergate bucket copy".`

func (f *finding) adviseIfMirrored(s *api.VolumeSummary, advice string) {
	if len(s.Mirrors) > 0 && s.Mirrors[0].State != api.MirrorUnmirrored && !strings.HasSuffix(f.Next, advice) {
		f.Next += advice
	}
}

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
				`Add a mirror of that bucket, or repeat an unfinished "isergate mirror switch". Remove mirror ` + m.Name + " if its source is no longer used.", "mirror add NAME URL --from BUCKET",
			})
		case e.lostConditions(ofMirror(m.Name)) != nil:
		case s.BucketDownSince == nil && (m.State == api.MirrorFailing || m.LagSeconds > usualMirrorLag.Seconds()):
			e.add(api.ProblemMirrorBehind, m.Name, s.Name, m.Error, advice{
				"Mirror " + m.Name + " is failing or behind, so it may lack recent data of %s.",
				"Check the mirror's store, network and credentials; a first copy takes time. An empty directory is not refilled: mount it, or remove and add the mirror.", "mirror list",
			}).on(s.Owner)
		}
	}
}

// wholeMirrors finds the problems of a node's mirrors that belong to no volume.
func (e *evaluation) wholeMirrors(all []api.MirrorHealth) {
	for _, m := range all {
		if m.Unreachable != "" && e.lostConditions(ofMirror(m.Name)) == nil {
			f, _ := e.problem(api.ProblemMirrorBehind, m.Name)
			f.Summary, f.Detail = "Mirror "+m.Name+" is unreachable, so it gets no deletions and may lack recent data.", m.Unreachable
			f.Next, f.Command = "Check the mirror's store, network and credentials.", "isergate mirror list"
		}
		if m.UnsafeRule != "" {
			f, _ := e.problem(api.ProblemMirrorBehind, m.Name+":lifecycle")
			f.Summary, f.Detail = "The bucket of mirror "+m.Name+" expires or archives objects, so a restore from it may fail.", m.UnsafeRule
			f.Next, f.Command = "Remove the lifecycle rule, bring archived objects back, and verify the mirror.", "isergate mirror wait "+m.Name+" --verify"
		}
		if n := len(m.WithheldPurges); n > 0 {
			f, _ := e.problem(api.ProblemPurgeWithheld, m.Name)
			f.Summary = "Mirror " + m.Name + " keeps " + units.Count(n, "purged volume") + " whose copy is in use, held, or newer than what was purged."
			f.Detail = strings.Join(m.WithheldPurges[:min(n, 10)], "; ")
			f.Next, f.Command = "Restore what you need from the mirror, and purge there what no site uses.", "isergate bucket purge --help"
		}
		if m.OnlyCopy {
			f, _ := e.problem(api.ProblemWeakPolicy, "switched:"+m.Name)
			f.Summary = "Mirror " + m.Name + " has replaced the first bucket, so only one copy is left."
			f.Next, f.Command = "Add a mirror with another bucket, or dismiss this notice.", "isergate mirror add NAME URL"
		}
	}
}

// leftOut finds the volumes that no mirror copies, at a site that mirrors others.
func (e *evaluation) leftOut(summaries map[string]*api.VolumeSummary) {
	mirrored := map[string]bool{} // by bucket
	for i := range e.Volumes {
		if s := summaries[e.Volumes[i].UUID]; s != nil && len(s.Mirrors) > 0 {
			mirrored[e.Volumes[i].Bucket] = true
		}
	}
	for i := 0; i < len(e.Volumes) && len(mirrored) > 0; i++ {
		v := &e.Volumes[i]
		if s := summaries[v.UUID]; s != nil && !s.Stale && !s.Trashed && s.State == "available" && !mirrored[v.Bucket] {
			e.add(api.ProblemWeakPolicy, "unmirrored", v.Name, "", advice{
				"No mirror copies the bucket of %s, although this site has mirrors.",
				"Add a mirror of that bucket, move its volumes to a mirrored one, or dismiss this notice.", "mirror add NAME URL --from BUCKET",
			})
		}
	}
}
