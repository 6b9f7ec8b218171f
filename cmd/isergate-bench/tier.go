package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

const (
	classTier  = "tier"
	peerSecond = "second isergate"
	tierDelay  = 30 * time.Millisecond
	tierCache  = 4 << 30 // isergate's default
)

var (
	// cachedLoads run in this order on the same data: the writes fragment it for the last one.
	cachedLoads = []load{
		{"4 KiB random read", bench.RandRead, 4 << 10, 32},
		libiscsiLoad,
		{"4 KiB 70/30 read/write", bench.RandRW, 4 << 10, 32},
		{"4 KiB random write", bench.RandWrite, 4 << 10, 32},
		{"256 KiB sequential read after random overwrites", bench.Read, 256 << 10, 4},
	}
	libiscsiLoad = load{"4 KiB random read by iscsi-perf", bench.RandRead, 4 << 10, 32}
	coldLoad     = load{"1 MiB cold sequential read", bench.Read, 1 << 20, 1}
	skewedLoad   = load{"4 KiB skewed read, small cache", bench.RandRead, 4 << 10, 32}
)

// smallCache is a tenth of the data, or the smallest cache that isergate accepts.
func (o *Options) smallCache() int64 { return max(64, o.TierSize/10>>20) << 20 }

// tier is one round of loads with a distant S3 server. Each round starts with new servers and data.
type tier struct {
	harness
	number  int
	server  *s3test.Server
	distant s3test.Server // the same server behind the delay
	cleanup []func()

	volume, local, s3backer, second *target // the peers may be nil
}

func (h *harness) tierRound(ctx context.Context, round int) error {
	return h.withTier(ctx, round, (*tier).start, (*tier).startPeers, (*tier).startSecond, (*tier).cached, (*tier).skewed)
}

