package campaign

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// scratchDir returns a directory in memory if there is room: syncs dominate otherwise.
func scratchDir(t *testing.T) string {
	parent := ""
	var st syscall.Statfs_t
	if syscall.Statfs("/dev/shm", &st) == nil && st.Bavail*uint64(st.Bsize) > 2<<30 {
		parent = "/dev/shm"
	}
	dir, err := os.MkdirTemp(parent, "isergate-campaign-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func (q *sequence) newPath(kind string) string {
	q.paths++
	return filepath.Join(q.dir, fmt.Sprint(kind, q.paths))
}

// copyTree copies a file or directory, and skips files that vanish meanwhile.
func (q *sequence) copyTree(from, to string) {
	var zeros [4096]byte
	q.must(filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := to + strings.TrimPrefix(path, from)
		if d.IsDir() {
			return os.MkdirAll(target, 0o700)
		}
		data, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		used := data // journal segments are mostly zeros
		for bytes.HasSuffix(used, zeros[:]) {
			used = used[:len(used)-len(zeros)]
		}
		return errors.Join(err, os.WriteFile(target, used, 0o600), os.Truncate(target, int64(len(data))))
	}))
}

// move moves a directory, also to another file system.
func (q *sequence) move(from, to string) {
	q.copyTree(from, to)
	q.must(os.RemoveAll(from))
}

// bucket is a directory bucket, and what it has promised.
type bucket struct {
	dir       string
	id        string              // of the main volume
	volume    string              // the UUID, if the name is ambiguous
	owner     *site               // that created or restored the volume last
	durable   content             // confirmed at level object
	policies  []string            // the ack levels that a restore may find
	snapshots map[string]presence // that a restore finds
	keys      keyRing             // that suffice for a restore
	gone      bool                // the main volume is purged
	partial   bool                // the last "bucket copy" to it was interrupted
	sides     []*side
}

type presence int

const (
	absent presence = iota
	possible
	certain
)

func (q *sequence) newBucket() *bucket {
	return &bucket{dir: q.onNewDisk("bucket"), snapshots: map[string]presence{}}
}

// promiseAs records that b is a complete copy of from.
func (b *bucket) promiseAs(from *bucket) {
	*b = bucket{dir: b.dir, id: from.id, durable: from.durable, policies: slices.Clone(from.policies), snapshots: maps.Clone(from.snapshots), keys: from.keys}
	for _, v := range from.sides {
		copied := *v
		copied.bucket, copied.at = b, nil
		b.sides = append(b.sides, &copied)
	}
}

func (b *bucket) url() string { return "file://" + b.dir }
func (b *bucket) live() bool  { return !b.gone }

// files returns the volume's objects that match a pattern, in key order.
func (b *bucket) files(pattern string) []string {
	all, _ := filepath.Glob(b.dir + "/objects/volumes/" + cmp.Or(b.id, "*") + "/" + pattern)
	return all
}

// keyOf returns the key of an object's file.
func keyOf(file string) string {
	_, key, _ := strings.Cut(file, "/objects/")
	return strings.TrimSuffix(key, "=")
}

func (q *sequence) copyBucket(b *bucket) *bucket {
	c := q.newBucket()
	c.promiseAs(b)
	q.copyTree(b.dir, c.dir)
	return c
}

// The ways in which a copy of a bucket goes wrong.
const (
	missingObject   = "missing object"
	missingTail     = "missing tail"
	truncatedObject = "truncated object"
)

// damage applies a defect to the log, and returns the first key affected and whether more follow it.
func (q *sequence) damage(b *bucket, defect string) (key string, inner bool) {
	log := b.files("log/*/*")
	i := q.rng.IntN(len(log))
	switch defect {
	case missingObject:
		q.must(os.Remove(log[i]))
	case missingTail:
		for _, file := range log[i:] {
			q.must(os.Remove(file))
		}
	case truncatedObject:
		q.must(os.Truncate(log[i], 1000))
	}
	key, _, _ = strings.Cut(keyOf(log[i]), ".") // errors name a thinned object by its original's key
	return key, defect != missingTail && i < len(log)-1
}
