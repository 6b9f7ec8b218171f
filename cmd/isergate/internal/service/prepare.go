package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/gateway/config"
)

// Preparation gives the service what a new configuration names, and can take it back.
type Preparation struct {
	Note, Warn func(format string, args ...any)

	created []string
	undo    []func()
}

// Undo reverts the changes so far. It removes no directory that has been filled since.
func (p *Preparation) Undo() {
	for _, f := range slices.Backward(p.undo) {
		f()
	}
	p.undo = nil
}

// CreateDirectories creates those that are missing. The caller then checks that their disks are mounted.
func (p *Preparation) CreateDirectories(c *config.Config) error {
	for _, dir := range Directories(c) {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == Home { // systemd creates Home
			continue
		}
		if err := p.mkdir(dir, 0o700); err != nil {
			return fmt.Errorf("cannot create the directory %s: %w", dir, err)
		}
		p.created = append(p.created, dir)
	}
	return nil
}

func (p *Preparation) mkdir(dir string, mode os.FileMode) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := p.mkdir(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, mode); err != nil {
		return err
	}
	p.undo = append(p.undo, func() { _ = os.Remove(dir) })
	return errors.Join(os.Chmod(dir, mode), syncPath(filepath.Dir(dir))) // the umask could lock the service out
}

// Grant gives the service its empty directories and the files beside its configuration, and writes
// DropIn. A directory with content may be somebody else's, so it keeps its owner, and Check reports it.
func (p *Preparation) Grant(c *config.Config, limits Limits) error {
	unit, dirs := readUnit(unitDirs, DropIn), Directories(c)
	user, noUser := unit.User() // Check reports a missing user
	if unit == nil {            // it may be installed later
		unit = Unit{"ProtectHome": {"yes"}, "PrivateTmp": {"yes"}}
	}
	text, err := unit.dropIn(dirs, limits)
	if err != nil {
		return err
	}
	if noUser == nil {
		for _, dir := range dirs {
			if isEmpty(dir) {
				p.chown(dir, user)
			}
		}
		var unreadable []string
		_ = user.Examine(func() { unreadable = slices.DeleteFunc(secrets(c), readable) }) // Check reports an error
		for _, file := range unreadable {
			if filepath.Dir(resolve(file)) == resolve(filepath.Dir(Config)) {
				p.chown(file, user)
			}
		}
	}
	for _, dir := range p.created {
		if within(resolve(dir), "/mnt", "/media") && device(dir) == device("/") {
			p.Warn("%s was created on the root file system: if it belongs on another disk, mount that disk and create it there before you start the node", dir)
		}
	}
	old, _ := os.ReadFile(DropIn)
	if string(old) == text || !exists(unitDirs[0]) { // the machine has no systemd
		return nil
	}
	p.undo = append(p.undo, func() { _, _ = p.writeDropIn(string(old)), reload() })
	if err := p.writeDropIn(text); err != nil {
		return fmt.Errorf("cannot let the service write to its directories: %w: run as root", err)
	}
	if text != "" {
		p.Note("wrote %s, which lets the service use its directories and sets its limits", DropIn)
	}
	if err := reload(); err != nil {
		p.Warn(`cannot reload systemd: %v: run "systemctl daemon-reload" before you start the node`, err)
	}
	return nil
}

func (p *Preparation) chown(path string, user owner.User) {
	was, err := owner.Of(path)
	if err != nil || was.UID == user.UID {
		return
	}
	if err := errors.Join(os.Chown(path, user.UID, user.GID), syncPath(path)); err != nil {
		p.Warn("cannot give %s to user %s: %v", path, user, err)
		return
	}
	p.undo = append(p.undo, func() { _ = os.Chown(path, was.UID, was.GID) })
	p.Note("%s now belongs to user %s", path, user)
}

func device(path string) uint64 {
	var stat unix.Stat_t
	_ = unix.Stat(path, &stat) // only a warning depends on it
	return stat.Dev
}

func isEmpty(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	names, _ := f.Readdirnames(2)
	return len(names) == 0 || slices.Equal(names, []string{"lost+found"})
}

// writeDropIn durably replaces DropIn, or removes it for an empty text.
func (p *Preparation) writeDropIn(text string) error {
	if text == "" {
		return os.Remove(DropIn)
	}
	if err := p.mkdir(filepath.Dir(DropIn), 0o755); err != nil {
		return err
	}
	next := DropIn + ".new"
	defer os.Remove(next)
	if err := os.WriteFile(next, []byte(text), 0o644); err != nil {
		return err
	}
	if err := errors.Join(os.Chmod(next, 0o644), syncPath(next)); err != nil {
		return err
	}
	return errors.Join(os.Rename(next, DropIn), syncPath(filepath.Dir(DropIn)))
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

func reload() error {
	if !systemdRuns() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return exec.CommandContext(ctx, "systemctl", "daemon-reload").Run()
}
