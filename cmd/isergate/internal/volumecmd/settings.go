package volumecmd

import (
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

// historyFlag is a duration that also takes "off".
type historyFlag struct{ *cli.DurationFlag }

func (f historyFlag) Set(text string) error {
	if strings.EqualFold(text, "off") {
		text = "0"
	}
	return f.DurationFlag.Set(text)
}

// settingFlags are the flags that "volume create", "clone", "import" and "set" share.
type settingFlags struct {
	flags *pflag.FlagSet

	ack, flush, onUnmet, cache    string
	recoveryPoint, history, burst time.Duration
	budget                        cli.SizeFlag
	bandwidth                     cmdshared.BandwidthFlag
	iops                          int64
	compress                      compressionFlag
	protect                       bool
	labels                        labelsFlag
	durability                    durabilityFlag
}

func addSettingFlags(cmd *cobra.Command) *settingFlags {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	f := &settingFlags{flags: flags, labels: labelsFlag{mayRemove: cmd.Name() == "set"}}
	// note returns the end of a help text, which differs between a new volume and an existing one.
	note := func(create, set string) string {
		return map[string]string{"create": create, "import": create, "set": set}[cmd.Name()]
	}
	usual := func(value string) string { return note(" (default "+value+")", "") }
	flags.Var(&f.durability, "durability", "fast, standard or offsite; it sets --ack and --flush"+usual("standard"))
	flags.StringVar(&f.ack, "ack", "", "level at which a write is acknowledged: memory, local, quorum or object"+usual("local; in a cluster, quorum"))
	flags.StringVar(&f.flush, "flush", "", "level that a flush or FUA write reaches, not below ack"+usual("local; in a cluster, quorum; ack if that is higher"))
	flags.StringVar(&f.onUnmet, "on-unmet", "", "action when a level is unavailable: block, error or degrade"+usual("block"))
	flags.Var(&f.budget, "dirty-budget", "limit on acknowledged data not yet uploaded; 0 uses the configured value, or else a quarter of the journal")
	flags.Var(cli.NewDuration(&f.recoveryPoint, 0), "recovery-point", "how old data may get before it is in the bucket, 1s to 24h; 0 uses cache.object_age"+usual("5s"))
	flags.Var(historyFlag{cli.NewDuration(&f.history, 0)}, "history", "keep past states for this long, 1min to 30d, for revert and clone with --at"+note("", "; off or 0 discards them"))
	flags.Int64Var(&f.iops, "max-iops", 0, "limit on reads and writes per second"+note("", "; 0 removes it"))
	flags.Var(&f.bandwidth, "max-bandwidth", "limit on bytes read and written per second, such as 100MiB"+note("", "; 0 removes it"))
	flags.Var(cli.NewDuration(&f.burst, 0), "burst", "how much unused allowance accumulates, as time at the limits; 1s at first")
	flags.Var(&f.compress, "compression", "compress with zstd and leave out zeros"+note(" (default on)", "; stored data is not rewritten"))
	flags.StringVar(&f.cache, "cache", "", "pinned keeps the whole volume in the read cache; auto allows eviction")
	flags.BoolVar(&f.protect, "protect", false, "refuse to delete, purge or roll back the volume, to shorten its history, or to unmap it from a logged-in host"+note("", "; undo with --protect=false"))
	flags.Var(&f.labels, "label", "set a label"+note("", ", or remove it with KEY-")+"; repeat it for several")
	for _, name := range []string{"recovery-point", "history", "burst"} {
		flags.Lookup(name).DefValue = "" // an omitted flag changes nothing
	}
	cmd.Flags().AddFlagSet(flags)
	cmd.MarkFlagsMutuallyExclusive("durability", "ack")
	cmd.MarkFlagsMutuallyExclusive("durability", "flush")
	return f
}

// setLevels turns a preset into --ack and --flush.
func (f *settingFlags) setLevels(ack, flush string) {
	if f.durability.Durability != "" {
		_, _ = f.flags.Set("ack", ack), f.flags.Set("flush", flush) // they take any text
	}
}

func (f *settingFlags) names() (all []string) {
	f.flags.VisitAll(func(x *pflag.Flag) { all = append(all, x.Name) })
	return all
}

// change leaves out protection and labels, which have their own requests.
func (f *settingFlags) change() api.ChangeVolume {
	return api.ChangeVolume{
		Ack: cli.IfGiven(f.flags, "ack", f.ack), Flush: cli.IfGiven(f.flags, "flush", f.flush), OnUnmet: cli.IfGiven(f.flags, "on-unmet", f.onUnmet),
		DirtyBudgetBytes: cli.IfGiven(f.flags, "dirty-budget", int64(f.budget.Size)), RecoveryPointSeconds: cli.IfGiven(f.flags, "recovery-point", f.recoveryPoint.Seconds()),
		HistorySeconds: cli.IfGiven(f.flags, "history", f.history.Seconds()), Cache: cli.IfGiven(f.flags, "cache", f.cache), Compress: f.compress.on,
		MaxIOPS: cli.IfGiven(f.flags, "max-iops", f.iops), MaxBytesPerSecond: cli.IfGiven(f.flags, "max-bandwidth", int64(f.bandwidth.Size)), BurstSeconds: cli.IfGiven(f.flags, "burst", f.burst.Seconds()),
	}
}

func (f *settingFlags) create() api.CreateVolume {
	return api.CreateVolume{
		Ack: f.ack, Flush: f.flush, OnUnmet: f.onUnmet, DirtyBudgetBytes: int64(f.budget.Size), RecoveryPointSeconds: f.recoveryPoint.Seconds(),
		HistorySeconds: f.history.Seconds(), Cache: f.cache, Compress: f.compress.on, Protected: f.protect, Labels: cli.IfGiven(f.flags, "label", f.labels.set),
		Limits: api.Limits{MaxIOPS: f.iops, MaxBytesPerSecond: int64(f.bandwidth.Size), BurstSeconds: f.burst.Seconds()},
	}
}

func (f *settingFlags) clone() api.CloneVolume {
	r := f.create()
	return api.CloneVolume{
		Ack: r.Ack, Flush: r.Flush, OnUnmet: r.OnUnmet, DirtyBudgetBytes: r.DirtyBudgetBytes, RecoveryPointSeconds: f.change().RecoveryPointSeconds,
		HistorySeconds: r.HistorySeconds, Cache: r.Cache, Compress: r.Compress, Protected: r.Protected, Labels: f.labels.set, Limits: r.Limits,
	}
}
