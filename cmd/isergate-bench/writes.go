package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

// The class and the further targets of the writes part.
const (
	classWrites      = "writes"
	peerFloor        = "floor"
	oursHTTPS        = ours + ", HTTPS"
	oursCompressible = ours + ", compressible"
	oursRealServer   = ours + ", versitygw"
)

// writeCases are the rows of the writes part.
var writeCases = []struct {
	load
	targets []string
}{
	{load{"4 KiB random write", bench.RandWrite, 4 << 10, 32}, []string{ours, peerFloor, peerTgt}},
	{load{"1 MiB sequential write", bench.Write, 1 << 20, 16}, []string{ours, oursHTTPS, oursCompressible, oursRealServer, peerFloor, peerTgt}},
}

func (l load) writesID(target string) ID { return ID{l.name, l.depth, classWrites, target} }

// writeCosts measures what a write costs until it is uploaded.
func (t *tier) writeCosts(ctx context.Context) error {
	var endpoints standInEndpoints
	store, err := t.newHelper("S3 stand-in", standInArg, &endpoints)
	if err != nil {
		return err
	}
	t.cleanup = append(t.cleanup, store.process.kill)
	targets := map[string]*target{} // nil: not installed
	for round := range t.o.Rounds {
		for _, c := range writeCases {
			for i := range c.targets {
				id := c.writesID(c.targets[(i+round)%len(c.targets)])
				if !t.cases.MatchString(id.String()) {
					continue
				}
				u, started := targets[id.Target]
				if !started {
					if u, err = t.startWriteTarget(ctx, id.Target, endpoints); err == nil && u != nil {
						u.name = id.Target
						err = errors.Join(t.fill(ctx, u, t.o.Size), syncFS(t.dir))
					}
					if targets[id.Target] = u; err != nil {
						return err
					}
				}
				if u == nil {
					continue
				}
				s, err := t.measure(ctx, u, c.load, id.Target, round)
				if err != nil {
					return err
				}
				t.record(round, id, s)
			}
		}
	}
	return nil
}

func standInServer(endpoint string) *s3test.Server {
	return &s3test.Server{Endpoint: endpoint, Region: "us-east-1", AccessKey: "unchecked", SecretKey: "unchecked"}
}

