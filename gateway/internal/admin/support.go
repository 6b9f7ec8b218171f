package admin

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime/pprof"
	"time"

	"github.com/prometheus/common/expfmt"
	"go.yaml.in/yaml/v3"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

var _ api.SupportService = (*Service)(nil)

// cpuProfileFor is the length of a support bundle's CPU profile.
const cpuProfileFor = 2 * time.Second

// NodeConfig implements api.SupportService.
func (a *Service) NodeConfig(context.Context) (api.NodeConfig, error) {
	text, err := yaml.Marshal(a.opt.Current().WithoutSecrets())
	return api.NodeConfig{YAML: string(text)}, err
}

// TestWebhook implements api.SupportService.
func (a *Service) TestWebhook(ctx context.Context) error { return a.opt.Health.TestWebhook(ctx) }

// bundleFile writes one file of a support bundle.
type bundleFile struct {
	name  string
	write func(context.Context, io.Writer) error
}

func jsonFile[T any](name string, get func(context.Context) (T, error)) bundleFile {
	return bundleFile{name + ".json", func(ctx context.Context, w io.Writer) error {
		value, err := get(ctx)
		if err != nil {
			return err
		}
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(value)
	}}
}

// profileFile uses the binary format. The text format would show the arguments of functions.
func profileFile(kind string) bundleFile {
	return bundleFile{kind + ".pprof", func(_ context.Context, w io.Writer) error { return pprof.Lookup(kind).WriteTo(w, 0) }}
}

// bundleFiles holds only what a viewer may read, the redacted configuration, and profiles. Nothing
// in it waits for a bucket.
func (a *Service) bundleFiles() []bundleFile {
	return []bundleFile{
		profileFile("goroutine"), profileFile("heap"),
		jsonFile("status", a.Status), jsonFile("overview", a.Overview), jsonFile("problems", a.Health), jsonFile("cluster", a.Cluster),
		jsonFile("volumes", router{a}.Volumes), jsonFile("targets", a.Targets), jsonFile("sessions", a.ClusterSessions),
		jsonFile("schedules", a.Schedules), jsonFile("upgrade", a.Upgrade), jsonFile("jobs", a.Jobs),
		jsonFile("events", func(ctx context.Context) (api.Gathered[api.Event], error) { return a.ClusterEvents(ctx, "") }),
		{"config.yaml", func(ctx context.Context, w io.Writer) error {
			c, err := a.NodeConfig(ctx)
			_, writeErr := io.WriteString(w, c.YAML)
			return cmp.Or(err, writeErr)
		}},
		{"metrics.txt", func(_ context.Context, w io.Writer) error {
			families, err := a.opt.Metrics.Gather()
			for _, family := range families {
				_, writeErr := expfmt.MetricFamilyToText(w, family)
				err = cmp.Or(err, writeErr)
			}
			return err
		}},
		{"cpu.pprof", func(ctx context.Context, w io.Writer) error {
			if err := pprof.StartCPUProfile(w); err != nil {
				return err
			}
			defer pprof.StopCPUProfile()
			return backoff.Sleep(ctx, cpuProfileFor)
		}},
	}
}

// SupportBundle implements api.SupportService. A bundle is for a node in trouble, so a part that
// fails is replaced by its error.
func (a *Service) SupportBundle(ctx context.Context) ([]byte, error) {
	var out bytes.Buffer
	zipped := gzip.NewWriter(&out)
	archive := tar.NewWriter(zipped)
	for _, f := range a.bundleFiles() {
		var body bytes.Buffer
		if err := f.write(ctx, &body); err != nil {
			f.name += ".error"
			body.Reset()
			fmt.Fprintln(&body, err)
		}
		header := tar.Header{Name: "isergate-support/" + f.name, Mode: 0o600, Size: int64(body.Len()), ModTime: time.Now().Truncate(time.Second)}
		if err := archive.WriteHeader(&header); err != nil {
			return nil, err
		}
		if _, err := body.WriteTo(archive); err != nil {
			return nil, err
		}
	}
	err := errors.Join(archive.Close(), zipped.Close(), ctx.Err())
	return out.Bytes(), err
}
