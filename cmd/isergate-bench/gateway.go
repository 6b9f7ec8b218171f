package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/s3test"
)

const (
	initiatorName = "iqn.2026-11.com.example:bench"
	targetName    = "iqn.2026-11.com.example:target"

	startPatience = 2 * time.Minute
	stopPatience  = time.Minute
	waitPatience  = 5 * time.Minute // for everything to be in the bucket
)

// gateway is one isergate process with a directory of its own.
type gateway struct {
	h       *harness
	name    string
	dir     string
	bucket  string
	env     []string
	journal int64         // bytes
	pprof   string        // address
	lease   time.Duration // in a cluster

	process *process
	client  *api.Client
	portal  string
}

// newGateway makes a configuration and starts isergate with it. What is not in the configuration has the default; more is YAML that continues its cache section.
func (h *harness) newGateway(ctx context.Context, name, bucket string, journal int64, more string, env []string) (*gateway, error) {
	g := &gateway{h: h, name: name, dir: filepath.Join(h.dir, name), bucket: bucket, env: env, journal: journal}
	if err := os.Mkdir(g.dir, 0o700); err != nil {
		return nil, err
	}
	port, err := h.holdPort() // the portals of a cluster's node need one of their own
	if err != nil {
		return nil, err
	}
	g.portal = fmt.Sprintf("%s:%d", cmp.Or(h.portalIP, "127.0.0.1"), port)
	if port, err = h.holdPort(); err != nil {
		return nil, err
	}
	g.pprof = fmt.Sprintf("127.0.0.1:%d", port)
	settings := fmt.Sprintf("debug:\n  pprof: %s\ncache:\n  journal: %d\n%s", g.pprof, journal, more)
	if err := os.WriteFile(filepath.Join(g.dir, "isergate.yaml"), []byte(settings), 0o600); err != nil {
		return nil, err
	}
	return g, g.start(ctx)
}

// start runs the process and waits until it serves.
func (g *gateway) start(ctx context.Context) error {
	data := filepath.Join(g.dir, "data")
	cmd := exec.Command(g.h.o.Isergate, "serve", "--config", filepath.Join(g.dir, "isergate.yaml"), "--data-dir", data,
		"--bucket", g.bucket, "--portal", g.portal, "--open", "--log-level", "warn")
	cmd.Env = append(os.Environ(), g.env...)
	var err error
	if g.process, err = g.h.launcher.start(g.name, g.h.dir, cmd); err != nil {
		return err
	}
	if g.client, err = api.NewClient("unix:"+filepath.Join(data, "api.sock"), api.ClientOptions{}); err != nil {
		return err
	}
	return poll(ctx, startPatience, func() (bool, error) {
		if err := g.process.ended(); err != nil {
			return false, err
		}
		s, err := g.client.Status(ctx)
		return err == nil && s.State == api.Serving, nil
	})
}

// restart kills the process, and starts it again.
func (g *gateway) restart(ctx context.Context) error {
	g.process.kill()
	return g.start(ctx)
}

// prepared waits until the journal has its size, which it gets in the background.
func (g *gateway) prepared(ctx context.Context) error {
	return poll(ctx, waitPatience, func() (bool, error) {
		if err := g.process.ended(); err != nil {
			return false, err
		}
		n, err := allocated(filepath.Join(g.dir, "data", "journal"))
		return n >= g.journal, err
	})
}

// allocated returns the bytes that the files of a directory occupy.
func allocated(dir string) (int64, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	var sum int64
	for _, e := range entries {
		info, err := e.Info()
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return 0, err
		}
		if s, ok := info.Sys().(*syscall.Stat_t); ok {
			sum += s.Blocks * 512
		}
	}
	return sum, nil
}

// drained returns when everything written to the volume is in the bucket.
func (g *gateway) drained(ctx context.Context, volume string) error {
	_, err := g.client.WaitVolume(ctx, volume, api.WaitVolume{Level: "object", TimeoutSeconds: waitPatience.Seconds()})
	return err
}

// metrics is a node's answer to a scrape.
type metrics string

func (g *gateway) metrics(ctx context.Context) (metrics, error) {
	socket := filepath.Join(g.dir, "data", "api.sock")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	text, err := get(ctx, client, "http://node/metrics")
	return metrics(text), err
}

// sum adds the series of a metric that contain all of labels.
func (m metrics) sum(name string, labels ...string) (sum float64) {
	for line := range strings.Lines(string(m)) {
		lacks := func(label string) bool { return !strings.Contains(line, label) }
		if strings.HasPrefix(line, name+"{") && !slices.ContainsFunc(labels, lacks) {
			fields := strings.Fields(line)
			n, _ := strconv.ParseFloat(fields[len(fields)-1], 64)
			sum += n
		}
	}
	return sum
}

// fetch gets a URL into a file.
func fetch(ctx context.Context, client *http.Client, url, file string) error {
	body, err := get(ctx, client, url)
	if err != nil {
		return err
	}
	return os.WriteFile(file, body, 0o600)
}

func get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, response.Status)
	}
	return body, err
}

// poll calls f until it says true or fails.
func poll(ctx context.Context, patience time.Duration, f func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if done, err := f(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// holdPort returns a port of loopback that nobody else gets during the run, also while a program that listens there starts anew.
func (h *harness) holdPort() (int, error) {
	port, held, err := s3test.HoldPort()
	if err == nil {
		h.cleanup = append(h.cleanup, func() { held.Close() })
	}
	return port, err
}
