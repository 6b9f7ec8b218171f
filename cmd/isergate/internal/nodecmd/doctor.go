package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/exercise"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
)

func DoctorCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "doctor", Short: "Check limits, disks, bucket, clock and peers, and suggest remedies", Args: cobra.NoArgs,
		Long: `Check resource limits, disk space and sync latency, the bucket, the clock, and the problems and
peers of a running gateway. Run it on the gateway's machine, before the first start or at any
later time. It also checks that the gateway's user, and the unit of the installed service, can use
the directories and keys.

The exit status is 1 if a check has the result "failed", and otherwise 0. A problem of
severity critical or warning is "failed", and a notice has the result "warning".

A gateway that is not running is "skipped", so monitor its health with "isergate status --check".` + exerciseHelp,
	}
	file := cmd.Flags().String("config", "", "configuration file of the gateway (default: that of the installed service)")
	dataDir := cmd.Flags().String("data-dir", "", "data directory of the gateway, if it was given as a flag")
	exercising := cmd.Flags().Bool("exercise", false, "also test the bucket, disks, nodes and portals on a scratch volume")
	var duration time.Duration
	maxWritten := 2 * units.GiB
	cmd.Flags().Var(cli.NewDuration(&duration, 5*time.Minute), "duration", "with --exercise: time for the I/O over all portals")
	cmd.Flags().Var(&maxWritten, "max-written", "with --exercise: limit on the bytes written to the volume")
	cmd.RunE = c.Does(func(ctx context.Context, _ []string) error {
		if *exercising {
			return runExercise(ctx, c, *file, *dataDir, exercise.Options{Duration: duration, MaxBytes: int64(maxWritten)})
		}
		if cmd.Flags().Changed("duration") || cmd.Flags().Changed("max-written") {
			return api.Errorf(api.CodeInvalid, "--duration and --max-written need --exercise")
		}
		settings, edits, err := doctorConfig(ctx, c, *file, *dataDir, false)
		if err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		found := append(doctor.Run(ctx, &settings), edits...)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		skipped := slices.IndexFunc(found, func(f doctor.Finding) bool { return f.Check == "gateway" && f.Result == doctor.Skipped })
		stopped := skipped >= 0
		if stopped { // a running gateway reports its certificates itself
			found[skipped].Remedy = cmp.Or(c.StartAdvice("unix:"+settings.API.Socket), found[skipped].Remedy)
			for _, text := range gateway.CertificateWarnings(settings) {
				found = append(found, doctor.Finding{Check: "certificate", Result: doctor.Warning, Detail: text, Remedy: "see credential_expiring in the runbook"})
			}
		}
		err = c.Print(found, func(w io.Writer) {
			printFindings(w, found)
			if slices.ContainsFunc(found, func(f doctor.Finding) bool { return f.Result == doctor.Warning }) {
				fmt.Fprintln(w, `The result "warning" is advice, and does not change the exit status.`)
			}
			if stopped {
				fmt.Fprintln(w, "The gateway is not running, so its health was not checked.")
			}
		})
		if slices.ContainsFunc(found, func(f doctor.Finding) bool { return f.Result == doctor.Failed }) {
			return errors.New("at least one check failed")
		}
		return err
	})
	return cmd
}

func printFindings(w io.Writer, found []doctor.Finding) {
	view.Row(w, "CHECK", "RESULT", "DETAIL")
	for _, f := range found {
		view.Row(w, f.Check, f.Result, strings.ReplaceAll(f.Detail, "\n", "; "))
		if f.Remedy != "" {
			view.Row(w, "", "", "remedy: "+f.Remedy)
		}
	}
}