// startWriteTarget returns nil if the target is not installed.
func (t *tier) startWriteTarget(ctx context.Context, name string, store standInEndpoints) (*target, error) {
	plain := standInServer(store.HTTP)
	switch name {
	case peerFloor:
		return t.startFloor(plain)
	case peerTgt:
		return t.startLargeTgt(ctx)
	case oursHTTPS:
		authority := filepath.Join(t.dir, "stand-in.pem")
		if err := os.WriteFile(authority, store.Certificate, 0o600); err != nil {
			return nil, err
		}
		return t.startWriter(ctx, "https", standInServer(store.HTTPS), append(plain.Env(), "AWS_CA_BUNDLE="+authority))
	case oursRealServer:
		if err := t.storeInMemory(ctx); err != nil {
			return nil, err
		}
		server, distant, err := t.startServer(ctx)
		if errors.Is(err, s3test.ErrNotInstalled) {
			t.skip("versitygw", err)
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		return t.startWriter(ctx, "real", &distant, server.Env())
	case oursCompressible:
		u, err := t.startWriter(ctx, "zstd", plain, plain.Env())
		if err != nil {
			return nil, err
		}
		return u, u.writeProgram(t.o.Isergate)
	}
	return t.startWriter(ctx, "http", plain, plain.Env())
}

// startWriter starts a gateway that neither collects nor scrubs, because the stand-in forgets old objects.
func (t *tier) startWriter(ctx context.Context, name string, store *s3test.Server, env []string) (*target, error) {
	g, err := t.newGateway(ctx, name, store.URL(bucketName, name), t.o.Journal, "gc:\n  manual: true\nscrub:\n  disabled: true\n", env)
	if err != nil {
		return nil, err
	}
	t.cleanup = append(t.cleanup, g.process.kill)
	u, err := g.create(ctx, storeVolume, t.o.Size, "local", 0)
	if err != nil {
		return nil, err
	}
	u.pid = g.process.cmd.Process.Pid
	return u, g.prepared(ctx)
}

func (t *tier) startFloor(store *s3test.Server) (*target, error) {
	config := floorConfig{Journal: filepath.Join(t.dir, peerFloor), Bucket: store.URL(bucketName, peerFloor)}
	if err := zeroFile(config.Journal, t.o.Size); err != nil {
		return nil, err
	}
	var portal string
	p, err := t.newHelper(peerFloor, floorArg, &portal)
	if err != nil {
		return nil, err
	}
	t.cleanup = append(t.cleanup, p.process.kill)
	return largeSegmentTarget(portal, 0, p.process), json.NewEncoder(p.stdin).Encode(config)
}

func (t *tier) startLargeTgt(ctx context.Context) (*target, error) {
	if err := t.startTgt(ctx); t.local == nil {
		return nil, err
	}
	for _, key := range []string{"MaxRecvDataSegmentLength", "FirstBurstLength"} {
		if err := t.tgt.admin(ctx, "--op", "update", "--mode", "target", "--tid", "1", "--name", key, "--value", strconv.Itoa(largeSegment)); err != nil {
			return nil, err
		}
	}
	return largeSegmentTarget(t.tgt.portal, 2, t.tgt.process), nil
}

// largeSegmentTarget returns a LUN that gets each write in one PDU.
func largeSegmentTarget(portal string, lun uint16, p *process) *target {
	open := bench.OpenLUN(initiator.Options{Portal: portal, InitiatorName: initiatorName, TargetName: targetName, FirstBurstLength: largeSegment}, lun)
	pid := p.cmd.Process.Pid
	return &target{pid: pid, cpu: func() (time.Duration, error) { return cpu(pid) }, open: open, settle: flusher(open)}
}

// programUnit writes pieces of a program in place of the generated data.
type programUnit struct {
	bench.Unit
	program []byte
}

func (u programUnit) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	return u.Unit.Write(ctx, lba, u.program[rand.IntN(len(u.program)-len(p)):][:len(p)], fua)
}

// writeProgram makes the target's data compressible: it becomes the first half of a program, which
// leaves out the compressed debugging information.
func (t *target) writeProgram(path string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if program = program[:len(program)/2]; len(program) <= largeSegment {
		return fmt.Errorf("%s is too small to serve as compressible data: give -isergate the binary itself", path)
	}
	open := t.open
	t.open = func(ctx context.Context) (*bench.Opened, error) {
		u, err := open(ctx)
		if err == nil {
			u.Unit = programUnit{u.Unit, program}
		}
		return u, err
	}
	return nil
}

// ioCounts returns the read and write calls of a target's process, and the bytes written to the
// device of dir. The process's own byte count would include all of each large page that it dirties.
// A count is 0 without a pid, or if the kernel does not keep it.
func (t *target) ioCounts(dir string) (calls, diskBytes float64) {
	var s unix.Stat_t
	if t.pid == 0 || unix.Stat(dir, &s) != nil {
		return 0, 0
	}
	process, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", t.pid))
	device, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(uint64(s.Dev)), unix.Minor(uint64(s.Dev))))
	var other, reads, writes, sectors uint64
	_, _ = fmt.Sscanf(string(process), "rchar: %d\nwchar: %d\nsyscr: %d\nsyscw: %d", &other, &other, &reads, &writes)
	_, _ = fmt.Sscan(string(device), &other, &other, &other, &other, &other, &other, &sectors)
	return float64(reads + writes), float64(sectors * 512)
}

func (r *Report) writesTable() table {
	t := table{{"Workload", "Depth", "Target", "Rate", "Ratio", "CPU µs", "Calls", "Disk KiB"}}
	for _, c := range writeCases {
		first := len(t)
		for _, name := range c.targets {
			s := r.find(c.writesID(name))
			if s == nil {
				continue
			}
			m := s.Median
			row := s.row(number(ratios(s, r.beside(s, peerFloor), perSecond)), number(m.CPUPerOpSettled), number(m.CallsPerOp), number(m.DiskBytesPerOp/1024))
			if len(t) > first {
				row[0], row[1] = "", ""
			}
			t = append(t, slices.Insert(row, 2, name))
		}
	}
	return t
}
