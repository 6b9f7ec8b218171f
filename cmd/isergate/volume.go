package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/errtext"
)

func (c *cli) volume() *cobra.Command {
	return group("volume", "Create, change, protect and restore volumes", c.volumeCreate(), c.volumeList(), c.volumeCoverage(), c.volumeShow(), c.volumeResize(), c.volumeRename(), c.volumeMove(), c.volumeRelease(), c.volumeLabel(), c.volumeDelete(),
		c.volumeSet(), c.volumePrefetch(), c.volumeWait(), c.volumeGC(), c.volumeVerify(), c.volumeRepair(), c.volumeAcceptLoss(), c.volumeUnreserve(), c.volumeRestore(), c.volumeImport(), c.volumeCancelImport(), c.volumeExport(),
		c.volumeClone(), c.volumeFlatten(), c.volumeRevert(), c.volumeRollback(), c.volumeHistory(), c.volumeAttach(), c.volumeDetach(), c.volumeAttachments(), c.volumeUndelete())
}

// createFlags are the flags of a command that creates a volume.
type createFlags struct {
	*settingFlags
	bytes   sizeFlag
	block   blockFlag
	target  string
	lun     func() *int
	encrypt encryptFlag
}

func addCreateFlags(cmd *cobra.Command, sizeUsage string) *createFlags {
	f := &createFlags{block: 512, lun: lunFlag(cmd), settingFlags: addSettingFlags(cmd)}
	cmd.Flags().Var(&f.bytes, "size", sizeUsage)
	cmd.Flags().Var(&f.block, "block-size", "logical block `SIZE`: 512 or 4K")
	cmd.Flags().StringVar(&f.target, "target", "", "map the volume to this target, creating the target if needed")
	f.encrypt = addEncryptFlag(cmd.Flags())
	return f
}

func (f *createFlags) request(ctx context.Context, node *api.Client, name string) api.CreateVolume {
	f.setLevels(f.durability.forNew())
	r := f.create()
	r.Name, r.SizeBytes, r.BlockSize = name, wholeBlocks(int64(f.bytes.Size), int32(f.block)), int32(f.block)
	r.Target, r.LUN = f.target, f.lun()
	f.encrypt.apply(ctx, node, &r)
	return r
}

func (c *cli) volumeCreate() *cobra.Command {
	cmd := c.withDetails(&cobra.Command{
		Use: "create NAME --size SIZE", Short: "Create a volume, with --host as a disk of that host", Args: cobra.ExactArgs(1),
		Long: "Create a volume. With --host, attach it to a host from \"isergate host add\", and print what to run there.\n\n" + durabilityHelp,
	})
	host, repeat := addHostFlag(cmd), addIfNotExists(cmd, "volume")
	flags := addCreateFlags(cmd, "1MiB to 64TiB, thin; for example 10GiB")
	if err := cmd.MarkFlagRequired("size"); err != nil {
		panic(err) // the flag is defined above
	}
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := host.check(ctx, node); err != nil {
			return err
		}
		r := flags.request(ctx, node, args[0])
		if *repeat {
			if v, err := node.Volume(ctx, r.Name); err == nil && v.UnfinishedImport == nil {
				c.checkEncryption(ctx, node, v, flags.encrypt)
				r.Encrypt = r.Encrypt || v.Encoding.Encrypted && !flags.encrypt.declined() // the default may have changed since
				return c.repeatVolume(ctx, node, v, r, host)
			} else if err != nil && api.CodeOf(err) != api.CodeNotFound {
				return err
			}
		}
		v, err := node.CreateVolume(ctx, r)
		if err != nil {
			return err
		}
		c.checkEncryption(ctx, node, v, flags.encrypt)
		attached, err := host.attach(ctx, node, &v)
		if err != nil {
			return err
		}
		c.noteRounding(int64(flags.bytes.Size), v)
		return c.printNewVolume(ctx, node, v, "created", attached)
	})
	return cmd
}

