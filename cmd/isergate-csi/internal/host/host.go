// Package host connects a Linux host to disks: one iSCSI session per portal, one SCSI device per
// session, and a multipath map over them. The kernel holds all state but the choice of a transport,
// so every method can be repeated after an interruption.
package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/verbs"
)

// The values of Options.Transport.
const (
	Auto = "auto" // the one that the host has used; for a new host, iSER if a trial succeeds
	ISER = "iser"
	TCP  = "tcp"
)

const (
	commandTimeout = time.Minute
	deviceTimeout  = 30 * time.Second // for udev and multipathd to act
)

// root is where /sys, /dev and /etc are. Tests put them elsewhere.
var root string

// Options configure a Host.
type Options struct {
	Transport string
	// ExternalConfig says that the administrator configures multipathd, and /etc may be read-only.
	ExternalConfig bool
	Log            *slog.Logger
}

// ReadInitiator returns the name in open-iscsi's initiatorname.iscsi.
func ReadInitiator(file string) (string, error) {
	for line := range strings.Lines(read(file)) {
		if name, found := strings.CutPrefix(strings.TrimSpace(line), "InitiatorName="); found && name != "" {
			return name, nil
		}
	}
	return "", fmt.Errorf("no initiator name in %s: install open-iscsi on the node and start iscsid", file)
}

// Host is this machine's initiator. Calls for different disks may be concurrent.
type Host struct {
	Options

	// Tests replace these.
	execute   func(ctx context.Context, program string, args ...string) ([]byte, error)
	writeFile func(file string, text []byte, mode os.FileMode) error
	readLinks func() []verbs.Link
	portsTo   func(address string) []fabric.Port
	readPath  func(context.Context, path) error

	// replacing is held while a session is replaced, and shared by the calls that change a disk's
	// devices. Take it before turn.
	replacing sync.RWMutex
	attempts  map[[3]string]attempt // Restore's, by target, portal and purpose

	linksMu   sync.Mutex   // guards the three fields below
	links     []verbs.Link // the active ones
	reached   reach
	linksRead time.Time

	// turn is a lock that a context can give up on. It guards logins, logouts, scans and the fields below.
	turn       chan struct{}
	configured bool
	failed     map[[2]string]time.Time // the last failed login or probe, by target and portal
	warned     map[[2]string]bool      // by target and message
}

// New returns a Host. It changes nothing until the first Connect or Restore.
func New(o Options) *Host {
	return &Host{
		Options: o, execute: execute, writeFile: os.WriteFile, readLinks: verbs.Links, portsTo: portsTo, readPath: readPath,
		attempts: map[[3]string]attempt{}, turn: make(chan struct{}, 1), failed: map[[2]string]time.Time{}, warned: map[[2]string]bool{},
	}
}

func (h *Host) locked(ctx context.Context, f func() error) error {
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Connect returns the multipath device of a disk. It needs one working path, and checks the NAA of each.
func (h *Host) Connect(ctx context.Context, a api.Attachment) (Device, error) {
	h.replacing.RLock()
	defer h.replacing.RUnlock()
	var paths []path
	err := h.locked(ctx, func() (err error) {
		if err := h.configureLocked(ctx); err != nil {
			return err
		}
		if _, mapped := Find(a.NAA); !mapped {
			if err := h.register(ctx, a.NAA); err != nil && !h.ExternalConfig {
				return err
			}
		}
		if err := h.tryISERLocked(ctx, a); err != nil {
			return err
		}
		loginErr := h.loginLocked(ctx, a)
		h.noteTransportLocked(a)
		paths, err = h.scanLocked(a)
		if err = errors.Join(loginErr, err); len(paths) == 0 {
			if err == nil {
				err = errors.New("no portal offers a transport and RDMA fabric that this node can use")
			}
			return errors.Join(fmt.Errorf("no path to disk %s over transport %s", a.NAA, h.Transport), err)
		} else if err != nil {
			h.Log.Warn("disk lacks paths", "naa", a.NAA, "err", err)
		}
		transport, wrong := h.WrongPaths(a)
		if wrong > 0 {
			h.Log.Warn("disk has paths on the wrong transport", "naa", a.NAA, "paths", wrong, "wanted", transport)
		}
		return nil
	})
	if err != nil {
		return Device{}, err
	}
	return h.awaitMap(ctx, a.NAA, paths)
}

// Disconnect removes a disk's map and devices, and logs out after the target's last disk. It fails
// while the disk is open.
func (h *Host) Disconnect(ctx context.Context, a api.Attachment) error {
	h.replacing.RLock()
	defer h.replacing.RUnlock()
	if err := h.removeMap(ctx, a.NAA); err != nil {
		return err
	}
	for _, p := range pathsOf(a) {
		if err := h.write(p.dir+"/delete", "1"); err != nil {
			return err
		}
	}
	if err := h.removeMap(ctx, a.NAA); err != nil { // a late event may have brought it back
		return err
	}
	return h.locked(ctx, func() error {
		// Status 1 also means that the disk was not registered.
		if err := h.run(ctx, "multipath", "-w", wwid(a.NAA)); err != nil && exitStatus(err) != 1 && !h.ExternalConfig {
			return err
		}
		return h.logoutIfUnusedLocked(ctx, a.Target)
	})
}

func execute(ctx context.Context, program string, args ...string) ([]byte, error) {
	return exec.CommandContext(ctx, program, args...).CombinedOutput()
}

func (h *Host) run(ctx context.Context, program string, args ...string) error {
	_, err := h.output(ctx, program, args...)
	return err
}

// output runs a program. Logs and errors leave out what follows a "-n", which may be a CHAP secret.
func (h *Host) output(ctx context.Context, program string, args ...string) (string, error) {
	shown, _, _ := strings.Cut(program+" "+strings.Join(args, " "), " -n ")
	h.Log.Debug("step", "run", shown)
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	out, err := h.execute(ctx, program, args...)
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", shown, err, strings.Join(strings.Fields(string(out)), " "))
	}
	return string(out), nil
}

func exitStatus(err error) int {
	var exit interface{ ExitCode() int }
	if errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return -1
}

// write sets an attribute in sysfs.
func (h *Host) write(file, text string) error {
	h.Log.Debug("step", "write", file, "text", text)
	return h.writeFile(file, []byte(text), 0)
}

// read returns an attribute in sysfs, or "" if its device is gone.
func read(file string) string {
	text, _ := os.ReadFile(file)
	return strings.TrimSpace(string(text))
}

func glob(dir, pattern string) []string {
	files, _ := filepath.Glob(dir + "/" + pattern) // the patterns are valid
	return files
}

// await calls try until it succeeds, and returns its last error if the time runs out.
func await(ctx context.Context, limit time.Duration, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}