// withTier runs steps in a directory of their own, and then stops what they have started.
func (h *harness) withTier(ctx context.Context, round int, steps ...func(*tier, context.Context) error) (err error) {
	t := &tier{harness: *h, number: round}
	t.o.Size, t.o.Time, t.dir = h.o.TierSize, h.o.TierTime, filepath.Join(h.dir, "t")
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for _, f := range slices.Backward(t.cleanup) {
			f()
		}
		h.held = t.held
		err = errors.Join(err, os.RemoveAll(t.dir))
	}()
	// The S3 server keeps its data below TMPDIR.
	if err := errors.Join(os.Mkdir(t.dir, 0o700), os.Setenv("TMPDIR", h.dir)); err != nil {
		return err
	}
	for _, step := range steps {
		if err := step(t, ctx); errors.Is(err, s3test.ErrNotInstalled) {
			t.skip("The local tier", err)
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (t *tier) skip(what string, why error) {
	if note := fmt.Sprintf("%s is not measured: %v.", what, why); !slices.Contains(t.report.Notes, note) {
		t.report.Notes = append(t.report.Notes, note)
	}
}

// startServer starts an S3 server with a bucket. distant is the same server behind the delay.
func (t *tier) startServer(ctx context.Context) (server *s3test.Server, distant s3test.Server, err error) {
	if server, err = s3test.Start(ctx, s3test.Versitygw); err != nil {
		return nil, distant, err
	}
	t.cleanup = append(t.cleanup, server.Stop)
	address, err := startDelay(ctx, strings.TrimPrefix(server.Endpoint, "http://"), tierDelay)
	return server, s3test.Server{Endpoint: "http://" + address, Region: server.Region}, errors.Join(err, server.CreateBucket(ctx, bucketName))
}

func (t *tier) start(ctx context.Context) (err error) {
	if t.server, t.distant, err = t.startServer(ctx); err != nil {
		return err
	}
	if t.gateway, err = t.newGateway(ctx, ours, t.distant.URL(bucketName, gatewayPrefix), t.o.Journal, "", t.server.Env()); err != nil {
		return err
	}
	t.cleanup = append(t.cleanup, func() { t.gateway.process.kill() })
	if t.volume, err = t.gateway.create(ctx, storeVolume, t.o.Size, "local", 0); err != nil {
		return err
	}
	return t.gateway.prepared(ctx)
}

func (t *tier) startTgt(ctx context.Context) (err error) {
	if t.o.NoTgt {
		return nil
	}
	if t.tgt, err = t.newTgt(ctx, t.o.Size); errors.Is(err, errNoTgt) {
		t.skip(peerTgt, err)
		return nil
	} else if err != nil {
		return err
	}
	t.cleanup = append(t.cleanup, t.tgt.close)
	t.local, t.report.Machine.Tgt = t.tgt.unit(2), output("tgtd", "--version")
	return nil
}

func (t *tier) startPeers(ctx context.Context) (err error) {
	if err := t.startTgt(ctx); t.local == nil {
		return err
	}
	if err := s3backerMissing(); err != nil {
		t.skip(peerS3backer, err)
		return nil
	}
	t.s3backer, err = t.startS3backer(ctx, 3, tierCache)
	return err
}

// startSecond starts the binary of -against.
func (t *tier) startSecond(ctx context.Context) error {
	if t.o.Against == "" {
		return nil
	}
	h := t.harness
	h.o.Isergate, h.o.Profile = t.o.Against, ""
	g, err := h.newGateway(ctx, "second", t.distant.URL(bucketName, "second"), t.o.Journal, "", t.server.Env())
	if t.held = h.held; err != nil {
		return err
	}
	t.cleanup = append(t.cleanup, g.process.kill)
	if t.second, err = g.create(ctx, storeVolume, t.o.Size, "local", 0); err != nil {
		return err
	}
	t.second.name = peerSecond
	return g.prepared(ctx)
}

func (l load) tierID(target string) ID { return ID{l.name, l.depth, classTier, target} }

// selected returns the targets on which one of the loads is wanted. The order rotates by round.
func (t *tier) selected(loads ...load) (out []*target) {
	all := []*target{t.volume, t.local, t.s3backer}
	if t.second != nil {
		all = append(all, t.second)
	}
	for i := range all {
		u := all[(i+t.number)%len(all)]
		if u != nil && slices.ContainsFunc(loads, func(l load) bool { return t.cases.MatchString(l.tierID(u.name).String()) }) {
			out = append(out, u)
		}
	}
	return out
}

// cached measures data that was just written and fits into the cache.
func (t *tier) cached(ctx context.Context) error {
	for _, u := range t.selected(append(cachedLoads, skewedLoad)...) {
		if err := errors.Join(t.fill(ctx, u, t.o.Size), syncFS(t.dir)); err != nil {
			return err
		}
		// The first load follows at once, so that the data has the same age on every target.
		if slices.Contains(t.selected(cachedLoads[0]), u) {
			if err := t.run(ctx, u, cachedLoads[0]); err != nil {
				return err
			}
		}
	}
	for _, l := range cachedLoads[1:] {
		for _, u := range t.selected(l) {
			if err := t.run(ctx, u, l); err != nil {
				return err
			}
		}
	}
	return nil
}

// run records one load, with isergate's hit ratio.
func (t *tier) run(ctx context.Context, u *target, l load) error {
	before, err := t.gateway.client.Volume(ctx, storeVolume)
	if err != nil {
		return err
	}
	var s Sample
	if l == libiscsiLoad {
		s, err = iscsiPerf(ctx, u.url, l, t.o.Time)
	} else {
		s, err = t.measure(ctx, u, l, classTier, t.number)
	}
	if errors.Is(err, exec.ErrNotFound) {
		t.skip(l.name, err)
		return nil
	} else if err != nil {
		return err
	}
	after, err := t.gateway.client.Volume(ctx, storeVolume)
	if hit, miss := after.Cache.HitBytes-before.Cache.HitBytes, after.Cache.MissBytes-before.Cache.MissBytes; hit > 0 {
		s.HitRatio = float64(hit) / float64(hit+miss)
	}
	t.record(t.number, l.tierID(u.name), s)
	return err
}

var iscsiPerfResult = regexp.MustCompile(`(?s).*iops average (\d+)`)

// iscsiPerf runs random reads with libiscsi's benchmark, which reports no latency.
func iscsiPerf(ctx context.Context, url string, l load, d time.Duration) (Sample, error) {
	seconds := max(1, uint64(d.Seconds()))
	out, err := exec.CommandContext(ctx, "iscsi-perf", "-r", "-m", fmt.Sprint(l.depth), "-b", fmt.Sprint(l.block/512), "-t", fmt.Sprint(seconds), url).CombinedOutput()
	if err != nil {
		return Sample{}, fmt.Errorf("iscsi-perf: %w: %s", err, out)
	}
	found := iscsiPerfResult.FindSubmatch(out)
	if found == nil {
		return Sample{}, fmt.Errorf("iscsi-perf printed no average: %q", out)
	}
	iops, err := strconv.ParseUint(string(found[1]), 10, 64)
	return Sample{Operations: iops * seconds, PerSecond: float64(iops), MBPerSecond: float64(iops) * float64(l.block) / 1e6}, err
}

// cold fills the volume, reads it once with an empty cache, and then its objects without a gateway.
func (t *tier) cold(ctx context.Context) error {
	s := store{server: t.server, seen: map[string]bool{}}
	_, err := s.newObjects(ctx)
	if err := errors.Join(err, t.fill(ctx, t.volume, t.o.Size)); err != nil {
		return err
	}
	objects, err := s.newObjects(ctx)
	if err := errors.Join(err, t.gateway.restart(ctx), syncFS(t.dir)); err != nil {
		return err
	}
	l := coldLoad
	gets := task{Kind: "get", Depth: coldDepth, Range: l.block, Objects: objects, URL: t.distant.URL(bucketName, gatewayPrefix)}
	// Without this pass, the first reader would fill the S3 server's page cache for the second.
	if _, err := t.rawLimit(ctx, gets, t.server.Env()); err != nil {
		return err
	}
	before, err := t.volume.cpu()
	if err != nil {
		return err
	}
	profiled := make(chan error, 1)
	go func() { profiled <- t.volume.profile(ctx, profileName(l.name, l.depth, classTier), t.o.Time) }()
	r, err := t.bench(ctx, t.volume, bench.Options{Pattern: l.pattern, BlockSize: l.block, Depth: l.depth, Count: uint64(t.o.Size) / uint64(l.block)})
	after, cpuErr := t.volume.cpu()
	if err := errors.Join(err, cpuErr, <-profiled, syncFS(t.dir)); err != nil {
		return err
	}
	t.record(t.number, l.tierID(ours), benchSample(r, after-before))
	raw, err := t.rawLimit(ctx, gets, t.server.Env())
	if err == nil {
		t.record(t.number, l.tierID(rawGet), rawSample(raw))
	}
	return err
}

// skewed rewrites isergate's volume in order, shrinks the caches, lets them learn the hot set, and
// measures reads.
func (t *tier) skewed(ctx context.Context) error {
	t.second = nil // its cache stays large
	if len(t.selected(skewedLoad)) == 0 {
		return nil
	}
	if err := t.fill(ctx, t.volume, t.o.Size); err != nil {
		return err
	}
	file := filepath.Join(t.gateway.dir, "isergate.yaml")
	settings, err := os.ReadFile(file)
	small := fmt.Appendf(nil, "cache:\n  read_cache: %d\n  read_cache_memory: 16MiB\n", t.o.smallCache())
	err = errors.Join(err, os.WriteFile(file, bytes.Replace(settings, []byte("cache:\n"), small, 1), 0o600), t.gateway.restart(ctx))
	if err == nil && t.s3backer != nil { // without --directIO the kernel would cache the whole file
		t.s3backer, err = t.startS3backer(ctx, 4, t.o.smallCache(), "--directIO")
	}
	if err != nil {
		return err
	}
	l := skewedLoad
	for _, u := range t.selected(l) {
		open := u.open
		u.open = func(ctx context.Context) (*bench.Opened, error) {
			o, err := open(ctx)
			if err == nil {
				o.Unit = skewedUnit{o.Unit, 1 << 20 / uint64(o.BlockSize)}
			}
			return o, err
		}
		if u != t.local {
			_, err = t.bench(ctx, u, bench.Options{Pattern: l.pattern, BlockSize: l.block, Depth: l.depth, Duration: t.o.Time})
		}
		if err := errors.Join(err, t.run(ctx, u, l)); err != nil {
			return err
		}
	}
	return nil
}

// skewedUnit moves nine in ten reads to every twentieth region.
type skewedUnit struct {
	bench.Unit
	region uint64 // blocks
}

func (u skewedUnit) Read(ctx context.Context, lba uint64, p []byte) error {
	if rand.IntN(10) > 0 {
		lba -= lba / u.region % 20 * u.region
	}
	return u.Unit.Read(ctx, lba, p)
}
