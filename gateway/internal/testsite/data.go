package testsite

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/iser/scsi"
)

func WriteBlocks(t *testing.T, m scsi.Medium, lba uint64, data []byte) {
	t.Helper()
	g := m.Geometry()
	l, err := m.Reserve(t.Context(), scsi.Extent{LBA: lba, Blocks: uint64(len(data)) / uint64(g.BlockSize)})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range l.Buffers() {
		data = data[copy(b, data):]
	}
	if err := l.Commit(t.Context(), false); err != nil {
		t.Fatal(err)
	}
}

func ReadBlocks(t *testing.T, m scsi.Medium, lba, blocks uint64) []byte {
	t.Helper()
	b, err := m.Read(t.Context(), scsi.Extent{LBA: lba, Blocks: blocks})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	return bytes.Join(b.Buffers(), nil)
}

// Served returns the volume at the node that serves it.
func Served(t *testing.T, name string, nodes ...*Node) (n *Node, v *volume.Volume) {
	t.Helper()
	Until(t, "a node serves "+name, func() bool {
		return slices.ContainsFunc(nodes, func(node *Node) bool {
			state := node.Parts.Catalog.State()
			if entry := state.Volume(name); entry != nil {
				n, v = node, node.VolumeByID(entry.ID)
			}
			return n == node && v != nil && v.Engine() != nil && v.Engine().Serving() == nil
		})
	})
	return n, v
}

// Each letter fills its own 64 KiB of a volume.
func LetterAt(letter byte) scsi.Extent { return scsi.Extent{LBA: uint64(letter-'a') * 16, Blocks: 16} }

func WriteLetter(t *testing.T, v *volume.Volume, letter byte) {
	t.Helper()
	WriteBlocks(t, v.Medium(), LetterAt(letter).LBA, bytes.Repeat([]byte{letter}, 64<<10))
}

func WantLetters(t *testing.T, v *volume.Volume, letters string) {
	t.Helper()
	for _, letter := range []byte(letters) {
		if got := ReadBlocks(t, v.Medium(), LetterAt(letter).LBA, 16); !bytes.Equal(got, bytes.Repeat([]byte{letter}, 64<<10)) {
			t.Errorf("volume %s holds %.8q instead of %c", v.Name(), got, letter)
		}
	}
}

var Lettered = api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096}

// OffloadBytes takes several steps of a copy.
const OffloadBytes = 3 << 20

// CopyTo sends one EXTENDED COPY to the destination.
func (d *SimDisk) CopyTo(to *SimDisk) error {
	list := []byte{1: 0x18, 3: 64, 11: 28, 15: 0}
	for _, disk := range []*SimDisk{d, to} {
		naa, _ := hex.DecodeString(disk.NAA)
		list = slices.Concat(list, []byte{0xe4, 4: 1, 3, 0, 16}, naa, make([]byte, 8))
	}
	list = binary.BigEndian.AppendUint16(append(list, 2, 0, 0, 24, 0, 0, 0, 1, 0, 0), uint16(OffloadBytes/d.blockSize))
	list = append(list, make([]byte, 16)...)
	return to.Command([]byte{0x83, 13: byte(len(list)), 15: 0}, list, nil)
}

func WorldDisk(n *SimNode, r api.CreateVolume) *SimDisk {
	w := n.Site.W
	r.Name, r.SizeBytes, r.Target, r.LUN = "v", 1<<20, IQN, new(0)
	NoError(w.T, ErrorOf(n.Client.CreateVolume(w.T.Context(), r)))
	session, err := w.NewHost(Initiator).Login(n, IQN)
	NoError(w.T, err)
	d, err := session.Attach(0)
	NoError(w.T, err)
	return d
}

func (d *SimDisk) MustFill(b byte) {
	t := d.Session.Host.w.T
	t.Helper()
	NoError(t, d.Write(0, bytes.Repeat([]byte{b}, 8192), true))
}

func (d *SimDisk) MustHoldAt(n *SimNode, b byte) {
	w := n.Site.W
	w.T.Helper()
	NoError(w.T, d.Session.Reconnect(n))
	if got, err := d.Read(0, 8192); err != nil || !bytes.Equal(got, bytes.Repeat([]byte{b}, 8192)) {
		w.T.Fatalf("%s serves %.8q (%v), want %c\n%s", n.Name, got, err, b, w.Logs())
	}
}

const ModelBlock = 4096

func StampedBlock(stamp uint32) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint32(nil, stamp), ModelBlock/4)
}

// KeptDisk is a volume or a snapshot as it was before the theft.
type KeptDisk struct {
	Volume   api.Volume
	Snapshot api.Snapshot // zero for the volume itself
	Content  [sha256.Size]byte
}

// DiskSum hashes the blocks of a volume or snapshot that are not zero.
func DiskSum(ctx context.Context, c *api.Client, name string) (sum [sha256.Size]byte, _ error) {
	h := sha256.New()
	err := c.ExportImage(ctx, name, func(disk diskimage.Source) error {
		return diskimage.Each(ctx, disk, func(chunk diskimage.Chunk) error {
			for i, block := range slices.Collect(slices.Chunk(chunk.Data, 512)) {
				if len(bytes.Trim(block, "\x00")) > 0 {
					fmt.Fprint(h, chunk.Offset+int64(i)*512)
					h.Write(block)
				}
			}
			return nil
		})
	})
	return [sha256.Size]byte(h.Sum(nil)), err
}

func WantSum(ctx context.Context, c *api.Client, name string, d KeptDisk) error {
	got, err := DiskSum(ctx, c, name)
	if err == nil && got != d.Content {
		return fmt.Errorf("%s has another content", name)
	}
	return err
}

// WantFirstByte maps a volume at an unused LUN, and reads what MustFill has written.
func WantFirstByte(s *WorldSite, volume string, lun int, want byte) {
	t := s.W.T
	t.Helper()
	NoError(t, ErrorOf(s.Client().MapLUN(t.Context(), IQN, api.MapLUN{Volume: volume, LUN: &lun})))
	session, err := s.W.NewHost(fmt.Sprint(Initiator, lun)).Login(s.Nodes[0], IQN)
	NoError(t, err)
	d, err := session.Attach(lun)
	NoError(t, err)
	d.MustHoldAt(s.Nodes[0], want)
}
