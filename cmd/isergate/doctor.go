package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
)

func (c *cli) doctor() *cobra.Command {
	cmd := &cobra.Command{
		Use: "doctor", Short: "Check limits, disks, bucket, clock and peers, and suggest remedies", Args: cobra.NoArgs,
		Long: `Check resource limits, disk space and sync latency, the bucket, the clock, and the volumes and
peers of a running gateway. Run it on the gateway's machine, before the first start or at any
later time. The exit status is 1 if a check fails; warnings do not change it.`,
	}
	file := cmd.Flags().String("config", "", "configuration file of the gateway (default: that of the installed service)")
	dataDir := cmd.Flags().String("data-dir", "", "data directory of the gateway, if it was given as a flag")
	cmd.RunE = c.does(func(ctx context.Context, _ []string) error {
		settings, err := c.doctorConfig(ctx, *file, *dataDir)
		if err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		found := doctor.Run(ctx, &settings)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		err = c.print(found, func(w io.Writer) {
			row(w, "CHECK", "RESULT", "DETAIL")
			for _, f := range found {
				row(w, f.Check, f.Result, strings.ReplaceAll(f.Detail, "\n", "; "))
				if f.Remedy != "" {
					row(w, "", "", "remedy: "+f.Remedy)
				}
			}
		})
		if slices.ContainsFunc(found, func(f doctor.Finding) bool { return f.Result == doctor.Failed }) {
			return errors.New("at least one check failed")
		}
		return err
	})
	return cmd
}

// doctorConfig returns the configuration to examine. A running gateway supplies its own data
// directory and bucket, which flags of "serve" may have set.
func (c *cli) doctorConfig(ctx context.Context, file, dataDir string) (config.Config, error) {
	var flags config.Flags
	if dataDir != "" {
		flags.DataDir = &dataDir
	} else if file == "" && c.packaged() {
		file = packagedConfig
	}
	if file == packagedConfig { // resolve paths and credentials as the service does
		_ = os.Chdir(packagedHome)
		if os.Getenv("AWS_SHARED_CREDENTIALS_FILE") == "" {
			_ = os.Setenv("AWS_SHARED_CREDENTIALS_FILE", packagedCredentials)
		}
	}
	settings, err := config.Load(file, flags)
	if err != nil {
		return settings, err
	}
	if c.apiGiven() {
		var local bool
		if settings.API.Socket, local = strings.CutPrefix(c.api, "unix:"); !local {
			return settings, fmt.Errorf("cannot examine %s remotely: run doctor on that machine, or use \"isergate status --check\"", c.api)
		}
	}
	node, err := api.NewClient("unix:"+settings.API.Socket, api.ClientOptions{})
	if err != nil {
		return settings, err
	}
	defer node.Close()
	ctx, cancel := context.WithTimeout(ctx, doctor.Timeout)
	defer cancel()
	if s, err := node.Status(ctx); err == nil {
		if strings.HasPrefix(settings.Bucket.URL, "file://"+settings.DataDir+"/") { // the default
			settings.Bucket.URL, settings.Bucket.SingleWriter = s.Bucket.URL, s.Bucket.SingleWriter
		}
		settings.DataDir = s.DataDir
		if file == "" { // the defaults need not be what it runs with
			settings.Cache.Journal, settings.Cache.ReadCache = 0, 0
			c.warn("the gateway's cache sizes are unknown and left out of the checks: pass its file with --config")
		}
	}
	return settings, nil
}

// checkStatus returns one line of error for each current problem of a gateway.
func checkStatus(ctx context.Context, node *api.Client, s api.Status) (err error) {
	for _, f := range doctor.Problems(ctx, node, s) {
		err = errors.Join(err, fmt.Errorf("%s: %s", f.Detail, f.Remedy))
	}
	return err
}
