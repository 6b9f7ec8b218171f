package catalog

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/meta"
)

// The catalogue file is one header line and one JSON document:
//
//	isergate-catalog SP version SP length SP crc32c LF
//	JSON, length bytes
//
// version, length and crc32c are decimal, decimal and eight hexadecimal digits; the
// checksum (Castagnoli) covers "version SP length LF" and the JSON. The version says what a program
// must know to read the JSON: 14 at format level 9, 13 at level 8, and so on to 8 at level 3,
// else 7 with labels or API tokens, else 6 if a volume is pinned, else 5 during a CHAP rotation,
// else 4 if the first release refuses its names or number of targets, else 3
// if a volume has a cache notice, else 2 if there are reservations, else 1.
// A program refuses a version that it does not know. Up to version 8, nothing follows.
//
// From version 9 on, lines of type change follow the document, and length includes them. Bytes beyond
// length are an append that was not committed. So that a file can be extended in place, length has
// eight digits, and the checksum covers the JSON first.
const (
	magic          = "isergate-catalog"
	version        = 1
	withReserved   = 2
	withNotices    = 3
	withExtensions = 4
	withRotation   = 5
	withPins       = 6
	withLabels     = 7
	withFormat3    = 8
	withFormat4    = 9
	withFormat5    = 10
	withFormat6    = 11
	withFormat7    = 12
	withFormat8    = 13
	withFormat9    = 14
	maxFile        = 64 << 20
	maxHeader      = 128
	fileName       = "catalog"
	previousName   = "catalog.previous"
	newSuffix      = ".new" // of both names, while they are replaced
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(version, length int, body []byte) uint32 {
	if version >= withFormat4 {
		return sealSum(version, crc32.Checksum(body, castagnoli), length)
	}
	sum := crc32.Checksum(fmt.Appendf(nil, "%d %d\n", version, length), castagnoli)
	return crc32.Update(sum, castagnoli, body)
}

// sealSum completes the checksum of a body of version 9 or later.
func sealSum(version int, sum uint32, length int) uint32 {
	return crc32.Update(sum, castagnoli, fmt.Appendf(nil, "%d %d\n", version, length))
}

func versionOf(s State) int {
	if s.Level >= meta.LevelFormat9 || s.hasHostKinds() { // a joining node has no level
		return withFormat9
	}
	if s.Level >= meta.LevelFormat8 || s.hasTransports() {
		return withFormat8
	}
	if s.Level >= meta.LevelFormat7 || s.Settings.Revision > 0 {
		return withFormat7
	}
	if s.Level >= meta.LevelFormat6 {
		return withFormat6
	}
	if s.Level >= meta.LevelFormat5 {
		return withFormat5
	}
	if s.Level >= meta.LevelFormat4 {
		return withFormat4
	}
	if s.Finalized() {
		return withFormat3
	}
	if len(s.Labels)+len(s.Tokens) > 0 {
		return withLabels
	}
	if slices.ContainsFunc(s.Volumes, func(v Volume) bool { return v.Pinned }) {
		return withPins
	}
	if s.rotating() {
		return withRotation
	}
	if s.extension() != "" {
		return withExtensions
	}
	for i := range s.Volumes {
		if s.Volumes[i].CacheNotice != nil {
			return withNotices
		}
	}
	if len(s.Reservations) > 0 {
		return withReserved
	}
	return version
}

// Encode returns the catalogue file for s.
func Encode(s State) ([]byte, error) {
	body, err := json.MarshalIndent(s, "", " ")
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	return withHeader(versionOf(s), append(body, '\n')), nil
}

func withHeader(version int, body []byte) []byte {
	return append(header(version, len(body), checksum(version, len(body), body)), body...)
}

func header(version, length int, sum uint32) []byte {
	digits := 1
	if version >= withFormat4 {
		digits = 8
	}
	return fmt.Appendf(nil, "%s %d %0*d %08x\n", magic, version, digits, length, sum)
}

// Decode reads a catalogue file. It returns ErrVersion for a version it does not
// know and ErrCorrupt for everything that neither Encode nor a File writes.
func Decode(text []byte) (State, error) {
	corrupt := func(format string, args ...any) (State, error) {
		return State{}, fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...))
	}
	head, _, ok := bytes.Cut(text[:min(len(text), maxHeader)], []byte("\n"))
	if !ok {
		return corrupt("no header line")
	}
	body := text[len(head)+1:]
	fields := strings.Split(string(head), " ")
	if fields[0] != magic || len(fields) < 2 {
		return corrupt("not a catalogue")
	}
	number, err := strconv.Atoi(fields[1])
	if err != nil {
		return corrupt("version %q", fields[1])
	}
	if number < version || number > withFormat9 {
		return State{}, fmt.Errorf("%w: %d, this program supports %d to %d: use the program that wrote it, or a newer one", ErrVersion, number, version, withFormat9)
	}
	if len(fields) != 4 {
		return corrupt("header has %d fields", len(fields))
	}
	length, err := strconv.Atoi(fields[2])
	if number >= withFormat4 && length >= 0 && length < len(body) {
		body = body[:length]
	}
	if err != nil || length != len(body) {
		return corrupt("%d bytes where the header says %q", len(body), fields[2])
	}
	sum, err := strconv.ParseUint(fields[3], 16, 32)
	if err != nil || uint32(sum) != checksum(number, length, body) {
		return corrupt("checksum does not match")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	var s State
	if err := decoder.Decode(&s); err != nil {
		return corrupt("%v", err)
	}
	for number >= withFormat4 && decoder.More() {
		var c change
		if err := decoder.Decode(&c); err != nil {
			return corrupt("%v", err)
		}
		if !c.replay(&s) {
			return corrupt("the change to revision %d does not fit", c.State.Revision)
		}
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return corrupt("text after the document")
	}
	if versionOf(s) != number {
		return corrupt("the header says version %d, but the content is version %d", number, versionOf(s))
	}
	if err := s.Check(); err != nil {
		return corrupt("%v", err)
	}
	return s, nil
}

