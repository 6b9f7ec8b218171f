package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// machine is a guest in which the program runs, with its data and its bucket on a disk that forgets what was not flushed.
type machine struct {
	*labtest.Guest
	gateway *labtest.Running
	portal  string
}

const powerCutConfig = `
cache:
  journal: 128MiB
  segment: 32MiB
  arena: 64MiB
  map_memory: 32MiB
  read_cache: 64MiB
  read_cache_memory: 16MiB
  object_age: 200ms
gc:
  grace: 1ms # 0 selects the default
iser:
  memory: 32MiB
`

var extentLine = regexp.MustCompile(`(?m)^\s*\d+:\s+\d+\.\.\s*\d+:\s+(\d+)\.\.\s*(\d+):`)

// spans are where on the disk files lie; none if nothing is written to them. Files come and go while the gateway runs.
func (m *machine) spans(t *testing.T, files string) (spans []span) {
	t.Helper()
	for _, m := range extentLine.FindAllStringSubmatch(m.Run("for f in "+files+`; do filefrag -s -e -b4096 "$f" || [ ! -e "$f" ]; done`), -1) {
		first, err1 := strconv.ParseInt(m[1], 10, 64)
		last, err2 := strconv.ParseInt(m[2], 10, 64)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		spans = append(spans, span{first * 4096, (last - first + 1) * 4096})
	}
	return spans
}