// printNewVolume says how a volume came about, and what its host needs, if it has one.
func (c *cli) printNewVolume(ctx context.Context, node *api.Client, v api.Volume, how string, attached *api.Attachment) error {
	c.warnOfUnmetPolicy(v)
	c.warnOfFewCopies(ctx, node, v)
	if v.BucketDownSince != nil {
		c.warn("bucket unreachable for volume %s; writes stay in this node's journal until it is reachable: see \"isergate status\"", v.Name)
	}
	if v.BucketFullSince != nil {
		c.warn("bucket full for volume %s; writes stay in this node's journal until it has room: see \"isergate status\"", v.Name)
	}
	return c.print(v, func(w io.Writer) {
		fmt.Fprintf(w, "Volume %s (%s) of %s %s", v.Name, v.UUID, size(v.SizeBytes), how)
		for _, m := range v.Mappings {
			if m.Host != "" {
				fmt.Fprintf(w, ", attached to %s", hostOf(m.HostName, m.Host))
			} else {
				fmt.Fprintf(w, ", LUN %d of %s", m.LUN, m.Target)
			}
		}
		fmt.Fprintf(w, ", with %s.\n", c.durabilityOf(v))
		if attached != nil && attached.HostName != "" {
			printHostSteps(w, *attached, how == "created")
		} else if attached != nil {
			printAttachment(w, *attached)
		}
	})
}

func (c *cli) volumeList() *cobra.Command {
	var labels []string
	var trash bool
	var by *sortFlag
	cmd := &cobra.Command{
		Use: "list", Short: "List volumes, or rank them by load", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			filter := api.VolumeFilter{Labels: labels, Deleted: api.DeletedInclude}
			if trash {
				filter.Deleted = api.DeletedOnly
			}
			volumes, err := node.ListVolumes(ctx, filter)
			if err != nil {
				return err
			}
			if trash {
				return c.print(volumes, func(w io.Writer) {
					printDeletedVolumes(w, volumes)
					if len(labels) == 0 { // the bucket keeps no labels
						printUnpurged(w, c.unpurged(ctx, node))
					}
				})
			}
			volumes, deleted := withoutTrash(volumes)
			if by.measure != "" {
				return c.printRankedVolumes(volumes, by)
			}
			return c.print(volumes, func(w io.Writer) {
				printVolumes(w, qualifySurvival(ctx, node, volumes), c.details)
				printTrashLine(w, deleted)
			})
		}),
	}
	cmd.Flags().BoolVar(&trash, "deleted", false, "list the volumes that can be undeleted instead; JSON has only those with a purge date")
	cmd.Flags().StringArrayVarP(&labels, "label", "l", nil, "list only volumes with this label, `KEY[=VALUE]`; repeat it to require several")
	by = addSortFlag(cmd, "iops", "throughput", "latency")
	c.withDetails(cmd).MarkFlagsMutuallyExclusive("sort", "details")
	cmd.MarkFlagsMutuallyExclusive("sort", "deleted")
	c.listsFromBucket(cmd, c.printStoredVolumes)
	for _, needsGateway := range []string{"deleted", "label", "sort", "details"} {
		cmd.MarkFlagsMutuallyExclusive("from", needsGateway)
	}
	return cmd
}

func printVolumes(w io.Writer, volumes []api.Volume, details bool) {
	if details {
		row(w, "NAME", "SIZE", "ACK", "FLUSH", "ON-UNMET", "STATE", "CONTRACT", "SURVIVES", "OWNER", "DIRTY", "MAPPED AT")
	} else {
		row(w, "NAME", "SIZE", "STATE", "DURABILITY", "SURVIVES", "OWNER", "DIRTY", "ATTACHED TO")
	}
	for _, v := range volumes {
		survives, owner := dash(v.Survives.Text), dash(cmp.Or(v.OwnerName, shortID(v.Owner)))
		if details {
			row(w, v.Name, size(v.SizeBytes), v.Policy.Ack, v.Policy.Flush, v.Policy.OnUnmet, stateWord(v)+lossMark(v), contractWord(v), survives, owner, size(v.DirtyBytes), mappings(v.Mappings, true))
		} else {
			row(w, v.Name, size(v.SizeBytes), plainState(v)+importMark(v)+lossMark(v), presetOf(v), survives, owner, size(v.DirtyBytes), mappings(v.Mappings, false))
		}
	}
}

// mappings lists hosts, and the LUNs that belong to none. With details it lists all as LUNs.
func mappings(all []api.Mapping, details bool) string {
	var at []string
	for _, m := range all {
		place := fmt.Sprintf("%s/%d", m.Target, m.LUN)
		if m.Host != "" && !details {
			place = hostOf(m.HostName, m.Host)
		}
		at = append(at, place+readOnlyMark(m.ReadOnly))
	}
	return list(at)
}

func (c *cli) volumeShow() *cobra.Command {
	return c.withDetails(&cobra.Command{
		Use: "show NAME", Short: "Show a volume's state, hosts, and what its data survives", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			v, err := node.Volume(ctx, args[0])
			if err != nil {
				return err
			}
			return c.print(v, func(w io.Writer) { printVolume(w, qualifySurvival(ctx, node, []api.Volume{v})[0], c.details) })
		}),
	})
}

