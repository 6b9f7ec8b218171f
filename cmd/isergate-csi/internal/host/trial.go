package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
)

// A login needs only small packets. RoCE does not negotiate the MTU, so only a large read shows that
// it is the same all the way.
const (
	trialBytes   = 256 << 10
	trialTimeout = 20 * time.Second
)

// tryISERLocked lets a new host with the setting Auto choose. It leaves iSER sessions if a login works
// and each new session passes a large read. Otherwise it leaves none, and the host uses TCP.
func (h *Host) tryISERLocked(ctx context.Context, a api.Attachment) error {
	if h.Transport != Auto || !historyOf(a.Target).isNew() || h.plan(a, 0).transport == ISER {
		return nil
	}
	portals := h.reach(a.Portals, linkInterval).candidates(a.Portals)
	if portals == nil {
		return nil
	}
	h.rememberLocked(a.Target, onTrial)
	failure := h.trial(ctx, a, portals)
	if failure == nil {
		h.rememberLocked(a.Target, ISER)
		return nil
	}
	if ctx.Err() != nil { // the next call repeats the trial
		return failure
	}
	h.Log.Warn("using TCP, because a trial of iSER has failed", "target", a.Target, "err", failure)
	h.warned[[2]string{a.Target, iserAvailable}] = true
	return h.logout(ctx, a.Target)
}

func (h *Host) trial(ctx context.Context, a api.Attachment, portals []string) error {
	var failures error
	for _, portal := range portals {
		if !slices.ContainsFunc(sessionsOf(a.Target), func(s session) bool { return s.isAt(portal) }) {
			failures = errors.Join(failures, h.login(ctx, a, portal, ISER, h.readRecord(ctx, a.Target, portal)))
		}
	}
	sessions := sessionsOf(a.Target)
	if sessions == nil {
		return errors.Join(errors.New("no login has succeeded"), failures)
	}
	for _, s := range sessions {
		p, err := h.scan(s, a)
		if err == nil {
			err = h.readPath(ctx, p)
		}
		if err != nil {
			return fmt.Errorf("a large read from %s has failed, so compare the MTUs of this node, the switches and the gateway: %w", s.portal(), err)
		}
	}
	return nil
}

// readPath reads the start of a disk through one path. The kernel repeats a read that hangs until the
// session ends, so after a timeout the caller must log out, which also ends the goroutine.
func readPath(ctx context.Context, p path) error {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { // the device appears a moment after the scan
		done <- await(ctx, trialTimeout, func() error { return readDirect(root + "/dev/" + p.name()) })
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("no data within %v", trialTimeout)
	}
}

func readDirect(device string) error {
	f, err := os.OpenFile(device, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	aligned, err := unix.Mmap(-1, 0, trialBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	_, err = f.Read(aligned)
	return errors.Join(err, unix.Munmap(aligned))
}
