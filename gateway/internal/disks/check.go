package disks

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks/journaldir"
)

// tmpfsAsDiskEnv is set by this project's tests, which keep their files on tmpfs for speed.
const tmpfsAsDiskEnv = "ISERGATE_TEST_TMPFS_AS_DISK"

// Kind classifies a Warning.
type Kind int

// The kinds of warnings.
const (
	SharedDisk  Kind = iota // cache.journal_dir gains nothing
	InMemory                // a reboot empties the directory
	NotMounted              // the node uses the directory below a mount point of /etc/fstab
	CopyOnWrite             // an overwrite needs free space, and costs more
)

// Warning is a fault of a directory that does not prevent a start.
type Warning struct {
	Kind         Kind
	Text, Remedy string
}

// Report describes directories that a node can start on.
type Report struct {
	// DataInMemory and JournalInMemory mean that a reboot empties that directory.
	DataInMemory, JournalInMemory bool
	Warnings                      []Warning
}

// directory is one of the configured directories.
type directory struct {
	key, path string
	usedIf    string // this file is in it
}

func directories(c *config.Config) []directory {
	return slices.DeleteFunc([]directory{
		{"data_dir", c.DataDir, "catalog"},
		{"cache.journal_dir", c.Cache.JournalDir, journaldir.Owner},
		{"cache.read_cache_dir", c.Cache.ReadCacheDir, "readcache"},
	}, func(d directory) bool { return d.path == "" })
}

// Check returns an error if a node must not use its directories: a disk is not mounted, a configured
// directory is missing, or the journal is not where the configuration says. It writes nothing, and
// the data directory need not exist.
func Check(c *config.Config) (Report, error) { return check(c, thisMachine) }

func check(c *config.Config, m machine) (r Report, err error) {
	if r.Warnings, err = m.checkMounts(c); err != nil {
		return Report{}, err
	}
	if err := checkLayout(vfs.OS(), c); err != nil {
		return Report{}, err
	}
	r.DataInMemory, r.JournalInMemory = inMemory(c.DataDir), inMemory(cmp.Or(c.Cache.JournalDir, c.DataDir))
	const remedy = "put data_dir and cache.journal_dir on disks"
	switch {
	case r.DataInMemory:
		r.Warnings = append(r.Warnings, Warning{InMemory, "data_dir " + c.DataDir + " is in memory (tmpfs), so a reboot loses the catalogue and all writes that are not uploaded", remedy})
	case r.JournalInMemory:
		r.Warnings = append(r.Warnings, Warning{InMemory, "cache.journal_dir " + c.Cache.JournalDir + " is in memory (tmpfs), so a reboot loses all writes that are not uploaded", remedy})
	}
	r.Warnings = append(r.Warnings, checkCopyOnWrite(c, fileSystemType)...)
	if c.Cache.JournalDir != "" && Device(c.Cache.JournalDir) == Device(c.DataDir) {
		r.Warnings = append(r.Warnings, Warning{SharedDisk, "cache.journal_dir is on the same file system as data_dir", "check that its disk is mounted"})
	}
	return r, nil
}

func inMemory(dir string) bool {
	kind := fileSystemType(dir)
	return os.Getenv(tmpfsAsDiskEnv) == "" && (kind == unix.TMPFS_MAGIC || kind == unix.RAMFS_MAGIC)
}

// ExistingParent returns dir, or the directory in which it would be created.
func ExistingParent(dir string) string {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		return ExistingParent(filepath.Dir(dir))
	}
	return dir
}

// Device identifies the file system that holds dir, or would hold it.
func Device(dir string) uint64 {
	var stat unix.Stat_t
	_ = unix.Stat(ExistingParent(dir), &stat) // the caller's next use of dir reports the error
	return stat.Dev
}
