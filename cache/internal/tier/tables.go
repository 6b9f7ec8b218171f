package tier

import (
	"context"
	"encoding/binary"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/vfs"
)

// The file of frame tables is a sparse hash table of pages. A full page drops its oldest records, so
// nothing is ever deleted, loaded or synced. All numbers are little-endian.
//
//	page:   0  magic and version, "ISERGFT1"
//	        8  XXH3 of the rest
//	        16 records, newest first
//	record: 0  key
//	        8  length of the table; 0 ends the page
//	        10 table
const (
	tablesSuffix      = ".tables"
	tablesMagic       = "ISERGFT1"
	tablePageBytes    = 4096
	tablePageHeader   = 16
	tableRecordHeader = 10

	tablesShare    = 128     // Options.DiskBytes for each byte of the file
	tablesKeepFree = 1 << 30 // of the file system, as for the cache's data
	tablesQueue    = 1024
	tablesTimeout  = 250 * time.Millisecond // after which the bucket is asked instead
)

// Tables is a volumelog.TableStore beside the cache's file. One goroutine does its I/O, so that a
// stalled disk holds up neither uploads nor misses.
type Tables struct {
	node  *Node
	level func() int
	pages uint64
	queue chan func()

	// Owned by the goroutine.
	file      vfs.File // nil until it is needed
	page, out [tablePageBytes]byte
}

// OpenTables returns the node's store of frame tables. level returns the format level. Call it once.
func (n *Node) OpenTables(level func() int) *Tables {
	s := &Tables{node: n, level: level, pages: uint64(max(1, n.opt.DiskBytes/tablesShare/tablePageBytes)), queue: make(chan func(), tablesQueue)}
	n.spawn(s.run)
	return s
}

func (s *Tables) run() {
	for stopped := false; !stopped || len(s.queue) > 0; {
		select {
		case f := <-s.queue:
			f()
		case <-s.node.ctx.Done():
			stopped = true
		}
	}
	if s.file != nil {
		_ = s.file.Close() // at worst, tables are fetched again
	}
}

func (s *Tables) submit(f func()) bool {
	if s.level() < keepLevel || !s.node.disk.Up() {
		return false
	}
	select {
	case s.queue <- f:
		return true
	default:
		return false
	}
}

// Get implements volumelog.TableStore.
func (s *Tables) Get(ctx context.Context, key uint64) (table []byte) {
	found := make(chan []byte, 1)
	if s.submit(func() { found <- s.get(key) }) {
		select {
		case table = <-found:
		case <-time.After(tablesTimeout):
		case <-ctx.Done():
		}
	}
	return table
}

// Put implements volumelog.TableStore.
func (s *Tables) Put(key uint64, table []byte) { s.submit(func() { s.put(key, table) }) }

func (s *Tables) offset(key uint64) int64 { return int64(key%s.pages) * tablePageBytes }

// read returns the records in the page of a key. It treats every failure as an empty page.
func (s *Tables) read(key uint64) []byte {
	if s.file == nil {
		f, err := s.node.opt.FS.OpenFile(s.node.opt.Path+tablesSuffix, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			s.node.opt.Files.Note(err)
			return nil
		}
		if size, _ := f.Size(); size > int64(s.pages)*tablePageBytes {
			_ = f.Truncate(0) // the cache was made smaller; a failure only costs space
		}
		s.file = f
	}
	records := s.page[tablePageHeader:]
	if n, _ := s.file.ReadAt(s.page[:], s.offset(key)); n < tablePageBytes || string(s.page[:len(tablesMagic)]) != tablesMagic ||
		binary.LittleEndian.Uint64(s.page[len(tablesMagic):]) != xxh3.Hash(records) {
		return nil
	}
	return records
}

// tablesIn yields the key and the table of each record.
func tablesIn(b []byte) iter.Seq2[uint64, []byte] {
	return func(yield func(uint64, []byte) bool) {
		for len(b) > tableRecordHeader {
			end := tableRecordHeader + int(binary.LittleEndian.Uint16(b[8:]))
			if end == tableRecordHeader || end > len(b) || !yield(binary.LittleEndian.Uint64(b), b[tableRecordHeader:end]) {
				return
			}
			b = b[end:]
		}
	}
}

// appendTable adds a record to a page, if it fits.
func appendTable(page []byte, key uint64, table []byte) []byte {
	if len(page)+tableRecordHeader+len(table) > tablePageBytes {
		return page
	}
	return append(binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint64(page, key), uint16(len(table))), table...)
}

func (s *Tables) get(key uint64) []byte {
	for k, table := range tablesIn(s.read(key)) {
		if k == key {
			return slices.Clone(table)
		}
	}
	return nil
}

func (s *Tables) put(key uint64, table []byte) {
	records, opt := s.read(key), &s.node.opt
	if records == nil { // the write may allocate
		if free, err := opt.FS.Free(filepath.Dir(opt.Path)); s.file == nil || err == nil && free < tablesKeepFree {
			return
		}
	}
	page := appendTable(s.out[:tablePageHeader], key, table)
	for k, older := range tablesIn(records) {
		if k != key {
			page = appendTable(page, k, older)
		}
	}
	clear(s.out[len(page):])
	copy(page, tablesMagic)
	binary.LittleEndian.PutUint64(page[len(tablesMagic):], xxh3.Hash(s.out[tablePageHeader:]))
	_, err := s.file.WriteAt(s.out[:], s.offset(key))
	opt.Files.Note(err)
}
