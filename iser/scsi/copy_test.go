package scsi_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// twoLUNs is a target with random data at LUN 0 and an empty LUN 1 of 4 KiB blocks, 4 MiB each.
type twoLUNs struct {
	*scsi.Inventory
	src, dst *rig
}

func newTwoLUNs(t testing.TB) twoLUNs {
	p := twoLUNs{scsi.NewInventory(), newRig(t, scsitest.NewMedium(8192, 512)),
		newRig(t, scsitest.NewMedium(1024, 4096), func(o *scsi.Options) { o.Identity.UUID[0] = 7 })}
	if p.Map(0, p.src.u) != nil || p.Map(1, p.dst.u) != nil {
		t.Fatal("not mapped")
	}
	data := make([]byte, 3<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	p.src.good(rw(0x8A, 0, 0, 6144), data, 0)
	return p
}

func (p twoLUNs) do(ctx context.Context, lun uint16, cdb, out []byte, in int) string {
	return ending(p.Execute(ctx, p.src.a, scsi.EncodeLUN(lun), &scsi.Command{CDB: cdb, Data: scsitest.NewData(out, in)}))
}

func (p twoLUNs) copy(list []byte, want string) {
	p.src.t.Helper()
	if got := p.do(context.Background(), 0, rw(0x83, 0, 0, uint32(len(list))), list, 0); got != want {
		p.src.t.Errorf("copy: %s, want %s", got, want)
	}
}

// segment has the indexes of source and destination, the source's blocks, and both LBAs.
type segment struct {
	From, To, Reserved, Blocks uint16
	FromLBA, ToLBA             uint64
}

func (p twoLUNs) list(segments ...segment) []byte {
	b := []byte{0: 5, 3: 64, 11: byte(28 * len(segments)), 15: 0}
	for _, r := range []*rig{p.src, p.dst} {
		naa := r.u.Identity().NAA()
		b = slices.Concat(b, cdb("e4000000 01030010"), naa[:], make([]byte, 8))
	}
	for _, s := range segments {
		b, _ = binary.Append(append(b, 2, 0, 0, 24), binary.BigEndian, s)
	}
	return b
}

func TestCopy(t *testing.T) {
	p := newTwoLUNs(t)
	p.dst.good(rw(0x8A, 0, 1023, 1), fill(4096, 1), 0)
	p.dst.u.CapacityChanged()
	p.copy(p.list(segment{To: 1, Blocks: 4096}, segment{To: 1, Blocks: 4096, FromLBA: 4096, ToLBA: 512}), "good")
	if !bytes.Equal(p.src.m.Bytes(), p.dst.m.Bytes()) {
		t.Error("the copy differs")
	}
	if mapped, n, _ := p.dst.m.Mapped(t.Context(), 768, 256); mapped || n != 256 {
		t.Error("zeros were allocated")
	}
	p.dst.want(tur, nil, 0, "06/2A/09")
	status := rw(0x84, 0, 5<<56, 12)
	if got := p.src.good(status, nil, 12); !bytes.Equal(got, cdb("00000008 01 0002 00 00400000")) {
		t.Errorf("status % x", got)
	}
	p.src.wantOn(p.src.b, status, nil, 12, "05/24/00")

	for _, s := range []segment{{Blocks: 5000, ToLBA: 3}, {Blocks: 5000, FromLBA: 7}} {
		want := p.src.m.Bytes()
		copy(want[s.ToLBA*512:], want[s.FromLBA*512:][:5000*512])
		if p.copy(p.list(s), "good"); !bytes.Equal(p.src.m.Bytes(), want) {
			t.Errorf("the overlapping copy %+v differs", s)
		}
	}
}

func TestRefusedCopyWritesNothing(t *testing.T) {
	p := newTwoLUNs(t)
	valid := segment{To: 1, Blocks: 8}
	list := p.list(valid)
	for n := 1; n < len(list); n++ {
		p.copy(list[:n], "05/1A/00")
	}
	p.copy(p.list(valid, segment{To: 1, Blocks: 7}), "0A/26/0A")
	p.copy(p.list(valid, segment{To: 2}), "0A/08/04")
	p.copy(p.list(valid, segment{To: 1, Blocks: 8, ToLBA: 1<<64 - 1}), "0A/00/00")
	p.copy(p.list(valid, segment{From: 1, Blocks: 8193}), "05/26/00")
	for _, r := range []*rig{p.src, p.dst} {
		r.wantOn(r.b, cdb("160000000000"), nil, 0, "good")
		p.copy(list, "conflict")
		r.wantOn(r.b, cdb("170000000000"), nil, 0, "good")
	}
	_ = p.Unmap(1)
	p.copy(list, "0A/0D/02")
	_ = p.MapReadOnly(1, p.dst.u)
	p.copy(list, "07/27/00")
	if !bytes.Equal(p.dst.m.Bytes(), make([]byte, 4<<20)) {
		t.Error("the destination was written")
	}
}

// A pending unit attention must not turn BUSY into retries, each of which waits for the owner.
func TestCopyToUnitWithoutOwnerIsBusy(t *testing.T) {
	p, owner := newTwoLUNs(t), &distant{}
	p.dst = newRig(t, scsitest.NewMedium(1024, 4096), func(o *scsi.Options) { o.Identity.UUID[0], o.Elsewhere = 8, owner })
	if p.Unmap(1) != nil || p.Map(1, p.dst.u) != nil {
		t.Fatal("not mapped")
	}
	owner.away, owner.err = true, scsi.ErrBusy
	p.dst.u.Moved()
	p.copy(p.list(segment{To: 1, Blocks: 8}), "busy")
	if len(owner.told) != 1 {
		t.Errorf("the write was forwarded %d times, want once", len(owner.told))
	}
	p.dst.want(tur, nil, 0, "06/29/00")
	p.dst.want(tur, nil, 0, "06/2A/06")
}

func TestOrderedTaskWaitsForCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTwoLUNs(t)
		p.dst.u.SetLimits(scsi.Limits{IOPS: 1})
		list := p.list(segment{To: 1, Blocks: 8192})
		go p.copy(list, "good")
		synctest.Wait()
		p.copy(list, "05/00/16")
		p.Execute(t.Context(), p.src.a, 0, &scsi.Command{CDB: tur, Attribute: scsi.Ordered, Data: scsitest.NewData(nil, 0)})
		if !bytes.Equal(p.src.m.Bytes(), p.dst.m.Bytes()) {
			t.Error("the copy has not finished")
		}
	})
}

