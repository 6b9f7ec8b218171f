package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

// The class and the further targets of the writes part.
const (
	classWrites      = "writes"
	peerFloor        = "floor"
	floorThree       = peerFloor + ", three nodes"
	oursThree        = ours + ", three nodes"
	oursISER         = ours + ", iSER"
	oursHTTPS        = ours + ", HTTPS"
	oursCompressible = ours + ", compressible"
	oursRealServer   = ours + ", versitygw"
)

// writeCases are the rows of the writes part.
var writeCases = []struct {
	load
	targets []string
}{
	{load{"4 KiB random write", bench.RandWrite, 4 << 10, 32}, []string{ours, oursISER, peerFloor, peerTgt, oursThree, floorThree}},
	{load{"1 MiB sequential write", bench.Write, 1 << 20, 16}, []string{ours, oursHTTPS, oursCompressible, oursRealServer, peerFloor, peerTgt, oursThree, floorThree}},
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
	targets := map[string]*target{}   // nil: not installed
	downloads := map[string]float64{} // bytes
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
				if round == t.o.Rounds-1 && u.nodes != nil { // reading would change the cache for later rounds
					if downloads[id.Target], err = t.downloaded(ctx, u); err != nil {
						return err
					}
					t.say("   downloaded so far: %.1f MiB", downloads[id.Target]/(1<<20))
				}
			}
		}
	}
	if len(downloads) > 0 {
		most := slices.Max(slices.Collect(maps.Values(downloads)))
		t.report.Notes = append(t.report.Notes, fmt.Sprintf("Writing and reading back downloaded at most %.1f MiB per target.", most/(1<<20)))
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
		return t.startFloor(plain, 0)
	case floorThree:
		return t.startFloor(plain, 2)
	case oursThree:
		nodes, err := t.newClusterAt(ctx, plain.URL(bucketName, "three"), t.o.Journal, writerSettings, plain.Env())
		if err != nil {
			return nil, err
		}
		u, err := t.createWritten(ctx, "quorum", nodes...)
		if err != nil {
			return nil, err
		}
		return u, nodes[0].replicated(ctx, storeVolume, len(nodes))
	case oursISER:
		u, err := t.startWriter(ctx, "iser", plain, plain.Env())
		if err != nil {
			return nil, err
		}
		o := initiator.Options{Portal: u.nodes[0].portal, InitiatorName: initiatorName, TargetName: targetName}
		err = bench.Carry(&o, bench.ISER, false)
		u.open = bench.OpenLUN(o, 0)
		return u, err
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

// writerSettings turn collection and scrubbing off, because the stand-in forgets old objects.
const writerSettings = "gc:\n  manual: true\nscrub:\n  disabled: true\n"

func (t *tier) startWriter(ctx context.Context, name string, store *s3test.Server, env []string) (*target, error) {
	g, err := t.newGateway(ctx, name, store.URL(bucketName, name), t.o.Journal, writerSettings, env)
	if err != nil {
		return nil, err
	}
	return t.createWritten(ctx, "local", g)
}

// createWritten creates a volume at the first node, and counts the costs of all.
func (t *tier) createWritten(ctx context.Context, ack string, nodes ...*gateway) (*target, error) {
	u, err := nodes[0].create(ctx, storeVolume, t.o.Size, ack, 0)
	for _, g := range nodes {
		t.cleanup = append(t.cleanup, g.process.kill)
		err = errors.Join(err, g.prepared(ctx))
	}
	if err != nil {
		return nil, err
	}
	u.countNodes(nodes...)
	uploaded := u.settle
	u.settle = func(ctx context.Context) error { return errors.Join(uploaded(ctx), u.awaitIdle(t.o.Time/10)) }
	return u, nil
}

func (t *tier) startFloor(store *s3test.Server, replicas int) (*target, error) {
	name := fmt.Sprint(peerFloor, replicas)
	config := floorConfig{Journal: filepath.Join(t.dir, name), Bucket: store.URL(bucketName, name)}
	if err := zeroFile(config.Journal, t.o.Size); err != nil {
		return nil, err
	}
	var processes []*process
	for i := range replicas {
		b, err := t.newBareStream(fmt.Sprint(config.Journal, ".", i))
		if err != nil {
			return nil, err
		}
		t.cleanup, processes = append(t.cleanup, b.process.kill), append(processes, b.process)
		if err := zeroFile(b.file, t.o.Size); err != nil {
			return nil, err
		}
		config.Replicas = append(config.Replicas, &floorReplica{Address: b.address, Journal: b.file})
	}
	var portal string
	p, err := t.newHelper(peerFloor, floorArg, &portal)
	if err != nil {
		return nil, err
	}
	t.cleanup = append(t.cleanup, p.process.kill)
	return largeSegmentTarget(portal, 0, append(processes, p.process)...), json.NewEncoder(p.stdin).Encode(config)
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
func largeSegmentTarget(portal string, lun uint16, processes ...*process) *target {
	open := bench.OpenLUN(initiator.Options{Portal: portal, InitiatorName: initiatorName, TargetName: targetName, FirstBurstLength: largeSegment}, lun)
	u := &target{open: open, settle: flusher(open)}
	u.countProcesses(processes...)
	return u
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

// writesTable compares each row with the floor on as many nodes.
func (r *Report) writesTable() table {
	t := table{{"Workload", "Target", "Rate", "Ratio", "CPU µs (ratio)", "Calls", "Switches", "Disk KiB"}}
	for _, c := range writeCases {
		workload := fmt.Sprintf("%s, depth %d", c.name, c.depth)
		for _, name := range c.targets {
			s := r.find(c.writesID(name))
			if s == nil {
				continue
			}
			floor := r.beside(s, peerFloor)
			if name == oursThree || name == floorThree {
				floor = r.beside(s, floorThree)
			}
			m := s.Median
			cpu := number(m.CPUPerOpSettled)
			if ratio := ratios(s, floor, func(s *Sample) float64 { return s.CPUPerOpSettled }); ratio > 0 && s != floor {
				cpu += " (" + number(ratio) + ")"
			}
			row := s.row(number(ratios(s, floor, perSecond)), cpu, number(m.CallsPerOp), number(m.SwitchesPerOp), number(m.DiskBytesPerOp/1024))
			row[0], row[1], workload = workload, name, ""
			t = append(t, row)
		}
	}
	return t
}
