package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/objectstore/backoff"
)

// yearRegion is the part at the start of a disk that its host keeps writing.
const yearRegion = 2 << 20

// yearHost is db1. Like a real host, it learns its secret and each disk's LUN once, and keeps a
// session with every node.
type yearHost struct {
	y      *siteYear
	login  initiator.Options
	disks  map[string]*yearDisk
	logOut func()

	writes, reads atomic.Uint64
	crashing      atomic.Bool // errors are expected
}

type yearDisk struct {
	siteDisk                  // without a history, the disk gets no load
	fixed    map[int64][]byte // content that no longer changes, by offset
	stop     func()           // of the load, if it runs
	abort    context.CancelFunc
}

// newYearHost starts the load on the given disks.
func newYearHost(y *siteYear, volumes ...string) *yearHost {
	h := &yearHost{y: y, disks: map[string]*yearDisk{}}
	for _, volume := range volumes {
		h.add(volume)
		h.restartHistory(volume)
	}
	h.login = h.disks[volumes[0]].options(&siteHost{initiator: linuxInitiator, iser: true})
	h.logIn()
	y.t.Cleanup(h.switchOff)
	h.resume()
	return h
}

// add finds a disk that is attached to the host.
func (h *yearHost) add(volume string) *yearDisk {
	h.disks[volume] = &yearDisk{siteDisk: siteDisk{Attachment: h.attachment(volume)}, fixed: map[int64][]byte{}}
	return h.disks[volume]
}

func (h *yearHost) attachment(volume string) (a api.Attachment) {
	if g := h.y.node("gw1"); len(g.show(volume).Mappings) == 0 {
		h.y.t.Fatalf("%s is not attached", volume)
	}
	h.y.ask("gw1", &a, "volume", "attach", volume, "db1")
	return a
}

// restartHistory begins the history of a disk whose region holds zeros.
func (h *yearHost) restartHistory(volume string) {
	d := h.disks[volume]
	history, err := oracle.NewHistory(oracle.Volume(uuid.MustParse(d.VolumeUUID)), h.y.rng.Uint64(), yearRegion/oracle.BlockSize)
	h.y.must(err)
	d.history = history
}

// logIn keeps a path through each node, as iscsid and multipathd do.
func (h *yearHost) logIn() {
	ctx, cancel := context.WithCancel(h.y.t.Context())
	var paths sync.WaitGroup
	for _, portal := range h.y.portals(yearNodes...) {
		o := h.login
		o.Portal = portal
		paths.Go(func() {
			for backoff.Sleep(ctx, 200*time.Millisecond) == nil {
				s, err := initiator.Dial(ctx, o)
				if err != nil {
					continue
				}
				for err == nil {
					if _, err = s.ReportLUNs(ctx); err == nil {
						err = backoff.Sleep(ctx, time.Second)
					}
				}
				s.Kill()
			}
		})
	}
	h.logOut = func() { cancel(); paths.Wait() }
}

func (h *yearHost) open(volume string) oracle.Factory {
	return h.disks[volume].multipath(h.login, h.y.portals(yearNodes...))
}

// resume starts the load on the disks that have none, and waits until every disk takes writes.
func (h *yearHost) resume() {
	for volume, d := range h.disks {
		if d.history != nil && d.stop == nil {
			h.start(volume)
		}
	}
	for volume, d := range h.disks {
		if d.history == nil {
			continue
		}
		_, before := d.history.Counts()
		h.y.await(volume+" takes writes", func() error {
			if h.y.t.Failed() {
				h.y.t.FailNow()
			}
			if _, now := d.history.Counts(); now < before+5 {
				return fmt.Errorf("%d were acknowledged", now-before)
			}
			return nil
		})
	}
}

func (h *yearHost) start(volume string) {
	d, open := h.disks[volume], h.open(volume)
	ctx, cancel := context.WithCancel(h.y.t.Context())
	enough := make(chan struct{})
	options := oracle.Options{
		History: d.history, Until: enough, Seed: h.y.rng.Uint64(), Workers: 2, MaxBlocks: 8,
		ReadShare: 300, FlushShare: 50, UnmapShare: 30, FUAShare: 100,
		OnAck: func(uint64) { time.Sleep(80 * time.Millisecond) },
	}
	var running sync.WaitGroup
	running.Go(func() {
		result, err := oracle.Run(ctx, open, options)
		h.writes.Add(result.Acknowledged)
		h.reads.Add(result.Reads)
		if _, wrong := errors.AsType[*oracle.Violation](err); wrong || err != nil && !h.crashing.Load() && h.y.t.Context().Err() == nil {
			h.y.t.Errorf("I/O on %s: %v", volume, err)
		}
	})
	d.abort, d.stop = cancel, func() {
		defer cancel()
		defer time.AfterFunc(3*time.Minute, cancel).Stop()
		close(enough)
		running.Wait()
	}
}

// pause ends a disk's load once its commands have completed.
func (h *yearHost) pause(volume string) {
	if d := h.disks[volume]; d.stop != nil {
		d.stop()
		d.stop = nil
	}
}

// switchOff ends the sessions, with commands in flight.
func (h *yearHost) switchOff() {
	h.crashing.Store(true)
	defer h.crashing.Store(false)
	for volume, d := range h.disks {
		if d.stop != nil {
			d.abort()
			h.pause(volume)
		}
	}
	h.logOut()
}

// verify stops the load, and checks all that the host has written.
func (h *yearHost) verify() { h.verifyKeeping(oracle.KeepAcked) }

// verifyKeeping makes what it reads the state that no later crash may fall behind.
func (h *yearHost) verifyKeeping(keep oracle.Keep) {
	for volume, d := range h.disks {
		h.pause(volume)
		if d.history != nil {
			h.y.must(d.history.Crash())
			h.y.must(d.history.Rebase(judge(h.y.t, h.open(volume), d.history, keep)))
		}
		for offset, want := range d.fixed {
			if !bytes.Equal(h.read(volume, offset, len(want)), want) {
				h.y.t.Fatalf("%s has wrong data in the %d bytes at offset %d", volume, len(want), offset)
			}
		}
	}
}

func (h *yearHost) read(volume string, offset int64, length int) []byte {
	unit, blockSize, closeUnit, err := h.open(volume)(h.y.t.Context())
	h.y.must(err)
	defer closeUnit()
	data := make([]byte, length)
	h.y.must(unit.Read(h.y.t.Context(), uint64(offset)/uint64(blockSize), data))
	return data
}

func (h *yearHost) write(volume string, offset int64, data []byte) {
	unit, blockSize, closeUnit, err := h.open(volume)(h.y.t.Context())
	h.y.must(err)
	defer closeUnit()
	h.y.must(unit.Write(h.y.t.Context(), uint64(offset)/uint64(blockSize), data, false))
}

func (h *yearHost) summary() string {
	return fmt.Sprintf("%d acknowledged writes and %d verified reads", h.writes.Load(), h.reads.Load())
}
