package diskimage

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"os"
	"time"
)

// An export in qcow2 has version 3, and uses each cluster of the file exactly once:
//
//	header | L1 table | L2 tables and data, as they are needed | refcount blocks | refcount table
//
// A full image has QEMU's default geometry. An overlay has extended L2 entries and the cluster size
// whose subclusters are sectors, so it holds exactly the changes, and needs none of the data around
// them. With that size, QEMU's largest L1 table maps 64 TiB, which is the largest volume.
const (
	fullClusterBits    = 16
	overlayClusterBits = 14

	qcow2HeaderLength = 104
	refcountOrder     = 4       // counts have 16 bits
	entryCopied       = 1 << 63 // the reference count is 1
)

// WriteQcow2 is WriteFile for a qcow2 image, which records its origin and checksum.
func (p Pieces) WriteQcow2(ctx context.Context, path string, origin Origin) error {
	return writeQcow2(ctx, path, p.Size, origin, nil, func(w *qcow2Writer) error {
		return p.Each(ctx, func(c Chunk) error { return c.writeTo(w) })
	})
}

// WriteQcow2 writes the changes as an overlay of the earlier export b, at the path that b was opened
// for. Like WriteFile, it replaces that path only once the image is complete and synced.
func (c Changes) WriteQcow2(ctx context.Context, b *Backing, origin Origin) error {
	if err := b.Verify(ctx, nil); err != nil {
		return err
	}
	return writeQcow2(ctx, b.overlay, c.Size, origin, b, func(w *qcow2Writer) error {
		return c.Each(ctx, func(x Change) error {
			if isZero(x.Data) {
				x.Data = nil
			}
			return w.put(x)
		})
	})
}

// writeQcow2 writes an overlay of b, or a full image if b is nil.
func writeQcow2(ctx context.Context, path string, size int64, origin Origin, b *Backing, fill func(*qcow2Writer) error) error {
	w := &qcow2Writer{qcow2Geometry: qcow2Geometry{1 << fullClusterBits, 8}, size: size, tableIndex: -1}
	s, backingFormat := stamp{Origin: origin}, ""
	if b != nil {
		s.Backing, s.BackingUUID, s.BackingFiles, backingFormat = b.name, b.snapshot, fingerprint(b.files), b.format
		w.qcow2Geometry = qcow2Geometry{1 << overlayClusterBits, 16}
	}
	if size <= 0 || size%sector != 0 || w.l1Entries() > maxL1Entries {
		return invalidf("a qcow2 export cannot hold a disk of %d bytes", size)
	}
	w.end = (1 + divideUp(8*w.l1Entries(), w.cluster)) * w.cluster
	return replaceImage(path, w.end, func(f imageFile) error {
		w.file = f
		if err := fill(w); err != nil {
			return err
		}
		sum, err := w.checksum(ctx, b)
		if err != nil {
			return err
		}
		s.Checksum, s.ModifiedNanos = &sum, touch(f.written)
		if err := w.finish(s, backingFormat); err != nil || s.ModifiedNanos == 0 {
			return err
		}
		return os.Chtimes(f.written.Name(), time.Time{}, time.Unix(0, s.ModifiedNanos)) // as the header says
	})
}

// touch sets a file's modification time, and returns it as the file system has rounded it. It returns
// 0 if the file system refuses.
func touch(f *os.File) (unixNanos int64) {
	if os.Chtimes(f.Name(), time.Time{}, time.Now()) != nil {
		return 0
	}
	info, err := f.Stat()
	if err != nil {
		return 0
	}
	return info.ModTime().UnixNano()
}

// qcow2Writer takes a disk's content in any order. The tables stay in the file, so its memory does
// not depend on the size of the disk.
type qcow2Writer struct {
	qcow2Geometry
	file      imageFile
	size, end int64 // of the disk; of the clusters in use

	tableIndex, tableOffset int64 // of the last L2 table used
}

func divideUp(n, by int64) int64 { return (n-1)/by + 1 }

func (w *qcow2Writer) l1Entries() int64 { return divideUp(w.size, w.tableSpan()) }

func (w *qcow2Writer) allocate(clusters int64) (offset int64) {
	offset, w.end = w.end, w.end+clusters*w.cluster
	return offset
}

// readAt returns n bytes of the file, which are zero if they have not been written yet.
func (w *qcow2Writer) readAt(off, n int64) ([]byte, error) {
	p := make([]byte, n)
	if _, err := w.file.written.ReadAt(p, off); err != nil && err != io.EOF {
		return nil, err
	}
	return p, nil
}

func (w *qcow2Writer) writeAt(p []byte, off int64) error {
	_, err := w.file.WriteAt(p, off)
	return err
}

// table returns the offset of an L2 table, which it allocates at its first use.
func (w *qcow2Writer) table(index int64) (int64, error) {
	if index == w.tableIndex {
		return w.tableOffset, nil
	}
	at := w.cluster + 8*index
	entry, err := w.readAt(at, 8)
	if err != nil {
		return 0, err
	}
	if w.tableIndex, w.tableOffset = index, int64(be.Uint64(entry)&entryOffset); w.tableOffset == 0 {
		w.tableOffset = w.allocate(1)
		err = w.writeAt(be.AppendUint64(nil, uint64(w.tableOffset)|entryCopied), at)
	}
	return w.tableOffset, err
}

// WriteAt writes to the disk.
func (w *qcow2Writer) WriteAt(p []byte, off int64) (int, error) {
	return len(p), w.put(Change{off, int64(len(p)), p})
}