// newMachineDisk is a disk with the program and its configuration on a file system.
func newMachineDisk(t *testing.T, fileSystem string) *disk {
	t.Helper()
	need(t, "mkfs."+fileSystem)
	dir, err := os.MkdirTemp("", "isergate-disk-") // short: a socket's path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	stage, image := filepath.Join(dir, "stage"), filepath.Join(dir, "image")
	if err := os.Mkdir(stage, 0o755); err != nil {
		t.Fatal(err)
	}
	stageBinary(t, stage)
	if err := os.WriteFile(filepath.Join(stage, "config.yaml"), []byte(powerCutConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	switch fileSystem {
	case "ext4":
		must(t, "mkfs.ext4", "-q", "-F", "-m", "0", "-E", "root_owner=0:0", "-d", stage, image, "2G")
	case "xfs":
		prototype := filepath.Join(dir, "prototype") // see mkfs.xfs(8)
		files := fmt.Sprintf("/dev/null\n0 0\nd--755 0 0\nisergate ---755 0 0 %[1]s/isergate\nconfig.yaml ---600 0 0 %[1]s/config.yaml\n$\n", stage)
		if err := os.WriteFile(prototype, []byte(files), 0o600); err != nil {
			t.Fatal(err)
		}
		must(t, "truncate", "-s", "2G", image)
		must(t, "mkfs.xfs", "-q", "-p", prototype, image)
	case "btrfs":
		must(t, "truncate", "-s", "2G", image)
		must(t, "mkfs.btrfs", "-q", "--rootdir", stage, image)
	}
	return newDisk(t, image)
}

// powerOn boots a machine and waits until the program serves.
func powerOn(t *testing.T, d *disk, fileSystem string) *machine {
	t.Helper()
	m := &machine{Guest: bootGuest(t, lab.Options{Forward: []int{3260}, Disk: d.uri()})}
	m.portal = m.Forwarded(3260)
	m.Run("mkdir -p /disk && mount -t " + fileSystem + " /dev/vdb /disk")
	m.serve(t, "exec /disk/isergate serve --config /disk/config.yaml --data-dir /disk/data --bucket file:///disk/bucket --portal 0.0.0.0:3260 --open")
	m.isergate(t, "status --wait 5m")
	return m
}

// serve starts the gateway with a script, and checks its log when the test ends.
func (m *machine) serve(t *testing.T, script string) {
	gateway := m.Start(script)
	t.Cleanup(func() { checkLog(t, gateway.Output()) })
	m.gateway = gateway
}

func (m *machine) isergate(t *testing.T, args string) {
	t.Helper()
	if out, err := m.Try("ISERGATE_API=unix:/disk/data/api.sock /disk/isergate " + args); err != nil {
		t.Fatalf("isergate %s: %v\n%s\nthe gateway's log:\n%s", args, err, out, m.gateway.Output())
	}
}

// metrics returns the gateway's metrics. The guest has no curl.
func (m *machine) metrics() string {
	return m.Run(`perl -MIO::Socket::UNIX -e '$s = IO::Socket::UNIX->new("/disk/data/api.sock") or die $!;
print $s "GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n"; print grep /^isergate_journal_/, <$s>'`)
}

// checkDiskThread fails unless a gateway's metrics say that its disk thread made all writes of the journal.
func checkDiskThread(t *testing.T, metrics string) {
	t.Helper()
	const name = "isergate_journal_inline_writes_total"
	if line := regexp.MustCompile("(?m)^" + name + " .*").FindString(metrics); line != name+" 0" {
		t.Errorf("the journal did not use only its disk thread: %q", line)
	}
}

// open is an oracle.Factory.
func (m *machine) open(target string) oracle.Factory {
	return func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
		s, err := initiator.Dial(ctx, initiator.Options{Portal: m.portal, InitiatorName: "iqn.2026-11.io.isergate:oracle", TargetName: target})
		if err != nil {
			return nil, 0, nil, err
		}
		l, err := s.OpenLUN(ctx, 0)
		if err != nil {
			s.Close()
			return nil, 0, nil, err
		}
		return l, l.BlockSize, func() { s.Kill() }, nil
	}
}

// TestPowerCut cuts the power of a machine that serves a volume at `local` and one at `object`, with data, bucket and a real file system on a disk
// whose volatile cache loses or keeps each block that was not flushed, and that is cut off in the middle of a write to the journal. Nothing acknowledged is lost. ISERGATE_CRASH_ROUNDS says how often.
func TestPowerCut(t *testing.T) {
	if testing.Short() {
		t.Skip("a guest takes long")
	}
	t.Parallel()
	runPowerCuts(t, "ext4")
}

func TestPowerCutOnOtherFileSystems(t *testing.T) {
	testtier.Soak.Only(t)
	t.Parallel()
	for _, fileSystem := range []string{"xfs", "btrfs"} {
		t.Run(fileSystem, func(t *testing.T) { runPowerCuts(t, fileSystem) })
	}
}

func runPowerCuts(t *testing.T, fileSystem string) {
	rounds, rng := crashRounds(t, testtier.Soak.Pick(1, 10))
	d := newMachineDisk(t, fileSystem)

	type volume struct {
		level, target string
		history       *oracle.History
	}
	var volumes []*volume
	for _, level := range []string{"local", "object"} {
		volumes = append(volumes, &volume{level, crashTarget + "." + level, newHistory(t, rng)})
	}
	m := powerOn(t, d, fileSystem)
	for _, v := range volumes {
		m.isergate(t, fmt.Sprintf("volume create %s --size 16MiB --ack %s --flush %s --target %s", v.level, v.level, v.level, v.target))
	}
	var checked, maybe uint64
	for range rounds {
		// A round is too short for an automatic collection cycle.
		m.Start("while sleep 0.2; do for v in local object; do /disk/isergate volume gc $v --wait --grace 0 --api unix:/disk/data/api.sock || true; done; done")
		ctx, cancel := context.WithCancel(t.Context())
		var acked atomic.Int64
		enough, after := make(chan struct{}, 1), 20+rng.Int64N(200)
		ended := make(chan error, len(volumes))
		for _, v := range volumes {
			seed := rng.Uint64()
			go func() {
				_, err := oracle.Run(ctx, m.open(v.target), oracle.Options{
					History: v.history, Workers: 8, Seed: seed, MaxBlocks: 16,
					ZeroShare: 30, UnmapShare: 50, SameShare: 30, FlushShare: 30, ReadShare: 100, FUAShare: 50,
					OnAck: func(uint64) {
						if acked.Add(1) == after {
							enough <- struct{}{}
						}
					},
				})
				if violation := (*oracle.Violation)(nil); errors.As(err, &violation) {
					ended <- err
					return
				}
				ended <- nil
			}()
		}
		select {
		case <-enough:
			checkDiskThread(t, m.metrics())
			var journal []span
			if fileSystem != "btrfs" { // whose files do not tell their places on the device
				journal = m.spans(t, "/disk/data/journal/*")
			}
			<-d.arm(1+rng.IntN(40), tornIn(rng, journal))
		case <-time.After(labtest.Limit):
			t.Errorf("%d operations in %v", acked.Load(), labtest.Limit)
		}
		m.Close()
		writes, flushes, unsynced, err := d.restore(rng)
		cancel()
		for range volumes {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
		if err != nil || t.Failed() {
			t.Fatalf("the disk: %v", err)
		}
		m = powerOn(t, d, fileSystem)
		for _, v := range volumes {
			if err := v.history.Crash(); err != nil {
				t.Fatal(err)
			}
			u, logical, closeUnit, err := m.open(v.target)(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			r, err := v.history.Verify(t.Context(), oracle.UnitReader(u, 0, logical), oracle.KeepAcked)
			if err == nil {
				err = r.Err()
			}
			closeUnit()
			if err != nil {
				t.Fatalf("%s: %v\n%s", v.level, err, m.gateway.Output())
			}
			if err := v.history.Rebase(r); err != nil {
				t.Fatal(err)
			}
			maybe += r.KeptMaybe
		}
		checked += uint64(acked.Load())
		t.Logf("power cut after %d acknowledgements: %d writes to the disk, %d flushes, %d writes not flushed", acked.Load(), writes, flushes, unsynced)
	}
	t.Logf("campaign: %d power cuts on %s: %d acknowledged operations checked, 0 lost; %d blocks of unanswered writes survived", rounds, fileSystem, checked, maybe)
}
