package volumecmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/errtext"
)

func volumeShowCommand(c *cli.Env) *cobra.Command {
	return c.WithDetails(&cobra.Command{
		Use: "show NAME", Short: "Show a volume's state, hosts, and what its data survives", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			v, err := node.Volume(ctx, args[0])
			if err != nil {
				return err
			}
			return c.Print(v, func(w io.Writer) { printVolume(w, qualifySurvival(ctx, node, []api.Volume{v})[0], c.Details) })
		}),
	})
}

func printCache(w io.Writer, v api.Volume) {
	c := v.Cache
	if c.Mode == "" { // the owner runs an older release
		return
	}
	text := fmt.Sprintf("%s, %s resident", c.Mode, view.Size(c.ResidentBytes))
	if c.HitRatio != nil {
		text += fmt.Sprintf(", hit ratio %.1f%% of %s read", *c.HitRatio*100, view.Size(c.HitBytes+c.MissBytes))
	}
	if c.ReadFetchedBytes > 0 {
		text += fmt.Sprintf("; reads and read-ahead downloaded %s", view.Size(c.ReadFetchedBytes))
	}
	view.Row(w, "Read cache", text)
	if c.PinError != "" {
		view.Row(w, "Pin failed", c.PinError)
	}
	if p := c.Prefetch; p != nil && p.Running {
		view.Row(w, "Prefetch", prefetchState(v))
	} else if p != nil {
		view.Row(w, "Last prefetch", prefetchState(v)+"; "+view.When(&p.Finished))
	}
}

func printStorage(w io.Writer, s api.VolumeStorage) {
	printUsage(w, s)
	r := s.Requests
	view.Row(w, "Requests", fmt.Sprintf("%d GET, %d PUT, %d HEAD, %d LIST, %d DELETE since it was opened", r.Get, r.Put, r.Head, r.List, r.Delete))
	if s.DefragmentedBytes > 0 {
		view.Row(w, "Defragmented", view.Size(s.DefragmentedBytes)+" since it was opened")
	}
	view.Row(w, "Last scrub", view.When(&s.Scrubbed))
}

func printTrash(w io.Writer, t *api.Trash) {
	if t != nil {
		view.Row(w, "Deleted", fmt.Sprintf("%s, as %s; to be purged %s", view.When(&t.Deleted), t.Name, purgeTime(t)))
	}
}

func printRecoveryPoint(w io.Writer, r api.RecoveryPoint) {
	switch {
	case r.MissedSince != nil:
		view.Row(w, "Recovery point", fmt.Sprintf("%s; MISSED since %s", view.FormatSeconds(r.Seconds), view.When(r.MissedSince)))
	case r.Misses > 0:
		view.Row(w, "Recovery point", fmt.Sprintf("%s; met now, missed %s", view.FormatSeconds(r.Seconds), units.Count(int(r.Misses), "time")))
	case r.Seconds > 0:
		view.Row(w, "Recovery point", view.FormatSeconds(r.Seconds))
	}
}

// importSummary describes the last pass of a volume's import.
func importSummary(i *api.VolumeImport) string {
	text := "no pass has finished"
	if i.Snapshot != "" {
		text = "last pass in snapshot " + i.Snapshot
	}
	if i.Source != "" {
		text += fmt.Sprintf(", from %q", i.Source)
	}
	if i.SourceInUse {
		text += "; the source was in use, so the disk may be inconsistent"
	}
	return text
}

func printVolumeMirrors(w io.Writer, all []api.VolumeMirror) {
	for _, m := range all {
		text := fmt.Sprintf("%s, as of %s, lag %s", m.State, view.When(m.Watermark.Time), view.MirrorLag(m.State, m.LagSeconds))
		if m.Error != "" {
			text += ": " + m.Error
		}
		view.Row(w, "Mirror "+m.Name, text)
	}
}

// survivalWithPaths returns what a volume survives, with the hosts for which that does not hold.
func survivalWithPaths(v *api.Volume, atRisk []api.HostAtRisk) string {
	var hosts []string
	for _, h := range atRisk {
		usesVolume := slices.ContainsFunc(v.Mappings, func(m api.Mapping) bool { return m.Target == h.Target })
		if usesVolume && len(h.Nodes) <= v.Survives.NodeFailures {
			hosts = append(hosts, h.Host)
		}
	}
	if hosts == nil {
		return v.Survives.Text
	}
	return v.Survives.Text + "; too few paths at " + view.HostNames(slices.Compact(hosts))
}

