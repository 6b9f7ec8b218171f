package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore/backoff"
)

// The demo creates and deletes only these entries of its directory.
const (
	lockName = "isergate-demo.lock" // also marks the directory as a demo's, and names its store
	dataName = "site"
)

const (
	// spaceLimit leaves room below 2 GiB for what is written between two measurements.
	spaceLimit = 1536 * mib
	logLimit   = 16 * mib
)

// directory is locked by one demo.
type directory struct {
	path string
	lock *os.File
}

// claim locks a directory that is new, empty or a former demo's, and deletes that demo's data.
func claim(path string) (*directory, error) {
	d := &directory{path: path}
	if len(filepath.Join(d.data(), "node1", config.SocketName)) >= len(syscall.RawSockaddrUnix{}.Path) {
		return nil, fmt.Errorf("the path %s is too long for the demo's sockets: give a shorter one with --dir", path)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("%w: choose another directory with --dir", err)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	if len(entries) > 0 && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == lockName }) {
		return nil, fmt.Errorf("%s contains files that are not the demo's: choose a new or empty directory with --dir", path)
	}
	if d.lock, err = os.OpenFile(filepath.Join(path, lockName), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	if err := d.reset(); err != nil {
		d.release()
		return nil, err
	}
	return d, nil
}

func (d *directory) reset() error {
	if err := syscall.Flock(int(d.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("a demo is already running in %s: take one of its steps, or stop it with Ctrl-C", d.path)
	} else if err != nil {
		return fmt.Errorf("cannot lock %s: %w", d.path, err)
	}
	if err := os.RemoveAll(d.data()); err != nil {
		return err
	}
	// Nodes block writes on a nearly full disk, which would look like a hang.
	var stat syscall.Statfs_t
	if syscall.Statfs(d.path, &stat) == nil {
		if free := stat.Bavail * uint64(stat.Bsize) / mib; free < 2048 {
			return fmt.Errorf("the demo needs 2 GiB of free disk, and %s has %d MiB: free some, or use --dir", d.path, free)
		}
	}
	return os.Mkdir(d.data(), 0o700)
}

func (d *directory) data() string { return filepath.Join(d.path, dataName) }

// recordedStore returns the store of a former demo that has not removed it, or nil.
func (d *directory) recordedStore() *store {
	url, _ := os.ReadFile(d.lock.Name()) // it is open already
	return leftBehind(string(url))
}

// recordStore must precede the first upload. An empty URL clears the record.
func (d *directory) recordStore(url string) error {
	if err := d.lock.Truncate(0); err != nil {
		return err
	}
	if _, err := d.lock.WriteAt([]byte(url), 0); err != nil {
		return err
	}
	return d.lock.Sync()
}

func (d *directory) release() { d.lock.Close() }

// remove deletes the demo's data, and the directory unless the user has put files into it.
func (d *directory) remove() error {
	if err := os.RemoveAll(d.data()); err != nil {
		return err
	}
	if entries, err := os.ReadDir(d.path); err != nil || len(entries) > 1 {
		return err
	}
	err := os.Remove(d.lock.Name())
	if here, _ := os.Getwd(); here != d.path {
		_ = syscall.Rmdir(d.path) // it may be a mount point or a link
	}
	return err
}

// limitSpace empties the nodes' logs when they are long, and fails when dir exceeds the limit.
// The demo's own load stays far below it, but the user can add volumes and snapshots.
func limitSpace(ctx context.Context, dir string, limit int64) error {
	for {
		var used int64
		_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err != nil {
				return nil // files come and go
			}
			isLog := filepath.Dir(path) == dir && filepath.Ext(path) == ".log"
			if emptied := isLog && info.Size() > logLimit && os.Truncate(path, 0) == nil; !emptied {
				used += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
			return nil
		})
		if used > limit {
			return fmt.Errorf(`its data has reached the limit of %d MiB: for larger trials, use "isergate dev-cluster"`, limit/mib)
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}
