package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// diskKind is a small form of one of the reference site's kinds of disks.
type diskKind struct {
	name  string
	mib   int
	every time.Duration // between the commands of each worker
	load  oracle.Options
}

var (
	databaseDisk = diskKind{"db", 8, 2 * time.Second, oracle.Options{Workers: 2, MaxBlocks: 8, ReadShare: 300, FlushShare: 100, FUAShare: 100}}
	fileDisk     = diskKind{"files", 16, 4 * time.Second, oracle.Options{Workers: 2, MaxBlocks: 128, ReadShare: 300, UnmapShare: 100, FlushShare: 50}}
	loggingDisk  = diskKind{"log", 2, 5 * time.Second, oracle.Options{Workers: 1, MaxBlocks: 1, FlushShare: 100}}
	clonedDisk   = diskKind{"clone", 8, 3 * time.Second, oracle.Options{Workers: 1, MaxBlocks: 4, ReadShare: 400, ZeroShare: 30, SameShare: 30}}
)

// siteHost has ten disks of one kind.
type siteHost struct {
	kind diskKind
	iser bool
	// forwarded hosts share one session to each of two nodes among their disks. The others follow each disk's owner.
	forwarded bool
	link      *hostLink // of a host that gets a fault

	initiator string
	portals   []string
	disks     []*siteDisk
}

type siteDisk struct {
	api.Attachment
	history *oracle.History
}

// createHosts gives ten hosts their disks, and fills them. The guide has already made the first disk.
func createHosts(t *testing.T, nodes []*gatewayProcess, portals []string) []*siteHost {
	_, rng := crashRounds(t, 1)
	g := nodes[0]
	hosts := []*siteHost{
		{kind: databaseDisk}, {kind: databaseDisk, forwarded: true, link: newHostLink(t)}, {kind: databaseDisk, link: newHostLink(t)},
		{kind: fileDisk}, {kind: databaseDisk, iser: true}, {kind: loggingDisk}, {kind: loggingDisk, iser: true},
		{kind: clonedDisk}, {kind: clonedDisk, iser: true}, {kind: clonedDisk, forwarded: true},
	}
	var template bytes.Buffer // the log of its history
	for i, h := range hosts {
		host := fmt.Sprint("db", i+1)
		if h.initiator, h.portals = linuxInitiator, portals; i > 0 {
			host = fmt.Sprint("host", i+1)
			h.initiator = "iqn.2026-11.io.isergate:" + host
			g.run("host", "add", host, h.initiator)
		}
		create := func(name string) {
			g.run("volume", "create", name, "--size", fmt.Sprint(h.kind.mib, "MiB"), "--host", host)
		}
		attach := func(name string) *siteDisk {
			d := new(siteDisk)
			g.json(&d.Attachment, "volume", "attach", name, host)
			return d
		}
		if h.kind.name == clonedDisk.name && template.Len() == 0 {
			create("template")
			attach("template").fill(t, h, rng, &template)
			g.run("snapshot", "create", "template", "gold", "--wait")
		}
		for n := range 10 {
			name := fmt.Sprintf("%s-%d-%d", h.kind.name, i+1, n+1)
			switch g = nodes[(10*i+n)%len(nodes)]; {
			case i == 0 && n == 0:
				name = "db"
			case h.kind.name == clonedDisk.name:
				g.run("volume", "clone", "template@gold", name)
			default:
				create(name)
			}
			g.run("volume", "set", name, "--protect")
			if !g.show(name).Encoding.Encrypted {
				t.Errorf("%s is not encrypted, although the site encrypts by default", name)
			}
			d := attach(name)
			if h.disks = append(h.disks, d); h.kind.name != clonedDisk.name {
				d.fill(t, h, rng, nil)
			} else if history, err := oracle.Load(bytes.NewReader(template.Bytes())); err != nil {
				t.Fatal(err)
			} else {
				d.history = history
			}
		}
	}
	return hosts
}

// fill starts the disk's history, and writes most of its blocks.
func (d *siteDisk) fill(t *testing.T, h *siteHost, rng *rand.Rand, log *bytes.Buffer) {
	blocks := uint64(h.kind.mib << 20 / oracle.BlockSize)
	history, err := oracle.NewHistory(oracle.Volume(uuid.MustParse(d.VolumeUUID)), rng.Uint64(), blocks)
	if err == nil && log != nil {
		err = history.Log(log)
	}
	if d.history = history; err == nil {
		_, err = oracle.Run(t.Context(), d.multipath(d.options(h), h.portals), oracle.Options{History: history, Workers: 4, Operations: blocks / 24, Seed: rng.Uint64()})
	}
	if err != nil {
		t.Fatalf("%s: %v", d.Volume, err)
	}
}

func (d *siteDisk) options(h *siteHost) initiator.Options {
	o := initiator.Options{InitiatorName: h.initiator, TargetName: d.Target, CHAP: &initiator.CHAP{User: d.CHAP.User, Secret: d.CHAP.Secret}}
	if h.iser {
		o.ISER = new(initiator.ISER)
	}
	return o
}

func (d *siteDisk) multipath(o initiator.Options, portals []string) oracle.Factory {
	return func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
		o.Portal = portals[0]
		m, err := initiator.DialMultipath(ctx, o, d.LUN, portals[1:]...)
		if err != nil {
			return nil, 0, nil, err
		}
		return m, m.BlockSize, m.Close, nil
	}
}

