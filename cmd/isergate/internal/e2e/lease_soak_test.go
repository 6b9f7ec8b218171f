package e2e

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

const (
	soakBlocks = 32 << 10 // of 4 KiB, in each volume
	// soakBucketBytes keeps the test below 15 GiB, with three caches and the other program's file.
	soakBucketBytes = 10 << 30
)

// TestLeaseSoak decides which lease "isergate init" may choose: no volume may fail over under full
// load, on a machine whose CPUs and disk other programs saturate. It must run alone.
func TestLeaseSoak(t *testing.T) {
	testtier.Soak.Only(t)
	length, err := time.ParseDuration(cmp.Or(os.Getenv("ISERGATE_DURATION"), "20m"))
	if err != nil {
		t.Fatal(err)
	}
	lease, bucket := cmp.Or(os.Getenv("ISERGATE_LEASE"), config.RecommendedLease.String()), t.TempDir()
	if disk := new(unix.Statfs_t); unix.Statfs(bucket, disk) != nil || disk.Type == unix.TMPFS_MAGIC {
		t.Fatal("set TMPDIR to a directory on a disk")
	}
	c := startNodes(t, "file://"+bucket, 3, nil, func(g *gatewayProcess) {
		g.putFile("isergate.yaml", "cache: {journal: 512MiB, read_cache: 512MiB}\ngc: {grace: 5s}\ncluster: {lease: "+lease+"}\n")
	})
	var watches []*leaseWatch
	for i, g := range c.all {
		name := fmt.Sprint("v", i)
		g.run("volume", "create", name, "--size", fmt.Sprint(soakBlocks*4, "KiB"), "--ack", "quorum", "--target", crashTarget)
		c.inSync(name, 3)
		var s api.Status
		g.get(&s, "/v1/status")
		g.run("volume", "move", name, s.Node) // so that the balancer leaves it there
		watches = append(watches, &leaseWatch{g: g, last: g.show(name)})
	}
	term := c.all[0].number("isergate_cluster_term")

	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	repeat := func(step func() error) {
		running.Go(func() {
			for ctx.Err() == nil {
				if err := step(); err != nil {
					t.Error(err)
					cancel()
				}
			}
		})
	}
	busy := []string{"sh", "-c", "while :; do :; done"}
	bulk := []string{"dd", "if=/dev/zero", "of=" + t.TempDir() + "/bulk", "bs=1M", "count=1024", "conv=fsync"}
	for _, args := range [][]string{busy, busy, bulk} {
		repeat(func() error {
			cmd := exec.CommandContext(ctx, args[0], args[1:]...)
			cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
			if out, err := cmd.CombinedOutput(); err != nil && ctx.Err() == nil {
				return fmt.Errorf("%s: %w: %s", args[0], err, out)
			}
			return nil
		})
	}
	var acked atomic.Uint64
	for lun, load := range []struct{ via, maxBlocks int }{{0, 256}, {1, 16}, {1, 2}} { // the last is forwarded
		h, err := oracle.NewHistory(oracle.Volume{byte(lun + 1)}, uint64(lun), soakBlocks)
		if err != nil {
			t.Fatal(err)
		}
		open := c.all[load.via].opener(crashTarget, uint16(lun))
		repeat(func() error {
			return writeAndVerify(t.Context(), open, oracle.Options{
				History: h, Workers: 32, MaxBlocks: load.maxBlocks, ReadShare: 200, FlushShare: 10, Seed: acked.Load(),
				Duration: time.Minute, Until: ctx.Done(), OnAck: func(uint64) { acked.Add(1) },
			})
		})
	}
	var stored int64
	began := time.Now()
	for ; ctx.Err() == nil && !t.Failed(); time.Sleep(time.Second) {
		for _, w := range watches {
			w.sample()
		}
		if stored = max(stored, bytesBelow(bucket)); stored > soakBucketBytes {
			t.Errorf("the bucket has grown to %d MiB", stored>>20)
		}
	}
	cancel()
	running.Wait()
	wantChecked(t, acked.Load())
	t.Logf("campaign: lease %s for %v: %d operations verified, %.0f elections, at most %d MiB in the bucket",
		lease, time.Since(began).Round(time.Second), acked.Load(), c.all[0].number("isergate_cluster_term")-term, stored>>20)
	for i, w := range watches {
		w.sample()
		if strings.Contains(fileText(t, w.g.dir+"/log"), "a node's lease has expired") {
			t.Errorf("node %d has expired a lease", i+1)
		}
		t.Logf("campaign: node %d: %d drops from its in-sync set, least margin of its lease %.2f s, slowest pace %.2f s",
			i+1, w.drops, w.g.number("isergate_cluster_lease_least_margin_seconds"), w.pace)
	}
}

// writeAndVerify runs the writer, reads everything back, and lets the history forget the run.
func writeAndVerify(ctx context.Context, open oracle.Factory, o oracle.Options) error {
	if _, err := oracle.Run(ctx, open, o); err != nil {
		return err
	}
	u, logical, closeUnit, err := open(ctx)
	if err != nil {
		return err
	}
	defer closeUnit()
	r, err := o.History.Verify(ctx, oracle.UnitReader(u, 0, logical), oracle.KeepAcked)
	if err != nil {
		return err
	}
	return cmp.Or(r.Err(), o.History.Rebase(r))
}

// leaseWatch follows one node and the volume that it owns.
type leaseWatch struct {
	g     *gatewayProcess
	last  api.Volume
	drops int
	pace  float64
}

func (w *leaseWatch) sample() {
	v := w.g.show(w.last.Name)
	if v.Owner != w.last.Owner {
		w.g.t.Errorf("volume %s has failed over from %s to %s", v.Name, w.last.Owner, v.Owner)
	}
	inSync := func(v api.Volume) (n int) {
		for _, r := range v.Replicas {
			if r.InSync {
				n++
			}
		}
		return n
	}
	w.drops, w.last = w.drops+max(0, inSync(w.last)-inSync(v)), v
	w.pace = max(w.pace, w.g.number("isergate_cluster_pace_seconds"))
}

func (g *gatewayProcess) number(metric string) float64 {
	x, err := strconv.ParseFloat(g.metric(metric), 64)
	if err != nil {
		g.t.Fatalf("%s: %v", metric, err)
	}
	return x
}

// bytesBelow adds up the files in a tree, except those that are deleted meanwhile.
func bytesBelow(dir string) (sum int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			sum += info.Size()
		}
		return nil
	})
	return sum
}