// stateWord is the state, told apart from the policy of the same name: only with that are writes
// acknowledged below what was asked for.
func stateWord(v api.Volume) string {
	if v.State == "degraded" && v.Policy.OnUnmet != "degrade" {
		return "unmet"
	}
	return v.State
}

// contractWord includes a recovery point only if the policy sets one.
func contractWord(v api.Volume) string {
	switch {
	case !v.ContractMet:
		return "NOT MET"
	case v.RecoveryPoint.MissedSince != nil && v.Policy.RecoveryPointSeconds > 0:
		return "recovery point MISSED"
	}
	return "met"
}

func formatSeconds(s float64) string {
	return units.FormatDuration(time.Duration(math.Round(s * float64(time.Second))))
}

func policyOf(v api.Volume) string {
	text := fmt.Sprintf("ack=%s flush=%s on-unmet=%s", v.Policy.Ack, v.Policy.Flush, v.Policy.OnUnmet)
	if s := v.Policy.RecoveryPointSeconds; s > 0 {
		text += " recovery-point=" + formatSeconds(s)
	}
	return text
}

func printRecoveryPoint(w io.Writer, r api.RecoveryPoint) {
	switch {
	case r.MissedSince != nil:
		row(w, "Recovery point", fmt.Sprintf("%s; MISSED since %s", formatSeconds(r.Seconds), when(r.MissedSince)))
	case r.Misses > 0:
		row(w, "Recovery point", fmt.Sprintf("%s; met now, missed %s", formatSeconds(r.Seconds), units.Count(int(r.Misses), "time")))
	case r.Seconds > 0:
		row(w, "Recovery point", formatSeconds(r.Seconds))
	}
}

func printVolume(w io.Writer, v api.Volume, details bool) {
	row(w, "Name", v.Name)
	row(w, "UUID", v.UUID)
	printTrash(w, v.Trash)
	row(w, "NAA", dash(v.NAA))
	printLabels(w, v.Labels)
	row(w, "Size", fmt.Sprintf("%s, blocks of %d bytes", size(v.SizeBytes), v.BlockSize))
	state := plainState(v)
	if v.Reason != "" {
		state += ": " + errtext.Plain(v.Reason)
	}
	if v.BucketDownSince != nil {
		state += "; bucket unreachable since " + when(v.BucketDownSince) + ": uncached reads wait, and the dirty backlog grows"
	}
	if v.BucketFullSince != nil {
		state += "; bucket full since " + when(v.BucketFullSince) + ": " + api.FreeSpaceAdvice
	}
	row(w, "State", state)
	if d := v.Diagnosis; d != nil {
		row(w, "Latency", strings.TrimSpace(d.Text+" "+d.Remedy))
	}
	policy := presetOf(v) + ": " + policyOf(v)
	if p := v.WantedPolicy; p != nil {
		policy += fmt.Sprintf(", lowered from ack=%s flush=%s, which needs a cluster", p.Ack, p.Flush)
	}
	if v.WriteThrough {
		policy += ", write cache switched off by an initiator"
	}
	row(w, "Durability", policy)
	row(w, "Guarantee", v.Contract)
	row(w, "Protected", yes(v.Protected))
	printRecoveryPoint(w, v.RecoveryPoint)
	printSurvival(w, v)
	who := "this node"
	if v.Owner != "" {
		row(w, "Served by", "node "+cmp.Or(v.OwnerName, shortID(v.Owner)))
		if v.PreferredOwner != "" {
			row(w, "Preferred node", cmp.Or(v.PreferredOwnerName, shortID(v.PreferredOwner)))
		}
		if synced := copiesInSync(v); synced > 1 {
			who = fmt.Sprintf("all %d replicas", synced)
		}
	}
	printVolumeMirrors(w, v.Mirrors)
	printVolumeRecovery(w, v.Recovery)
	row(w, "Dirty", fmt.Sprintf("%s of %s, oldest %s", size(v.DirtyBytes), size(v.DirtyBudgetBytes), when(v.OldestDirty)))
	if v.WritersSlowed {
		row(w, "Writers", "throttled since "+when(v.WritersSlowedSince)+": the dirty budget is nearly exhausted")
	}
	row(w, "Forecast", forecast(v.Forecast, who))
	if v.DestageFailing != nil {
		row(w, "Uploads", "failing since "+when(v.DestageFailing))
	}
	row(w, "Bucket", api.ReadableURLs(v.Bucket))
	printStorage(w, v.Storage)
	if v.LastObjectError != "" && !strings.Contains(v.Reason, v.LastObjectError) {
		row(w, "Last bucket error", errtext.Plain(v.LastObjectError))
	}
	if !strings.Contains(v.Reason, v.BucketDamage) {
		row(w, "Bucket damaged", errtext.Plain(v.BucketDamage))
	}
	printEncoding(w, v.Encoding)
	printCache(w, v)
	printLimits(w, v)
	printLineage(w, v)
	row(w, "Attached to", mappings(v.Mappings, false))
	printReservations(w, v.Reservations)
	if details {
		printVolumeDetails(w, v)
	}
}