// doctorConfig returns the configuration to examine. That of a running gateway counts, because it
// includes the flags of "serve" and no later edits of the file. It also returns findings about such
// edits and about the rights of the gateway's user. With strict, it refuses to examine another gateway in place of a stopped one.
func doctorConfig(ctx context.Context, c *cli.Env, file, dataDir string, strict bool) (_ config.Config, edits []doctor.Finding, _ error) {
	socket, local := strings.CutPrefix(c.API, "unix:")
	if !local {
		return config.Config{}, nil, fmt.Errorf("cannot examine %s remotely: run doctor on that machine, or use \"isergate status --check\"", c.API)
	}
	named := file != "" || dataDir != ""
	if !named && (c.Packaged() || c.APIGiven() && cli.Installed() && c.API == cli.ServiceAddress()) {
		file = cli.PackagedConfig
	} else if !named && c.APIGiven() {
		dataDir = filepath.Dir(socket) // where a socket is by default
	}
	if file == cli.PackagedConfig { // resolve paths and credentials as the service does
		_ = os.Chdir(cli.PackagedHome)
		c.UseServiceEnvironment()
	} else {
		c.DefaultToServiceEnvironment()
	}
	var flags config.Flags
	if dataDir != "" {
		flags.DataDir = &dataDir
	}
	settings, err := cli.LoadConfig(file, flags)
	if err != nil {
		return settings, nil, err
	}
	if settings, _, err = gateway.WithSiteSettings(settings); err != nil {
		return settings, nil, err
	}
	running, found := runningConfig(ctx, c, settings)
	if c.APIGiven() && !cli.SameFile(socket, settings.API.Socket) {
		mismatch := fmt.Errorf("the configuration is that of the gateway at unix:%s, but --api or ISERGATE_API names %s: give only one of them", settings.API.Socket, c.API)
		if found && named {
			return settings, nil, mismatch
		}
		settings.API.Socket = socket
		if running, found = runningConfig(ctx, c, settings); found && named {
			if strict {
				return settings, nil, mismatch
			}
			c.Warn("%v; examining the gateway at %s", mismatch, c.API)
		}
	}
	examined := settings // the next start uses the file
	if found && file != cli.PackagedConfig {
		examined = running
	}
	edits = checkRightsInTime(ctx, &examined, file == cli.PackagedConfig, found)
	if !found {
		return settings, edits, nil
	}
	// For an older release, running is derived from settings, and Run reports its warnings.
	if file != "" && cli.SameFile(running.DataDir, settings.DataDir) && running.Warnings() == nil {
		edits = append(edits, doctor.UnmovedJournal(&settings)...)
	}
	if running.Encryption.KeyCommand == config.Redacted && settings.Encryption.KeyCommand != "" {
		running.Encryption = settings.Encryption
	}
	return running, edits, nil
}

// checkRightsInTime leaves a hung disk to the check of the disks.
func checkRightsInTime(ctx context.Context, settings *config.Config, packaged, running bool) []doctor.Finding {
	done := make(chan []doctor.Finding, 1)
	go func() { done <- cli.CheckRights(settings, packaged, running) }()
	ctx, cancel := context.WithTimeout(ctx, doctor.Timeout)
	defer cancel()
	select {
	case found := <-done:
		return found
	case <-ctx.Done():
		return []doctor.Finding{{Check: "permissions", Result: doctor.Skipped, Detail: fmt.Sprintf("no answer within %v", doctor.Timeout)}}
	}
}

// runningConfig returns the configuration of the gateway at the socket of settings, if one answers.
func runningConfig(ctx context.Context, c *cli.Env, settings config.Config) (running config.Config, found bool) {
	node, err := api.NewClient("unix:"+settings.API.Socket, api.ClientOptions{})
	if err != nil {
		return running, false
	}
	defer node.Close()
	ctx, cancel := context.WithTimeout(ctx, doctor.Timeout)
	defer cancel()
	if told, err := node.NodeConfig(ctx); err == nil && yaml.Unmarshal([]byte(told.YAML), &running) == nil {
		running.API.Socket = settings.API.Socket
		return running, true
	}
	s, err := node.Status(ctx)
	if err != nil {
		return running, false // the check of the gateway reports it
	}
	c.Warn("the gateway runs an older release, so its memory and cache sizes are taken from --config or the defaults")
	settings.DataDir, settings.Bucket.URL, settings.Bucket.SingleWriter = s.DataDir, s.Bucket.URL, s.Bucket.SingleWriter
	return settings, true
}
