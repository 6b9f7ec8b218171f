package disks

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/host"
)

// Locks keep other processes out of the journal and read cache directories.
type Locks []*os.File

// Open locks the configured directories and claims them for a node. The caller has run Check,
// and holds the lock of the data directory.
func Open(c *config.Config, node uuid.UUID) (Locks, error) {
	var locks Locks
	for _, dir := range slices.Compact([]string{c.Cache.JournalDir, c.Cache.ReadCacheDir}) {
		if err := locks.add(dir); err != nil {
			return nil, errors.Join(err, locks.Close())
		}
	}
	if err := Claim(vfs.OS(), c, node); err != nil {
		return nil, errors.Join(err, locks.Close())
	}
	return locks, nil
}

func (l *Locks) add(dir string) error {
	if dir == "" {
		return nil
	}
	if err := unix.Access(dir, unix.W_OK); err != nil {
		return fmt.Errorf("cannot write to %s: %w: give it to the gateway's user, and under systemd add it to ReadWritePaths=", dir, err)
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	*l = append(*l, f)
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("cannot lock %s: %w: each gateway needs its own directory, on a local file system", dir, err)
	}
	return nil
}

// Close releases the locks.
func (l Locks) Close() (err error) {
	for _, f := range l {
		err = errors.Join(err, host.Unlock(f))
	}
	return err
}