func printVolumeDetails(w io.Writer, v api.Volume) {
	row(w, "Mapped at", mappings(v.Mappings, true))
	row(w, "Engine state", stateWord(v))
	met := yes(v.ContractMet)
	if v.ContractMet && v.RecoveryPoint.MissedSince != nil {
		met += " for ack and flush, but the recovery point is MISSED"
	}
	row(w, "Contract met", met)
	row(w, "Epoch, generation", fmt.Sprintf("%d, %d", v.Epoch, v.Generation))
	printWatermarks(w, v.Watermarks)
	for _, m := range v.Mirrors {
		row(w, "Watermark of "+m.Name, fmt.Sprintf("LSN %d, %s", m.Watermark.LSN, when(m.Watermark.Time)))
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
	row(w, "Reservation", r.Type+"; "+until)
	for _, g := range r.Registrants {
		who := fmt.Sprintf("%s (ISID %s) at %s, key %s", g.Initiator, g.ISID, g.Target, g.Key)
		if g.Holder {
			who += ", holder"
		}
		row(w, "Registered", who)
	}
}

func (c *cli) volumeUnreserve() *cobra.Command {
	return &cobra.Command{
		Use: "unreserve NAME", Short: "Clear a volume's stale persistent reservations", Args: cobra.ExactArgs(1),
		Long: `Clear a volume's persistent reservation and all registrations, for example after the holder was retired.
Connected initiators are notified and must register again: a running host cluster may stop using the volume.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			was, err := node.ClearReservations(ctx, args[0])
			if err != nil {
				return err
			}
			return c.print(was, func(w io.Writer) {
				fmt.Fprintf(w, "Reservations of volume %s cleared. Removed: %s.\n", args[0], was)
			})
		}),
	}
}

func (c *cli) volumeResize() *cobra.Command {
	return &cobra.Command{
		Use: "resize NAME [+]SIZE", Short: "Grow a volume online, to SIZE or by +SIZE", Args: cobra.ExactArgs(2),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			text, relative := strings.CutPrefix(args[1], "+")
			bytes, err := units.ParseSizeUp(text)
			if err != nil {
				return api.Errorf(api.CodeInvalid, "%w", err)
			}
			v, err := node.Volume(ctx, args[0])
			if err != nil {
				return err
			}
			asked := int64(bytes)
			if relative {
				asked += min(v.SizeBytes, math.MaxInt64-asked)
			}
			if v, err = node.ChangeVolume(ctx, v.UUID, api.ChangeVolume{SizeBytes: new(wholeBlocks(asked, v.BlockSize))}); err != nil {
				return err
			}
			c.noteRounding(asked, v)
			if _, err := strconv.Atoi(text); err == nil && relative && bytes < 1<<20 {
				c.warn("+%s has no unit, so it means bytes: for gibibytes, use +%[1]sG", text)
			}
			return c.print(v, func(w io.Writer) {
				fmt.Fprintf(w, "Volume %s is now %s.\n", v.Name, size(v.SizeBytes))
				printResizeSteps(w, v)
			})
		}),
	}
}

func (c *cli) volumeDelete() *cobra.Command {
	var purge, lost bool
	var purgeAfter func() *float64
	cmd := &cobra.Command{
		Use: "delete NAME...", Short: "Delete volumes from the gateway; the bucket keeps them unless --purge", Args: cobra.MinimumNArgs(1),
		Long: `Delete a volume from the gateway. It must not be mapped or protected. "isergate volume undelete" brings it
back until it is purged. Usually, set that time with --purge-after.

Without a flag, all acknowledged writes are uploaded first, and you pay for the volume's space until
"isergate bucket purge". Deleting a fenced volume discards its dirty data (see "isergate volume show"),
because the bucket belongs to a newer owner.
With a scoped token, a deletion without a flag means --purge-after 3650d.

If one of several volumes cannot be deleted, the others still are, and the exit code is 1.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, names []string) error {
			var failed []error
			for _, name := range names {
				outcome, err := c.deleteVolume(ctx, node, name, api.DeleteVolume{Purge: purge, Lost: lost, PurgeAfterSeconds: purgeAfter()})
				if err == nil && c.output != "json" {
					fmt.Fprintln(c.stdout, outcome)
				} else if err != nil {
					failed = append(failed, err)
				}
				if ctx.Err() != nil || api.Unreachable(err) {
					return cmp.Or(errors.Join(failed...), ctx.Err())
				}
			}
			if len(failed) > 0 || c.output != "json" {
				return errors.Join(failed...)
			}
			return c.done("")
		}),
	}
	purgeAfter = secondsFlag(cmd.Flags(), "purge-after", `keep it for "volume undelete" this long, such as 7d, and then purge it`)
	cmd.Flags().BoolVar(&lost, "lost", false, "force deletion, discarding writes not yet uploaded, even if no in-sync replica is online")
	cmd.Flags().BoolVar(&purge, "purge", false, "delete its objects and snapshots in the bucket too; its clones are not affected")
	return cmd
}