// qualifySurvival rewrites the survival of volumes for a table. JSON keeps the API's text, which is
// about the data alone.
func qualifySurvival(ctx context.Context, node *api.Client, volumes []api.Volume) []api.Volume {
	if !slices.ContainsFunc(volumes, func(v api.Volume) bool { return v.Survives.NodeFailures > 0 && len(v.Mappings) > 0 }) {
		return volumes
	}
	if s, err := node.Cluster(ctx); err == nil && s.Survives != nil { // a scoped token may not ask
		for i := range volumes {
			volumes[i].Survives.Text = survivalWithPaths(&volumes[i], s.Survives.HostsAtRisk)
		}
	}
	return volumes
}

// plainStates are the states of a volume that have another word for people.
var plainStates = map[string]string{
	"available": "Online", "degraded": "Online", "opening": "Starting", "standby": "Offline", "closed": "Offline", "": "Unknown",
}

// plainState reads like "Online, 2 of 3 copies", and names what the volume fails to keep.
func plainState(v api.Volume) string {
	text, known := plainStates[v.State]
	if !known {
		text = strings.ToUpper(v.State[:1]) + v.State[1:]
	}
	if u := v.UnfinishedImport; u != nil && v.State == "importing" && !u.Interrupted.IsZero() {
		return "Import interrupted"
	}
	if text != "Online" {
		return text
	}
	if len(v.Replicas) > 0 {
		text += fmt.Sprintf(", %d of %d copies", copiesInSync(v), len(v.Replicas))
	}
	switch {
	case !v.ContractMet:
		text += ", durability NOT MET"
	case v.RecoveryPoint.MissedSince != nil && v.Policy.RecoveryPointSeconds > 0:
		text += ", recovery point MISSED"
	}
	return text
}

func copiesInSync(v api.Volume) (n int) {
	for _, r := range v.Replicas {
		if r.InSync {
			n++
		}
	}
	return n
}

// printSurvival adds to a volume's description what it survives, and any unacknowledged loss.
func printSurvival(w io.Writer, v api.Volume) {
	if v.Survives.Text != "" { // an older release does not say
		view.Row(w, "Survives now", v.Survives.Text)
	}
	if lost := v.LostWrites; lost != nil {
		view.Row(w, "Writes may be lost", view.When(&lost.Last)+": "+lost.Reason)
		view.Row(w, "", "after checking the data, run: isergate problem acknowledge writes_lost "+v.Name)
	}
}

func printVolumeRecovery(w io.Writer, checks []api.RecoveryCheck) {
	for _, c := range checks {
		text := "not yet"
		if !c.Proved.IsZero() {
			text = view.When(&c.Proved)
		}
		if text += " from " + c.Source(); c.Detail != "" {
			text += "; " + c.Result + ": " + c.Detail
		}
		view.Row(w, "Restore tested", text)
	}
}

func printLineage(w io.Writer, v api.Volume) {
	if v.Import != nil {
		view.Row(w, "Import", importSummary(v.Import))
	} else if u := v.UnfinishedImport; u != nil && u.Source != "" {
		view.Row(w, "Import", fmt.Sprintf("unfinished, from %q", u.Source))
	}
	if v.Origin != nil {
		view.Row(w, "Origin", view.OriginOf(v.Origin))
	}
	if v.History.Seconds > 0 {
		view.Row(w, "History", view.WindowOf(v.History))
	}
	if s := v.Snapshots; s.Count > 0 {
		view.Row(w, "Snapshots", fmt.Sprintf("%d; the latest is %s, of %s", s.Count, s.Latest, view.When(s.LatestTime)))
	}
	if v.Snapshots.Damaged > 0 {
		view.Row(w, "Damaged snapshots", fmt.Sprintf(`%d: see "isergate snapshot list %s"`, v.Snapshots.Damaged, v.Name))
	}
	if s := v.Snapshots; s.Clones > 0 {
		view.Row(w, "Clones", api.AndTrash(fmt.Sprint(s.Clones-s.TrashedClones), s.TrashedClones))
	}
}

