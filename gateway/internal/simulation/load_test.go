package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

const (
	loadedVolumes = 3
	writePeriod   = 400 * time.Millisecond // of each path
)

// hostLoad writes to a site's volumes through every server, and measures their pauses. Each path has
// a block of its own beyond those of the model, and checks that block itself.
type hostLoad struct {
	simTurn
	target  string
	volumes []*loadedVolume
	done    chan struct{}
	paths   sync.WaitGroup

	mu    sync.Mutex // guards wrong and the times in volumes
	wrong string     // describes a wrong read, or an I/O error
}

// loadedVolume pauses while no path completes a write, as for a host that changes paths at once.
type loadedVolume struct {
	*modelCopy
	lun     uint16
	written time.Time
	longest time.Duration
	allowed time.Duration // the longest pause that checkPauses has accepted during the fault
}

// startLoad leaves out the volumes that refuse a new host, such as one that is attached exclusively.
func (t simTurn) startLoad() *hostLoad {
	l := &hostLoad{simTurn: t, target: t.as("createTarget").createTarget(), done: make(chan struct{})}
	servers := Those(t.site.Nodes, func(n *SimNode) bool { return !n.Cfg.Cluster.Witness })
	for _, c := range t.liveCopies() {
		if c.mayFail() || c.listed.State != "available" || len(l.volumes) == loadedVolumes {
			continue
		}
		lun, disks, err := l.attach(c, len(servers))
		if !t.as("attach hosts").did(err, c.name, "of", c.listed.OwnerName) {
			continue
		}
		v := &loadedVolume{modelCopy: c, lun: lun, written: time.Now()}
		l.volumes = append(l.volumes, v)
		for i, n := range servers {
			l.paths.Go(func() {
				time.Sleep(writePeriod * time.Duration(i) / time.Duration(len(servers)))
				l.keepWriting(v, disks[i], n, loadOffset(i))
			})
		}
	}
	return l
}

func loadOffset(path int) int64 { return int64(len(modelImage{})+path) * ModelBlock }

// attach returns the volume's LUN, and a disk for each path, whose block it has zeroed.
func (l *hostLoad) attach(c *modelCopy, paths int) (_ uint16, disks []*SimDisk, _ error) {
	lun, err := l.api.MapLUN(l.ctx, l.target, api.MapLUN{Volume: c.id})
	if err != nil {
		return 0, nil, err
	}
	for i := range paths {
		x, err := l.login(api.Mapping{Target: l.target, LUN: lun.Number}, c.modelVolume)
		if err != nil {
			return 0, nil, err
		}
		err = x.disk.Write(loadOffset(i), StampedBlock(0), false)
		x.session.Close()
		if err != nil {
			return 0, nil, err
		}
		disks = append(disks, x.disk)
	}
	return lun.Number, disks, nil
}

// loadStamps is above the model's stamps, which checkAcknowledged looks for on the disks.
const loadStamps = 1 << 30

// keepWriting reads its block before each write, and logs in again after any error.
func (l *hostLoad) keepWriting(v *loadedVolume, d *SimDisk, n *SimNode, offset int64) {
	defer d.Session.Close()
	sent, acked := uint32(loadStamps), uint32(0)
	write := func() error {
		block, err := d.Read(offset, ModelBlock)
		if err != nil {
			return err
		}
		if got := stampOf(block); got < acked || got > sent {
			l.locked(func() {
				l.wrong = fmt.Sprintf("a host reads %#x from %s through %s, want %#x to %#x", got, v, n.Name, acked, sent)
			})
		}
		sent++
		if err := d.Write(offset, StampedBlock(sent), false); err != nil {
			return err
		}
		acked = sent
		l.locked(func() { v.longest, v.written = max(v.longest, time.Since(v.written)), time.Now() })
		return nil
	}
	for connected := false; ; {
		connected = connected || d.Session.Reconnect(n) == nil
		if connected {
			err := write()
			connected = err == nil
			if isIOError(err) {
				l.locked(func() { l.wrong = fmt.Sprintf("a host gets an I/O error from %s through %s: %v", v, n.Name, err) })
			}
		}
		select {
		case <-l.done:
			return
		case <-time.After(writePeriod):
		}
	}
}

