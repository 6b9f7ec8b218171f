// Package sparsecache makes the files of a full read cache without its data, for tests at sizes of
// terabytes: sparse files, and indexes in the released formats.
package sparsecache

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"
)

const (
	sectorBytes = 512
	sealedLine  = 65 << 10
	// fetchedFrom is the first line of fetched data, at 8 TiB.
	fetchedFrom = 1 << 27
)

var le = binary.LittleEndian

// Cache describes the files. Its volumes share them equally.
type Cache struct {
	Volumes                   []uuid.UUID
	Journal                   uuid.UUID // its incarnation
	Written, Fetched          int64     // bytes in the pool and in lines
	SegmentBytes, ExtentBytes int64
	FirstFile, FirstSector    uint64 // the ID of the pool's first file, and the lowest address in the pool
}

// Extent is written data in a file of the pool.
type Extent struct{ Start, Sectors, LSN, File, Sector uint64 }

// Files returns the number of the pool's files.
func (c *Cache) Files() int64 { return c.Written / c.SegmentBytes }

// PerFile returns the number of extents in each.
func (c *Cache) PerFile() int64 { return c.SegmentBytes/c.ExtentBytes - 1 }

// ExtentAt returns extent i of a file. Neighbours in a file are far apart in their volume.
func (c *Cache) ExtentAt(file, i int64) Extent {
	volumes, sectors := int64(len(c.Volumes)), c.ExtentBytes/sectorBytes
	return Extent{
		Start: c.FirstSector + uint64((i*(c.Files()/volumes+1)+file/volumes)*sectors), Sectors: uint64(sectors), LSN: uint64(file + 1),
		File: c.FirstFile + uint64(file), Sector: uint64(16 + i*sectors),
	}
}

// Build calls create for each file, with its path in the data directory. The file must begin with
// content, and be at least size bytes long.
func (c *Cache) Build(create func(name string, size int64, content []byte) error) error {
	var log []byte
	for file := range c.Files() {
		name := fmt.Sprintf("journal/cached-%x-%016x", c.Journal[:4], c.FirstFile+uint64(file))
		if err := errors.Join(create(name, c.SegmentBytes, nil), create(name+".seals", c.SegmentBytes>>10, nil)); err != nil {
			return err
		}
		log = append(log, c.frame(file)...)
	}
	slots := c.Fetched / sealedLine / 64 * 64
	return errors.Join(create("readcache", slots*sealedLine, nil), create("readcache.index", 0, c.index(slots)), create("readcache.recent0", 0, log))
}

// frame returns the changes of the pool's log that add a file's extents.
func (c *Cache) frame(file int64) []byte {
	frame := append(append(make([]byte, 20), 1), c.Volumes[file%int64(len(c.Volumes))][:]...)
	for i := range c.PerFile() {
		x := c.ExtentAt(file, i)
		for _, field := range [...]uint64{5, x.Start, x.Sectors, x.LSN, x.File, x.Sector, 0} {
			frame = binary.AppendUvarint(frame, field)
		}
	}
	le.PutUint64(frame[8:], 1)
	le.PutUint32(frame[16:], uint32(len(frame)-20))
	le.PutUint64(frame, xxh3.HashSeed(frame[8:], xxh3.HashString("isergate recent 1"+c.Journal.String())))
	return frame
}

// index lists complete lines, of which half are hot.
func (c *Cache) index(slots int64) []byte {
	index, volumes := make([]byte, (slots+30)/31*sectorBytes), int64(len(c.Volumes))
	for first := int64(0); first < slots; first += 31 {
		sector := index[first/31*sectorBytes:]
		for slot := first; slot < min(first+31, slots); slot++ {
			entry := sector[(slot-first)*16:]
			le.PutUint64(entry, xxh3.Hash(c.Volumes[slot%volumes][:]))
			le.PutUint32(entry[8:], uint32(fetchedFrom+slot/volumes))
			entry[12], entry[13], entry[14] = 255, 255, byte(slot/volumes%2)
		}
		copy(sector[496:], "ISERGRC2")
		le.PutUint64(sector[504:], xxh3.Hash(sector[:504])+uint64(first)+1)
	}
	return index
}