func TestCopyStopsWhenAccessEnds(t *testing.T) {
	for _, remap := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p := newTwoLUNs(t)
			p.NexusEstablished(p.src.a)
			p.dst.u.SetLimits(scsi.Limits{IOPS: 1})
			go p.copy(p.list(segment{To: 1, Blocks: 8192}), "0A/0D/01")
			synctest.Wait()
			if _ = p.Unmap(1); remap {
				_ = p.MapReadOnly(1, p.dst.u)
			}
			before := p.dst.m.Bytes()
			p.dst.u.SetLimits(scsi.Limits{})
			synctest.Wait()
			if !bytes.Equal(p.dst.m.Bytes(), before) {
				t.Errorf("the destination was written after its unmap (mapped again read-only: %t)", remap)
			}
		})
	}
}

func FuzzCopyList(f *testing.F) {
	p := newTwoLUNs(f)
	f.Add(p.list(segment{To: 1, Blocks: 8}, segment{From: 1, Blocks: 1}))
	f.Fuzz(func(t *testing.T, list []byte) {
		got := p.do(t.Context(), 0, rw(0x83, 0, 0, uint32(len(list))), list, 0)
		if got == "0A/0D/01" || p.src.m.Open()+p.dst.m.Open() != 0 {
			t.Errorf("%s: an accepted list failed, or a buffer leaked", got)
		}
	})
}