// deleteVolume deletes one volume, and says what became of its data.
func (c *cli) deleteVolume(ctx context.Context, node *api.Client, name string, r api.DeleteVolume) (string, error) {
	v, err := node.Volume(ctx, name)
	if err != nil && api.CodeOf(err) != api.CodeConflict { // with that one the deletion itself says more
		return "", err
	}
	if r.PurgeAfterSeconds != nil {
		if err != nil {
			return "", err
		}
		return trashVolume(ctx, node, v, r)
	}
	defer c.volumeProgress(ctx, node, "delete", name)()
	outcome := deleted(name, v, r.Purge)
	if r.Lost && !r.Purge && v.State != "fenced" {
		outcome += " Discarded " + v.Discarded() + "."
	}
	if recorded := !r.Purge && !r.Lost && v.State == "available" && v.BucketDownSince == nil; recorded {
		outcome += fmt.Sprintf("\nTo bring it back: isergate volume undelete %s\nTo stop paying for it: isergate bucket purge %[1]s", v.UUID)
	}
	if err := node.DeleteVolume(ctx, name, r); err != nil || v.UUID == "" {
		return outcome, err
	}
	return trashed(ctx, node, v, outcome), nil // a token's deletion may only have been put off
}

// deleted says what became of a volume that was v before.
func deleted(name string, v api.Volume, purge bool) string {
	switch {
	case purge && v.Snapshots.Clones > 0:
		return fmt.Sprintf("Volume %s deleted. The bucket keeps what its clones need, until they are purged or flattened.", name)
	case purge, v.State == "importing":
		return fmt.Sprintf("Volume %s deleted and its objects purged.", name)
	case v.State == "fenced" && v.DirtyBytes > 0:
		return fmt.Sprintf("Volume %s deleted here; the bucket keeps the newer owner's data. %s that only this node's journal held are lost.", name, size(v.DirtyBytes))
	case v.BucketDownSince != nil:
		return fmt.Sprintf("Volume %s deleted. Its bucket was unreachable; if that is lost, only what a mirror or copy has remains.", name)
	}
	return fmt.Sprintf("Volume %s deleted; the bucket keeps it.", name)
}

// volumeProgress prints how far a volume is from the bucket while something waits for it.
func (c *cli) volumeProgress(ctx context.Context, node *api.Client, what, name string) (stop func()) {
	return c.meter(func() reading {
		v, err := node.Volume(ctx, name)
		if err == nil && v.DirtyBytes == 0 && v.BucketDownSince != nil {
			return reading{text: fmt.Sprintf("%s: waiting for the bucket of %s, which is unreachable", what, v.Name)}
		}
		if err != nil || v.DirtyBytes == 0 {
			return reading{}
		}
		return backlog(fmt.Sprintf("%s: %s of %s are not in the bucket yet", what, size(v.DirtyBytes), v.Name), v.DirtyBytes)
	})
}