func (d *siteDisk) verifyImage(t *testing.T, path string) {
	image, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	report, err := d.history.Verify(t.Context(), func(_ context.Context, block uint64, p []byte) error {
		_, err := bytes.NewReader(image).ReadAt(p, int64(block*oracle.BlockSize))
		return err
	}, oracle.KeepAcked)
	if err == nil {
		err = report.Err()
	}
	if err != nil {
		t.Errorf("backup of %s: %v", d.Volume, err)
	}
}

// siteLoad is the I/O of all hosts.
type siteLoad struct {
	running       sync.WaitGroup
	enough        chan struct{}
	ends          []func()
	writes, reads atomic.Uint64
}

// start runs the host's I/O until stop. An error fails the test unless the host has died, and a wrong
// byte always does.
func (l *siteLoad) start(t *testing.T, h *siteHost, w *siteWatch) {
	if l.enough == nil {
		l.enough = make(chan struct{})
	}
	o := h.disks[0].options(h)
	if h.link != nil {
		o.DialContext = h.link.dial
	}
	var shared []*initiator.Session
	for i := 0; h.forwarded && i < len(h.portals); i += 2 { // not the node that is replaced
		o.Portal, o.PingInterval = h.portals[i], -1
		s, err := initiator.Dial(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		shared, l.ends = append(shared, s), append(l.ends, func() { s.Close() })
	}
	ctx, cancel := context.WithCancel(t.Context())
	if h.link != nil {
		context.AfterFunc(h.link.alive, cancel)
	}
	l.ends = append(l.ends, cancel)
	for i, d := range h.disks {
		open := d.multipath(o, h.portals)
		if h.forwarded {
			open = func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
				lun, err := shared[i%len(shared)].OpenLUN(ctx, d.LUN)
				return patient{lun}, uint32(d.BlockSize), func() {}, err
			}
		}
		options := h.kind.load
		options.History, options.Until, options.Seed = d.history, l.enough, uint64(i)
		l.running.Go(func() {
			result, err := oracle.Run(ctx, func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
				u, logical, closeUnit, err := open(ctx)
				return &pacedUnit{u, h, w}, logical, closeUnit, err
			}, options)
			l.writes.Add(result.Acknowledged)
			l.reads.Add(result.Reads)
			if _, wrong := errors.AsType[*oracle.Violation](err); wrong || err != nil && ctx.Err() == nil {
				t.Errorf("%s: %v", d.Volume, err)
			}
		})
	}
}

// stop waits for the commands in flight.
func (l *siteLoad) stop() {
	if l.ends == nil {
		return
	}
	close(l.enough)
	end := sync.OnceFunc(func() {
		for _, end := range l.ends {
			end()
		}
	})
	defer time.AfterFunc(5*time.Minute, end).Stop()
	l.running.Wait()
	end()
	l.ends = nil
}

func (l *siteLoad) summary() string {
	return fmt.Sprintf("%d acknowledged writes and %d verified reads", l.writes.Load(), l.reads.Load())
}

// pacedUnit spaces a disk's commands, and reports how long those of a healthy host take.
type pacedUnit struct {
	oracle.Unit
	host  *siteHost
	watch *siteWatch
}

func (u *pacedUnit) do(read bool, command func() error) error {
	time.Sleep(rand.N(2 * u.host.kind.every))
	began := time.Now()
	err := command()
	if !u.host.link.faulty() {
		u.watch.noteCommand(read, time.Since(began))
	}
	return err
}

func (u *pacedUnit) Read(ctx context.Context, lba uint64, p []byte) error {
	return u.do(true, func() error { return u.Unit.Read(ctx, lba, p) })
}

func (u *pacedUnit) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	return u.do(false, func() error { return u.Unit.Write(ctx, lba, p, fua) })
}

func (u *pacedUnit) Flush(ctx context.Context) error {
	return u.do(false, func() error { return u.Unit.Flush(ctx) })
}

// hostLink is a host's network. It can become slow, or go silent in the middle of a PDU without
// closing its connections.
type hostLink struct {
	t     *testing.T
	slow  atomic.Bool
	alive context.Context
	cut   context.CancelFunc
}

func newHostLink(t *testing.T) *hostLink {
	l := &hostLink{t: t}
	l.alive, l.cut = context.WithCancel(t.Context())
	return l
}

func (l *hostLink) throttle() { l.slow.Store(true) }

func (l *hostLink) faulty() bool { return l != nil && (l.slow.Load() || l.alive.Err() != nil) }

func (l *hostLink) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if err := l.alive.Err(); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(l.t.Context(), func() { _ = conn.Close() })
	return linkConn{conn, l}, conn.(*net.TCPConn).SetReadBuffer(4 << 10) // so that the gateway feels a slow reader
}

type linkConn struct {
	net.Conn
	link *hostLink
}

// A slow link moves slowBytes in each slowStep, which is less than its host asks for.
const slowBytes, slowStep = 1 << 10, 100 * time.Millisecond

func (c linkConn) Read(p []byte) (int, error) {
	if c.link.slow.Load() {
		time.Sleep(slowStep)
		p = p[:min(len(p), slowBytes)]
	}
	return c.Conn.Read(p)
}

func (c linkConn) Write(p []byte) (sent int, err error) {
	for len(p) > 0 && err == nil {
		n := len(p)
		if err = c.link.alive.Err(); err != nil {
			n /= 2
		} else if c.link.slow.Load() {
			time.Sleep(slowStep)
			n = min(n, slowBytes)
		}
		n, failed := c.Conn.Write(p[:n])
		sent, p, err = sent+n, p[n:], errors.Join(err, failed)
	}
	return sent, err
}

func (c linkConn) Close() error {
	if c.link.alive.Err() != nil {
		return c.SetDeadline(time.Now())
	}
	return c.Conn.Close()
}
