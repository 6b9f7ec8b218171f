package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/exercise"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
)

const exerciseHelp = `

--exercise also tests the running site on a scratch volume: fencing, verified I/O over each
transport of each node, planned moves, mirrors, and a restore from the bucket. It prints rates and
the limiting part. A step that cannot run is "not tested"; a stopped gateway is a failure. With --api
and an admin token it runs from another machine.

The report also qualifies RDMA adapters. It lists those of this machine and of each node, warns if
their error counters rise, and gives each transport's CPU time per GB of cached reads. Its last line
says whether iSER was tested on adapters, only in software, or not at all. That does not change the
exit status. Run it on a host, so that the data crosses the network.

It purges the volume, also after an interruption. If it is killed, the next run on that machine does,
or any run an hour after its planned end.`

func runExercise(ctx context.Context, c *cli.Env, file, dataDir string, o exercise.Options) error {
	if o.Duration < time.Second || o.Duration > 24*time.Hour {
		return api.Errorf(api.CodeInvalid, "--duration %v: use 1s to 24h", o.Duration)
	}
	if limit := units.Size(o.MaxBytes); limit < 16*units.MiB || limit > 64*units.GiB {
		return api.Errorf(api.CodeInvalid, "--max-written %v: use 16MiB to 64GiB", limit)
	}
	connect := c.Connect
	o.Machine = []doctor.Finding{{Check: "machine", Result: exercise.NotTested, Detail: `run "isergate doctor" on each node to check its limits, clock and problems`}}
	if strings.HasPrefix(c.API, "unix:") || file != "" || dataDir != "" {
		settings, edits, err := doctorConfig(ctx, c, file, dataDir, true)
		if err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		if o.Machine = append(doctor.Run(ctx, &settings), edits...); ctx.Err() != nil {
			return ctx.Err()
		}
		connect = func() (*api.Client, error) { return c.NewClient("unix:"+settings.API.Socket, api.ClientOptions{}) }
	}
	node, err := connect()
	if err != nil {
		return err
	}
	defer node.Close()
	for _, name := range []string{"AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID"} {
		// A store's error may quote these. Removing a short one would garble ordinary words.
		if value := os.Getenv(name); len(value) >= 12 {
			o.Secrets = append(o.Secrets, value)
		}
	}
	o.OnStep = func(name string) { c.Note("step: %s", name) }
	report := exercise.Run(ctx, node, o)
	if err := c.Print(report, func(w io.Writer) { printExercise(w, report) }); err != nil || report.Result == exercise.Passed {
		return err
	}
	if report.Result == exercise.Interrupted {
		return ctx.Err()
	}
	for _, f := range report.Checks {
		if f.Result == doctor.Failed {
			return fmt.Errorf("the check %q failed: %s", f.Check, strings.ReplaceAll(f.Detail, "\n", "; "))
		}
	}
	return errors.New("no portal could be tested from this machine: see the report")
}

func printExercise(w io.Writer, r exercise.Report) {
	printFindings(w, r.Checks)
	printAdapters(w, r.Adapters)
	if len(r.Rates) > 0 {
		fmt.Fprintln(w)
		view.Row(w, "NODE", "PORTAL", "TRANSPORT", "WRITE MB/s", "TO BUCKET MB/s", "READ MB/s", "4K READ IOPS", "4K SYNC WRITE",
			"NODE CPU s/GB", "CLIENT CPU s/GB", "VERIFIED")
	}
	for _, x := range r.Rates {
		if x.Forwarded {
			x.Transport += " (forwarded)"
		}
		view.Row(w, x.Node, x.Portal, x.Transport, fmt.Sprintf("%.1f", x.WriteMBps), fmt.Sprintf("%.1f", x.UploadMBps), fmt.Sprintf("%.1f", x.ReadMBps),
			fmt.Sprintf("%.0f", x.ReadIOPS), brief(time.Duration(x.SyncSeconds*float64(time.Second))), cpuCost(x.NodeCPU), cpuCost(x.ClientCPU), view.Size(x.VerifiedBytes))
	}
	fmt.Fprintln(w)
	if r.Version != "" {
		view.Row(w, "GATEWAY", r.Version)
	}
	if r.Limit != nil {
		view.Row(w, "LIMITING PART", r.Limit.Part+": "+r.Limit.Detail)
	}
	view.Row(w, "WRITTEN", fmt.Sprintf("%s of at most %s, in %.0f s", view.Size(r.WrittenBytes), view.Size(r.MaxBytes), r.Seconds))
	view.Row(w, "VERIFIED", view.Size(r.VerifiedBytes)+" read back and compared")
	for _, what := range r.Remains {
		view.Row(w, "REMAINS", what)
	}
	view.Row(w, "ISER", r.ISER.Detail)
	view.Row(w, "RESULT", fmt.Sprintf("%s: %d ok, %s, %d failed, %d not tested; %s", r.Result,
		r.Count(doctor.OK), units.Count(r.Count(doctor.Warning), "warning"), r.Count(doctor.Failed), r.Count(exercise.NotTested), r.ISER.Summary))
}

func cpuCost(secondsPerGB float64) string {
	if secondsPerGB == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", secondsPerGB)
}

func printAdapters(w io.Writer, adapters []exercise.Adapter) {
	if len(adapters) == 0 {
		return
	}
	fmt.Fprintln(w)
	view.Row(w, "MACHINE", "ADAPTER", "MODEL", "FIRMWARE", "DRIVER", "KERNEL", "LINK", "MTU")
	for _, a := range adapters {
		name, rate := fmt.Sprintf("%s/%d", a.Device, a.Port), cmp.Or(a.Rate, "up")
		if !a.Used {
			name += " (not used)"
		}
		if !a.Active {
			rate = "down"
		}
		var mtus []string
		for _, netdev := range slices.Sorted(maps.Keys(a.MTUs)) {
			if a.MTUs[netdev] > 0 {
				mtus = append(mtus, fmt.Sprintf("%d (%s)", a.MTUs[netdev], netdev))
			}
		}
		view.Row(w, a.Machine, name, cmp.Or(a.Model, "-"), cmp.Or(a.Firmware, "-"), cmp.Or(a.Driver, "-"), a.Kernel, a.Link+", "+rate, cmp.Or(strings.Join(mtus, ", "), "-"))
	}
}
