package exercise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/objectstore/backoff"
)

// share is what one path may use.
type share struct {
	time  time.Duration
	bytes int64
}

// errUpload ends the exercise, because every later step would wait for the bucket too.
var errUpload = errors.New("the writes did not reach the bucket")

// testNodes moves the volume to each node in turn, so that its disk and its access to the bucket are
// used, and tests its paths. It reports whether the volume then has data to restore.
func (r *run) testNodes(ctx context.Context) bool {
	nodes, count := r.servingNodes(), 0
	for _, n := range nodes {
		paths, _ := pathsOf(n, r.attachment.Portals, leavesThroughIWARP)
		count += len(paths)
	}
	count = max(1, count)
	each := share{r.Duration / time.Duration(count), r.MaxBytes / 8 * 7 / int64(count)} // an eighth is for the moves
	if len(nodes) < 2 {
		r.record(stepMove, NotTested, "no second node serves hosts", "")
	}
	var last error
	sound := func() bool {
		_, doubtful := r.disk.content()
		return !doubtful && !errors.Is(last, errUpload)
	}
	for i, n := range nodes {
		name := cmp.Or(n.Name, n.ID)
		if i > 0 {
			r.step(ctx, stepMove+" to "+name, `see "isergate cluster list"`, func(ctx context.Context) (string, error) {
				if !sound() {
					return "", notTested(endedEarly)
				}
				return r.move(ctx, n, r.MaxBytes/8/int64(len(nodes)))
			})
		} else if len(nodes) > 1 {
			_ = r.moveTo(ctx, n) // keeps it there; the other moves report what prevents this
		}
		paths, others := pathsOf(n, r.attachment.Portals, leavesThroughIWARP)
		for _, p := range paths {
			r.step(ctx, fmt.Sprint(stepIO, " ", name, " ", p.transport), "check that this machine can reach "+p.address+", and "+seeStatus, func(ctx context.Context) (detail string, _ error) {
				if !sound() {
					return "", notTested(endedEarly)
				}
				detail, last = r.testPath(ctx, n, p, each)
				if ctx.Err() == nil {
					r.attempts = append(r.attempts, attempt{node: n.ID, path: p, local: isLocal(p.address), err: last})
				}
				if last != nil {
					return "", fmt.Errorf("%s: %w", p.address, last)
				}
				r.working = &p
				return p.address + ": " + detail, nil
			})
		}
		for _, p := range others {
			r.record(stepIO+" "+name, NotTested, p.Listen+": the portal only redirects, or is not advertised to hosts", "")
		}
	}
	return r.working != nil && sound()
}