func (c *cli) volumeSet() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change a volume's durability, history, protection, cache mode or limits online", Args: cobra.ExactArgs(1),
		Long: `Change a volume's settings online. Omitted settings are unchanged, except that a higher
--ack also raises the flush level. Initiators are notified by a unit attention.

` + durabilityHelp,
	}
	f := addSettingFlags(cmd)
	cmd.MarkFlagsOneRequired(f.names()...)
	c.withDetails(cmd).RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		if f.durability.Durability != "" {
			v, err := node.Volume(ctx, args[0])
			if err != nil {
				return err
			}
			f.setLevels(f.durability.Levels(inCluster(v)))
		}
		r := f.change()
		var v api.Volume
		var err error
		changes, protects := r != api.ChangeVolume{}, cmd.Flags().Changed("protect")
		if changes {
			v, err = node.ChangeVolume(ctx, args[0], r)
		}
		// Protection is lifted first only for a request that is otherwise valid.
		if protects && !f.protect && api.ReasonOf(err) == api.ReasonVolumeProtected {
			if _, err = node.UnprotectVolume(ctx, args[0]); err == nil {
				v, err = node.ChangeVolume(ctx, args[0], r)
			}
		} else if err == nil && protects && f.protect {
			v, err = node.ProtectVolume(ctx, args[0])
		} else if err == nil && protects {
			v, err = node.UnprotectVolume(ctx, args[0])
		} else if !changes {
			v, err = node.Volume(ctx, args[0])
		}
		if err == nil && cmd.Flags().Changed("label") {
			v.Labels, err = node.ChangeLabels(ctx, args[0], api.ChangeLabels{Set: f.labels.set, Remove: f.labels.remove})
		}
		if err != nil {
			return err
		}
		return c.print(v, func(w io.Writer) {
			if changes {
				fmt.Fprintf(w, "Volume %s has %s, and a dirty budget of %s.\n%s\n", v.Name, c.durabilityOf(v), size(v.DirtyBudgetBytes), v.Contract)
			}
			if protects {
				fmt.Fprintf(w, "Protection of volume %s is %s.\n", v.Name, onOff(f.protect))
			}
			if r.HistorySeconds != nil {
				printHistorySet(w, v)
			}
			if r.ChangesLimits() {
				fmt.Fprintf(w, "Limits: %s.\n", limitsOf(v.Limits))
			}
			if r.Compress != nil {
				fmt.Fprintf(w, "Compression of new data is %s.\n", onOff(v.Encoding.Compress))
			}
			printLabels(w, f.labels.set)
			for _, key := range f.labels.remove {
				row(w, "Label", printable(key)+" removed")
			}
			switch f.cache {
			case api.CachePinned:
				fmt.Fprintf(w, "It is pinned, and loads in the background. To wait for that: isergate volume prefetch %s\n", v.Name)
			case api.CacheAuto:
				fmt.Fprintln(w, "It is not pinned.")
			}
		})
	})
	return cmd
}

func (c *cli) volumeWait() *cobra.Command {
	var level string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "wait NAME --level LEVEL", Short: "Wait until all writes acknowledged so far reach a level (the persistence barrier)", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if timeout <= 0 {
				return api.Errorf(api.CodeInvalid, "--timeout %s: use a time above zero", timeout)
			}
			stop := func() {}
			if level = strings.ToLower(level); level == "object" {
				stop = c.volumeProgress(ctx, node, "wait", args[0])
			}
			v, err := node.WaitVolume(ctx, args[0], api.WaitVolume{Level: level, TimeoutSeconds: timeout.Seconds()})
			stop()
			if err != nil {
				return err
			}
			if level == "object" && v.BucketDownSince != nil {
				c.warn("bucket unreachable for volume %s: see \"isergate status\"", v.Name)
			}
			return c.print(v, func(w io.Writer) {
				fmt.Fprintf(w, "All writes that volume %s acknowledged before this command are at level %s.\n", v.Name, level)
			})
		}),
	}
	cmd.Flags().StringVar(&level, "level", "", "local, quorum or object")
	cmd.Flags().Var(newDuration(&timeout, time.Minute), "timeout", "give up after this long, with exit code 1")
	if err := cmd.MarkFlagRequired("level"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

func (c *cli) volumeRename() *cobra.Command {
	return &cobra.Command{
		Use: "rename NAME NEW-NAME", Short: "Rename a volume; initiators are not affected", Args: cobra.ExactArgs(2),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			v, err := node.RenameVolume(ctx, args[0], api.RenameVolume{Name: args[1]})
			if err != nil {
				return err
			}
			return c.print(v, func(w io.Writer) { fmt.Fprintf(w, "Volume %s is now named %s.\n", args[0], v.Name) })
		}),
	}
}