// File is a Store in one file of a directory. The caller makes sure that no
// other process uses the directory.
type File struct {
	dir string
	fs  vfs.FS

	latest atomic.Pointer[published] // replaced under the lock

	// locked guards what follows, and the files. It is held during syncs, and simulated time cannot
	// pass while a goroutine waits for a mutex.
	locked            chan struct{}
	current, previous written
	last              []byte // the change between the two
	failed            error  // set once the outcome of a change is unknown
	unwritable        bool   // the last change could not be stored
}

func (f *File) lock()   { f.locked <- struct{}{} }
func (f *File) unlock() { <-f.locked }

// OpenFile opens the catalogue in dir, or makes an empty one with a new node identity if there is none.
// A damaged catalogue is an error: an older one must not come back unasked, it may
// let in whom the newer one had shut out.
func OpenFile(dir string) (*File, error) {
	f := &File{dir: dir, fs: vfs.OS(), locked: make(chan struct{}, 1)}
	path, previous := filepath.Join(dir, fileName), filepath.Join(dir, previousName)
	text, err := readBounded(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := os.Stat(previous); err == nil {
			return nil, fmt.Errorf("%w: %s is missing and %s exists: copy the latter to the former to go back to the state before the last change", ErrCorrupt, path, previousName)
		}
		s := State{Node: uuid.New()}
		if err := f.replaceLocked(diff(new(State), &s)); err != nil {
			return nil, err
		}
		return f, nil
	case err != nil:
		return nil, fmt.Errorf("catalog: %w", err)
	}
	s, err := Decode(text)
	if errors.Is(err, ErrCorrupt) {
		return nil, fmt.Errorf("%s: %w: to go back to the state before the last change, copy %s over it", path, err, previousName)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	f.latest.Store(publish(s))
	// Whatever a crash left half done was never the catalogue.
	_ = f.fs.Remove(path + newSuffix)
	_ = f.fs.Remove(previous + newSuffix)
	return f, nil
}

func readBounded(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err == nil && len(text) > maxFile {
		return nil, fmt.Errorf("%w: larger than %d bytes", ErrCorrupt, maxFile)
	}
	return text, err
}

// State implements Store.
func (f *File) State() State { return f.view().Clone() }

func (f *File) view() State { return f.latest.Load().State }

// Update implements Store.
func (f *File) Update(change func(*State) error) (State, error) {
	s, err := f.commit(change)
	return s.Clone(), err
}

func (f *File) commit(change func(*State) error) (State, error) {
	f.lock()
	defer f.unlock()
	f.latest.Load().verify()
	was := f.view()
	if f.undoLocked(); f.failed != nil {
		return was, f.failed
	}
	d, err := apply(&was, change)
	if err == nil {
		d.next.Revision++
		err = f.replaceLocked(d)
	}
	return f.view(), err
}

// replaceLocked stores and publishes a change of the latest catalogue. Until the last rename the old
// catalogue is in force; after it, the new one, once the directory is synced.
func (f *File) replaceLocked(d *delta) error {
	line, err := encodeChange(d)
	if err != nil {
		return fmt.Errorf("catalog: change refused: %w", err)
	}
	var next written
	if lines := slices.Concat(f.last, line); versionOf(*d.next) == f.previous.version && f.previous.extendable(filepath.Join(f.dir, previousName), len(lines)) {
		next, err = f.stageByAppending(lines)
	} else {
		next, err = f.stageWhole(d.next)
	}
	f.previous = written{}
	if err == nil {
		next.info, err = os.Lstat(f.staged())
	}
	if err == nil {
		err = f.keepPrevious()
	}
	if f.unwritable = err != nil; err != nil {
		_ = f.fs.Remove(f.staged()) // otherwise the next start does
		return fmt.Errorf("catalog: change not made: %w", err)
	}
	if err := f.install(); err != nil {
		f.failed = fmt.Errorf("%w: %w", ErrUncertain, err)
		return f.failed
	}
	f.previous, f.current, f.last = f.current, next, line
	f.latest.Store(publish(*d.next))
	return nil
}

// install makes the staged file the catalogue, durably.
func (f *File) install() error {
	if err := f.fs.Rename(f.staged(), filepath.Join(f.dir, fileName)); err != nil {
		return err
	}
	return f.fs.SyncDir(f.dir)
}

// undoLocked ends the uncertainty that a full disk has caused, if there is room. It stores the
// published catalogue again, which the failed change is no part of.
func (f *File) undoLocked() {
	if !vfs.IsFull(f.failed) {
		return
	}
	if _, err := f.stageWhole(new(f.view())); err == nil && f.install() == nil {
		f.current, f.previous, f.last, f.failed = written{}, written{}, nil, nil
	}
}

// refresh waits for a change in progress.
func (f *File) refresh() error {
	f.lock()
	defer f.unlock()
	f.undoLocked()
	return f.failed
}

// Retry finds out whether changes can be stored again. If the last one could not, it stores a change
// without effect, and returns its error. Otherwise it writes nothing.
func (f *File) Retry() error {
	f.lock()
	works := f.failed == nil && !f.unwritable
	f.unlock()
	if works {
		return nil
	}
	_, err := f.commit(func(*State) error { return nil })
	return err
}

// keepPrevious makes previousName a hard link to the current catalogue, if there is one.
func (f *File) keepPrevious() error {
	previous := filepath.Join(f.dir, previousName)
	_ = f.fs.Remove(previous + newSuffix)
	if err := os.Link(filepath.Join(f.dir, fileName), previous+newSuffix); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return f.fs.Rename(previous+newSuffix, previous)
}

// Close implements Store.
func (f *File) Close() error {
	f.latest.Load().verify()
	return nil
}