// servingNodes returns the nodes to test, with the volume's owner first, and reports on the others.
func (r *run) servingNodes() (nodes []api.NodeOverview) {
	for _, n := range r.site.Nodes {
		switch check := stepIO + " " + cmp.Or(n.Name, n.ID); {
		case n.MaintenanceUntil != nil || n.State == "draining" || n.State == "joining":
			r.record(check, NotTested, "the node is joining, draining or in maintenance", "")
		case !n.Reachable && !n.Alive:
			r.record(check, doctor.Failed, "the node is down: "+n.Error, `see "isergate cluster list"`)
		case n.Witness:
			r.record(check, NotTested, "a witness has no portal and owns no volume", "")
		case n.ID == r.volume.Owner:
			nodes = slices.Insert(nodes, 0, n)
		default:
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// testPath measures the rates of a path, and spends the rest of its share on bursts of mixed I/O.
// Spreading them keeps the load on the site low.
func (r *run) testPath(ctx context.Context, n api.NodeOverview, p path, s share) (string, error) {
	until, limit := time.Now().Add(s.time), r.disk.written()+s.bytes
	verified := r.disk.verified.Load()
	largest := max(1, min(256, s.bytes/32/block)) // blocks of one command
	rate, err := r.measureRates(ctx, n, p, s, largest*block)
	if err != nil {
		return "", err
	}
	u, err := r.login(ctx, p)
	if err != nil {
		return "", err
	}
	defer u.close()
	rate.Node, rate.Portal, rate.Transport = cmp.Or(n.Name, n.ID), p.address, p.transport
	if rate.Forwarded = cmp.Or(r.volume.Owner, n.ID) != n.ID; n.Status != nil && !rate.Forwarded {
		rate.uploadCap = float64(n.Status.Destage.BytesPerSecond) / 1e6
	}
	var commands uint64
	for left := max(2, min(32, int64(s.time/time.Second))); left > 0; left-- {
		blocks := []int64{largest, min(4, largest)}[left%2]
		start, length := time.Now(), max(time.Until(until)/time.Duration(left), 100*time.Millisecond)
		done, err := u.mix(ctx, oracle.Options{Workers: mixDepth, MaxBlocks: int(blocks), Duration: length, Operations: uint64(max(0, limit-r.disk.written()) / left / blocks / block)})
		if err == nil {
			err = backoff.Sleep(ctx, min(length-time.Since(start), time.Until(until)))
		}
		if err != nil {
			return "", err
		}
		commands += done.Acknowledged + done.Reads
	}
	if _, err := u.compare(ctx); err != nil {
		return "", err
	}
	rate.VerifiedBytes = r.disk.verified.Load() - verified
	r.report.Rates = append(r.report.Rates, rate)
	return fmt.Sprintf("%s of up to %s and the whole volume verified", units.Count(commands, "random command"), units.Size(largest*block).Human()), nil
}

// measureRates uses a little over half of the share's bytes. It bounds reads too, because the
// bucket may have to serve them.
func (r *run) measureRates(ctx context.Context, n api.NodeOverview, p path, s share, size int64) (rate Rate, err error) {
	u, err := r.open(ctx, p, true)
	if err != nil {
		return rate, err
	}
	defer u.close()
	if err := r.upload(ctx); err != nil {
		return rate, err
	}
	// Beyond half of the dirty budget, the bucket would slow the writes down.
	bytes, length := min(r.disk.half, s.bytes/2, cmp.Or(r.volume.DirtyBudgetBytes/2, s.bytes)), max(s.time/8, 100*time.Millisecond)
	write, err := u.measure(ctx, bench.Options{Pattern: bench.Write, BlockSize: int(size), Depth: depth, Count: uint64(bytes / size), Duration: length})
	if err != nil {
		return rate, err
	}
	acknowledged := time.Now()
	if err := r.upload(ctx); err != nil {
		return rate, err
	}
	rate.SampleBytes, rate.WriteMBps = int64(write.Bytes), write.MBps
	rate.UploadMBps = float64(write.Bytes) / 1e6 / (write.Elapsed + time.Since(acknowledged)).Seconds()

	cached := uint64(min(rate.SampleBytes, 16*size))
	// Cached reads show the transport's cost in CPU time, because they need no journal or bucket.
	// A first pass fills the caches and buffers, which the first transport would otherwise pay for.
	reads := bench.Options{Pattern: bench.Read, BlockSize: int(size), Depth: depth, Count: cached / uint64(size), Size: cached}
	if _, err := u.measure(ctx, reads); err != nil {
		return rate, err
	}
	reads.Count, reads.Duration = uint64(2*s.bytes/size), length
	start := r.cpuOf(ctx, n)
	read, err := u.measure(ctx, reads)
	if err != nil {
		return rate, err
	}
	end := r.cpuOf(ctx, n)
	gigabytes := float64(read.Bytes) / 1e9
	rate.ReadMBps, rate.ClientCPU = read.MBps, read.CPU.Seconds()/gigabytes
	if start > 0 && end > start {
		rate.NodeCPU = (end - start) / gigabytes
	}

	var results [2]*bench.Result
	for i, o := range []bench.Options{
		{Pattern: bench.RandRead, Depth: depth, Count: uint64(s.bytes / 8 / block)},
		{Pattern: bench.RandWrite, Depth: 1, FUA: true, Count: uint64(min(1000, s.bytes/64/block))},
	} {
		o.Size, o.Duration = cached, length
		if results[i], err = u.measure(ctx, o); err != nil {
			return rate, err
		}
	}
	rate.ReadIOPS, rate.SyncSeconds = results[0].IOPS, results[1].Latency.P50.Seconds()
	return rate, nil
}

// cpuOf returns the CPU seconds that a node has used, or 0 if it does not report them.
func (r *run) cpuOf(ctx context.Context, n api.NodeOverview) float64 {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	all, _ := r.node.Hardware(ctx, api.OmitAdapters)
	for _, h := range all.Items {
		if h.Node == n.ID {
			return h.CPUSeconds
		}
	}
	return 0
}

// upload waits until all writes are in the bucket.
func (r *run) upload(ctx context.Context) error {
	v, err := r.node.WaitVolume(ctx, r.volume.UUID, api.WaitVolume{Level: "object", TimeoutSeconds: requestTimeout.Seconds()})
	if err != nil {
		return fmt.Errorf("%w: %w", errUpload, err)
	}
	r.volume = v
	return nil
}

// move hands the volume to a node while a session with another one uses it, which then has to forward.
func (r *run) move(ctx context.Context, to api.NodeOverview, bytes int64) (string, error) {
	if r.working == nil {
		return "", cmp.Or(r.moveTo(ctx, to), error(notTested("no path has passed that could carry I/O during the move")))
	}
	u, err := r.login(ctx, *r.working)
	if err != nil {
		return "", err
	}
	defer u.close()
	var moveErr error
	moved := make(chan struct{})
	go func() {
		defer close(moved)
		moveErr = r.moveTo(ctx, to)
	}()
	done, err := u.mix(ctx, oracle.Options{Workers: 2, MaxBlocks: 1, Operations: uint64(bytes / block), Until: moved, OnAck: func(uint64) { time.Sleep(10 * time.Millisecond) }})
	<-moved
	if err = cmp.Or(err, moveErr); err != nil {
		return "", err
	}
	detail := fmt.Sprintf("%s meanwhile, the slowest in %v; volume verified through %s",
		units.Count(done.Acknowledged+done.Reads, "command"), u.slowest.Round(time.Millisecond), r.working.address)
	_, err = u.compare(ctx)
	return detail, err
}

func (r *run) moveTo(ctx context.Context, n api.NodeOverview) error {
	err := r.node.MoveVolume(ctx, r.volume.UUID, api.MoveVolume{Node: n.ID, TimeoutSeconds: requestTimeout.Seconds()})
	if reason := api.ReasonOf(err); reason == api.ReasonUpgradeIncomplete || reason == api.ReasonRouteNotFound {
		return notTested("moves need a finalized upgrade: " + err.Error())
	}
	return err
}