// isIOError reports whether a host would pass an error to its application, instead of trying another path.
func isIOError(err error) bool {
	status, ok := errors.AsType[*iscsiclient.StatusError](err)
	return ok && (status.Sense.Key == iscsiclient.KeyMediumError || status.Sense.Key == iscsiclient.KeyHardwareError)
}

func (l *hostLoad) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// stop ends the writes, and removes their target.
func (l *hostLoad) stop() {
	close(l.done)
	l.paths.Wait()
	if l.t.Failed() {
		return
	}
	if l.wrong != "" {
		l.failf("%s", l.wrong)
	}
	l.perform("deleteTarget", func(t simTurn) { t.did(t.api.DeleteTarget(t.ctx, l.target)) })
}

// forgetPauses counts from now on.
func (l *hostLoad) forgetPauses() {
	l.locked(func() {
		for _, v := range l.volumes {
			v.longest, v.written = 0, time.Now()
		}
	})
}

// awaitWrites waits until each volume takes a write, and counts pauses from then on.
func (l *hostLoad) awaitWrites() {
	l.checkPauses(pauseBound{"an outage of the bucket", func(time.Duration) time.Duration { return progressLimit }})
}

// awaitUploads waits until the bucket has what is acknowledged now. It keeps showing each volume to watch.
func (l *hostLoad) awaitUploads(watch func(*modelCopy)) {
	acked := map[*loadedVolume]uint64{}
	for began := time.Now(); ; time.Sleep(2 * time.Second) {
		l.observe(l.site)
		var behind []*loadedVolume
		for _, v := range l.volumes {
			watch(v.modelCopy)
			acked[v] = cmp.Or(acked[v], v.listed.Watermarks.Acked.LSN)
			if acked[v] == 0 || v.listed.Watermarks.Object.LSN < acked[v] {
				behind = append(behind, v)
			}
		}
		if len(behind) == 0 {
			return
		} else if time.Since(began) > progressLimit {
			l.failf("no progress: %v do not upload", behind)
		}
	}
}

// checkPauses waits until each volume takes another write. It fails if one has paused for longer than
// its bound since the last check.
func (l *hostLoad) checkPauses(b pauseBound) {
	bound, began := b.limit(l.lease()), time.Now()
	pauses, reported := make([]time.Duration, len(l.volumes)), map[*loadedVolume]bool{}
	for waiting := true; waiting; {
		time.Sleep(50 * time.Millisecond)
		waiting = false
		l.locked(func() {
			for i, v := range l.volumes {
				pauses[i] = max(v.longest, time.Since(v.written)).Round(time.Millisecond)
				waiting = waiting || !v.written.After(began)
			}
		})
		for _, v := range l.volumes {
			var waited time.Duration
			l.locked(func() { waited = time.Since(v.written) })
			if waited >= reportedWithin && !reported[v] {
				l.checkReported(v.modelCopy, "")
				reported[v] = true
			}
		}
		waiting = waiting && slices.Max(pauses) < time.Minute // go on beyond the bound, to report the length
	}
	l.tracef("%s: after %s, writes have paused for %v", l.site.Name, b.after, pauses)
	for i, pause := range pauses {
		if pause > bound {
			l.failf("after %s, %s has paused for %v, want at most %v", b.after, l.volumes[i], pause, bound)
		}
		l.volumes[i].allowed = max(l.volumes[i].allowed, pause)
	}
	l.counts["check: the pause after "+b.after]++
	longest := "longest pause in ms after " + b.after
	l.counts[longest] = max(l.counts[longest], int(slices.Max(pauses).Milliseconds()))
	l.forgetPauses()
}

func (t simTurn) lease() time.Duration { return t.site.Nodes[0].Cfg.Cluster.Lease }
