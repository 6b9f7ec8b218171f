package health

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

func (e *evaluation) standby(node string, s api.StandbyHealth) {
	if s.TakenOverIn != "" {
		f, _ := e.problem(api.ProblemSiteTakenOver, "")
		f.Bucket = s.TakenOverIn
		f.summarize = func(volumes string) string {
			text := "A standby site was promoted in " + api.ReadableURLs(s.TakenOverIn)
			if len(f.Volumes) > 0 {
				return text + ", so this site no longer serves " + volumes + "."
			}
			return text + ". It does not get this site's writes any more."
		}
		f.Next, f.Command = "Stop this site's initiators, and make it the other site's standby.", "isergate standby follow --help"
		f.on(node)
	}
	running := func(n api.NodeOverview) bool { return n.Status != nil && n.Status.Standby.Running }
	if s.Unfinished != "" && !slices.ContainsFunc(e.Overview.Nodes, running) {
		f, _ := e.problem(api.ProblemVolumeNotServed, "standby")
		f.Summary = "A promotion is unfinished, so some or all LUNs are not served."
		if s.Unfinished == "handover" {
			f.Summary = "A handover is unfinished, so no LUN is served."
		}
		f.Next, f.Command = "Repeat the command on any node.", "isergate standby "+s.Unfinished
		if s.Unfinished == "rebuild" {
			f.Summary, f.Command = "A rebuild is unfinished, so some or all LUNs are not served.", "isergate recovery rebuild"
		}
		f.on(node)
	}
	if s.Unpromoted {
		f, _ := e.problem(api.ProblemVolumeNotServed, "handover")
		f.Summary = "The volumes were handed over, but no site has finished a promotion, so they may not be served."
		f.Next, f.Command = "Promote the site that is to serve them.", "isergate standby promote"
		f.on(node)
	}
	if s.NotReady != "" {
		f, _ := e.problem(api.ProblemStandbyNotReady, "")
		f.Summary, f.Detail = "A promotion of this standby would fail, or leave part of the active site out.", s.NotReady
		f.Next, f.Command = "Remove each obstacle that the dry run lists.", "isergate standby promote --dry-run"
		f.on(node)
	}
	if s.Unmirrored != "" {
		f, _ := e.problem(api.ProblemMirrorBehind, "site:promoted")
		f.Summary = "The former site had a mirror, but none has copied " + api.ReadableURLs(s.Unmirrored) + " since the promotion."
		f.Next, f.Command = `Add a mirror, or run "isergate standby publish" to go on without one.`, "isergate mirror add NAME URL"
		f.on(node)
	}
	if s.Behind != "" {
		f, _ := e.problem(api.ProblemStandbyBehind, "")
		f.Summary, f.Detail = "The standby site is not kept current, so a promotion may be slow, or bring back an old state.", s.Behind
		f.Next, f.Command = "Check the active site, and the access of both sites to the bucket.", "isergate standby status"
		f.on(node).began(s.BehindSince)
	}
}