// put writes a change. Only an overlay takes zeros.
func (w *qcow2Writer) put(x Change) error {
	for x.Length > 0 {
		var part Change
		part, x = x.cutAt(w.tableSpan())
		if err := w.putInTable(part); err != nil {
			return err
		}
	}
	return nil
}

// cutAt splits a change at the next multiple of unit.
func (x Change) cutAt(unit int64) (first, rest Change) {
	n := min(x.Length, unit-x.Offset%unit)
	first, rest = Change{x.Offset, n, nil}, Change{x.Offset + n, x.Length - n, nil}
	if x.Data != nil {
		first.Data, rest.Data = x.Data[:n], x.Data[n:]
	}
	return first, rest
}

func (w *qcow2Writer) putInTable(x Change) error {
	table, err := w.table(x.Offset / w.tableSpan())
	if err != nil {
		return err
	}
	at := table + x.Offset%w.tableSpan()/w.cluster*w.entrySize
	entries, err := w.readAt(at, divideUp(x.Offset%w.cluster+x.Length, w.cluster)*w.entrySize)
	for slot := entries; err == nil && x.Length > 0; slot = slot[w.entrySize:] {
		var part Change
		part, x = x.cutAt(w.cluster)
		err = w.putInCluster(slot[:w.entrySize], part)
	}
	if err != nil {
		return err
	}
	return w.writeAt(entries, at)
}

// putInCluster writes a change within one cluster, and updates that cluster's L2 entry.
func (w *qcow2Writer) putInCluster(entry []byte, x Change) error {
	within := x.Offset % w.cluster
	if bitmap := entry[8:]; len(bitmap) > 0 {
		allocated := uint64(1<<(x.Length/sector)-1) << (within / sector)
		set, unset := allocated, allocated<<subclusters
		if x.Data == nil {
			set, unset = unset, set
		}
		be.PutUint64(bitmap, be.Uint64(bitmap)&^unset|set)
	}
	if x.Data == nil {
		return nil
	}
	if be.Uint64(entry) == 0 {
		be.PutUint64(entry, uint64(w.allocate(1))|entryCopied)
	}
	return w.writeAt(x.Data, int64(be.Uint64(entry)&entryOffset)+within)
}

// header returns the fields that describe the disk and its tables.
func (w *qcow2Writer) header() qcow2Header {
	h := qcow2Header{
		Version: 3, ClusterBits: fullClusterBits, DiskSize: w.size, L1Entries: uint32(w.l1Entries()), L1Offset: w.cluster,
		RefcountOrder: refcountOrder, Length: qcow2HeaderLength,
	}
	if w.cluster == 1<<overlayClusterBits {
		h.ClusterBits, h.Incompatible = overlayClusterBits, featureSubclusters
	}
	return h
}

// checksum reads the content back, because its pieces came in any order and may have overlapped.
// b is nil for a full image.
func (w *qcow2Writer) checksum(ctx context.Context, b *Backing) (checksum, error) {
	if err := w.file.Truncate(w.end); err != nil { // the last cluster may be incomplete
		return checksum{}, err
	}
	image := &qcow2{qcow2Header: w.header(), qcow2Geometry: w.qcow2Geometry, in: &input{file: w.file.written, size: w.end}}
	if b == nil {
		return checksumOf(ctx, chain{image}, nil)
	}
	return b.read(func(base chain) (checksum, error) { return b.checksum.withOverlay(ctx, image, base) })
}

// finish writes the header last, so that an unfinished file is not a qcow2 image.
func (w *qcow2Writer) finish(s stamp, backingFormat string) error {
	h := w.header()
	if err := w.writeRefcounts(&h); err != nil {
		return err
	}
	s.FileBytes = w.end
	text, _ := json.Marshal(s) // it holds only strings and numbers
	var extensions []byte
	if s.Backing != "" {
		extensions = appendExtension(extensions, extensionBackingFormat, []byte(backingFormat))
	}
	extensions = appendExtension(appendExtension(extensions, extensionStamp, text), 0, nil)
	if s.Backing != "" {
		h.BackingOffset, h.BackingSize = qcow2HeaderLength+int64(len(extensions)), uint32(len(s.Backing))
	}
	head, _ := binary.Append(nil, be, h) // it has a fixed size
	copy(head, qcow2Magic)
	return w.writeAt(append(append(head[:qcow2HeaderLength], extensions...), s.Backing...), 0)
}

func appendExtension(b []byte, kind uint32, data []byte) []byte {
	b = append(be.AppendUint32(be.AppendUint32(b, kind), uint32(len(data))), data...)
	return append(b, zeros[:-len(b)&7]...)
}

// writeRefcounts ends the file with the counts of all its clusters, including their own.
func (w *qcow2Writer) writeRefcounts(h *qcow2Header) error {
	perBlock := w.cluster * 8 >> refcountOrder
	var blocks, tableClusters int64
	for blocks*perBlock < w.end/w.cluster+blocks+tableClusters {
		blocks++
		tableClusters = divideUp(8*blocks, w.cluster)
	}
	first := w.allocate(blocks)
	h.RefcountOffset, h.RefcountClusters = w.allocate(tableClusters), uint32(tableClusters)
	ones, table := bytes.Repeat([]byte{0, 1}, int(perBlock)), make([]byte, tableClusters*w.cluster)
	for i := range blocks {
		be.PutUint64(table[8*i:], uint64(first+i*w.cluster))
		if err := w.writeAt(ones[:2*min(perBlock, w.end/w.cluster-i*perBlock)], first+i*w.cluster); err != nil {
			return err
		}
	}
	return w.writeAt(table, h.RefcountOffset)
}