func printVolume(w io.Writer, v api.Volume, details bool) {
	view.Row(w, "Name", v.Name)
	view.Row(w, "UUID", v.UUID)
	printTrash(w, v.Trash)
	view.Row(w, "NAA", view.Dash(v.NAA))
	view.PrintLabels(w, v.Labels)
	view.Row(w, "Size", fmt.Sprintf("%s, blocks of %d bytes", view.Size(v.SizeBytes), v.BlockSize))
	state := plainState(v)
	if v.Reason != "" {
		state += ": " + errtext.Plain(v.Reason)
	}
	if v.BucketDownSince != nil {
		state += "; bucket unreachable since " + view.When(v.BucketDownSince) + ": uncached reads wait, and the dirty backlog grows"
	}
	if v.BucketFullSince != nil {
		state += "; bucket full since " + view.When(v.BucketFullSince) + ": " + api.FreeSpaceAdvice
	}
	view.Row(w, "State", state)
	if d := v.Diagnosis; d != nil {
		view.Row(w, "Latency", strings.TrimSpace(d.Text+" "+d.Remedy))
	}
	if p99 := v.Load.P99LatencySeconds; p99 > 0 {
		view.Row(w, "99th percentile", cmdshared.LatencyCell(p99))
	}
	policy := presetOf(v) + ": " + policyOf(v)
	if p := v.WantedPolicy; p != nil {
		policy += fmt.Sprintf(", lowered from ack=%s flush=%s, which needs a cluster", p.Ack, p.Flush)
	}
	if v.WriteThrough {
		policy += ", write cache switched off by an initiator"
	}
	view.Row(w, "Durability", policy)
	view.Row(w, "Guarantee", v.Contract)
	view.Row(w, "Protected", view.Yes(v.Protected))
	printRecoveryPoint(w, v.RecoveryPoint)
	printSurvival(w, v)
	who := "this node"
	if v.Owner != "" {
		view.Row(w, "Served by", "node "+cmp.Or(v.OwnerName, view.ShortID(v.Owner)))
		if v.PreferredOwner != "" {
			view.Row(w, "Preferred node", cmp.Or(v.PreferredOwnerName, view.ShortID(v.PreferredOwner)))
		}
		if synced := copiesInSync(v); synced > 1 {
			who = fmt.Sprintf("all %d replicas", synced)
		}
	}
	printVolumeMirrors(w, v.Mirrors)
	printVolumeRecovery(w, v.Recovery)
	view.Row(w, "Dirty", fmt.Sprintf("%s of %s, oldest %s", view.Size(v.DirtyBytes), view.Size(v.DirtyBudgetBytes), view.When(v.OldestDirty)))
	if v.WritersSlowed {
		view.Row(w, "Writers", "throttled since "+view.When(v.WritersSlowedSince)+": the dirty budget is nearly exhausted")
	}
	view.Row(w, "Forecast", view.Forecast(v.Forecast, who))
	if v.DestageFailing != nil {
		view.Row(w, "Uploads", "failing since "+view.When(v.DestageFailing))
	}
	view.Row(w, "Bucket", api.ReadableURLs(v.Bucket))
	printStorage(w, v.Storage)
	if v.LastObjectError != "" && !strings.Contains(v.Reason, v.LastObjectError) {
		view.Row(w, "Last bucket error", errtext.Plain(v.LastObjectError))
	}
	if !strings.Contains(v.Reason, v.BucketDamage) {
		view.Row(w, "Bucket damaged", errtext.Plain(v.BucketDamage))
	}
	printEncoding(w, v.Encoding)
	printCache(w, v)
	printLimits(w, v)
	printLineage(w, v)
	view.Row(w, "Attached to", view.Mappings(v.Mappings, false))
	printReservations(w, v.Reservations)
	if details {
		printVolumeDetails(w, v)
	}
}

func printVolumeDetails(w io.Writer, v api.Volume) {
	view.Row(w, "Mapped at", view.Mappings(v.Mappings, true))
	view.Row(w, "Engine state", stateWord(v))
	met := view.Yes(v.ContractMet)
	if v.ContractMet && v.RecoveryPoint.MissedSince != nil {
		met += " for ack and flush, but the recovery point is MISSED"
	}
	view.Row(w, "Durability met", met)
	view.Row(w, "Epoch, generation", fmt.Sprintf("%d, %d", v.Epoch, v.Generation))
	view.PrintWatermarks(w, v.Watermarks)
	for _, m := range v.Mirrors {
		view.Row(w, "Watermark of "+m.Name, fmt.Sprintf("LSN %d, %s", m.Watermark.LSN, view.When(m.Watermark.Time)))
	}
}

func printReservations(w io.Writer, r *api.Reservations) {
	if r == nil {
		return
	}
	until := "cleared when the gateway restarts"
	if r.SurviveRestart {
		until = "survives a restart"
	}
	view.Row(w, "Reservation", r.Type+"; "+until)
	for _, g := range r.Registrants {
		who := fmt.Sprintf("%s (ISID %s) at %s, key %s", g.Initiator, g.ISID, g.Target, g.Key)
		if g.Holder {
			who += ", holder"
		}
		view.Row(w, "Registered", who)
	}
}
