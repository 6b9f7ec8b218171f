package calls

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/uuid"
	"google.golang.org/grpc/codes"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

const sector = 512

// open attaches a volume to an initiator in this process until use returns.
func (r *rig) open(id string, use func(*initiator.LUN)) {
	r.Helper()
	a, err := r.gateway.AttachVolume(r.Context(), id, thisNode, api.AttachVolume{})
	check(r.T, err)
	lun, logout, err := initiator.Open(r.Context(), initiator.Options{
		Portal: a.Portals[0].Address, InitiatorName: thisNode, TargetName: a.Target, PingInterval: -1,
		CHAP: &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret},
	}, a.LUN)
	check(r.T, err)
	use(lun)
	logout()
	r.retry(func() error { return r.detach(id, thisNode) })
}

// scribble makes n random writes and discards, both on a volume and in its expected content.
func (r *rig) scribble(id string, content []byte, n int, source *rand.ChaCha8) {
	r.Helper()
	random := rand.New(source)
	r.open(id, func(lun *initiator.LUN) {
		for i := range n {
			blocks := 1 + random.IntN(128)
			lba := random.IntN(len(content)/sector - blocks + 1)
			if i == 0 {
				lba = len(content)/sector - blocks
			}
			part := content[lba*sector:][:blocks*sector]
			if i%3 == 2 {
				clear(part)
				check(r.T, lun.Unmap(r.Context(), initiator.Range{LBA: uint64(lba), Blocks: uint32(blocks)}))
			} else {
				_, _ = source.Read(part) // never fails
				check(r.T, lun.Write(r.Context(), uint64(lba), part, false))
			}
		}
	})
}

// snapshot takes a snapshot, and waits until it is ready.
func (r *rig) snapshot(name, volume string) (id string) {
	r.Helper()
	r.until("the snapshot is ready", func() bool {
		reply, err := r.controller.CreateSnapshot(r.Context(), &csi.CreateSnapshotRequest{Name: name, SourceVolumeId: volume})
		check(r.T, err)
		id = reply.GetSnapshot().GetSnapshotId()
		return reply.GetSnapshot().GetReadyToUse()
	})
	return id
}

func (r *rig) deleteSnapshot(id string) error {
	return errorOf(r.controller.DeleteSnapshot(r.Context(), &csi.DeleteSnapshotRequest{SnapshotId: id}))
}

type extent struct{ start, end int64 }

type rangeReply interface {
	GetBlockMetadataType() csi.BlockMetadataType
	GetVolumeCapacityBytes() int64
	GetBlockMetadata() []*csi.BlockMetadata
}

// ranges returns the delta, or without a base the allocated ranges. It checks the stream against
// the rules of the specification.
func (r *rig) ranges(base, target string, offset int64, limit int32) (all []extent, size int64, _ error) {
	r.Helper()
	client := csi.NewSnapshotMetadataClient(r.controller.conn)
	var receive func() (rangeReply, error)
	if base == "" {
		stream, err := client.GetMetadataAllocated(r.Context(), &csi.GetMetadataAllocatedRequest{SnapshotId: target, StartingOffset: offset, MaxResults: limit})
		check(r.T, err)
		receive = func() (rangeReply, error) { return stream.Recv() }
	} else {
		stream, err := client.GetMetadataDelta(r.Context(), &csi.GetMetadataDeltaRequest{BaseSnapshotId: base, TargetSnapshotId: target, StartingOffset: offset, MaxResults: limit})
		check(r.T, err)
		receive = func() (rangeReply, error) { return stream.Recv() }
	}
	for end := int64(0); ; {
		reply, err := receive()
		if errors.Is(err, io.EOF) {
			return all, size, nil
		} else if err != nil {
			return nil, 0, err
		}
		size = cmp.Or(size, reply.GetVolumeCapacityBytes())
		tooMany := limit > 0 && len(reply.GetBlockMetadata()) > int(limit)
		if tooMany || reply.GetBlockMetadataType() != csi.BlockMetadataType_VARIABLE_LENGTH || reply.GetVolumeCapacityBytes() != size {
			r.Fatalf("with max_results %d and %d bytes, got %v", limit, size, reply)
		}
		for _, b := range reply.GetBlockMetadata() {
			e := extent{b.GetByteOffset(), b.GetByteOffset() + b.GetSizeBytes()}
			if e.start < end || e.end <= max(e.start, offset) || e.end > size {
				r.Fatalf("range %v follows %d, with starting_offset %d and %d bytes", e, end, offset, size)
			}
			all, end = append(all, e), e.end
		}
	}
}

// checkedRanges is ranges, after a check that every way to resume the stream agrees with it.
func (r *rig) checkedRanges(base, target string) ([]extent, int64) {
	r.Helper()
	all, size, err := r.ranges(base, target, 0, 0)
	check(r.T, err)
	middle := all[len(all)/2]
	for i, offset := range []int64{0, middle.start, middle.start + 1, middle.end, size} {
		var want []extent
		for _, e := range all {
			if e.end > offset {
				want = append(want, extent{max(e.start, offset), e.end})
			}
		}
		got, gotSize, err := r.ranges(base, target, offset, int32(1+i))
		if err != nil || gotSize != size || !slices.Equal(got, want) {
			r.Fatalf("from offset %d: got %v of %d bytes, %v, want %v of %d", offset, got, gotSize, err, want, size)
		}
	}
	return all, size
}

// downloaded returns the bytes that the nodes have read from the bucket.
func (r *rig) downloaded() (n int64) {
	r.Helper()
	for _, node := range r.nodes() {
		reading, err := node.Meter(r.Context())
		check(r.T, err)
		for _, usage := range reading.Totals {
			if usage.Job == "export" || usage.Job == "read" {
				n += usage.DownloadedBytes
			}
		}
	}
	return n
}

// backup is the copy of a disk that a backup program keeps.
type backup struct {
	*rig
	snapshot string
	image    []byte
}

// update reads the changed ranges from a volume that is made of the snapshot, and requires that the
// copy then has the expected content. It returns the volume.
func (b *backup) update(snapshot string, want []byte) (clone string) {
	b.Helper()
	before := b.downloaded()
	ranges, size := b.checkedRanges(b.snapshot, snapshot)
	cost := b.downloaded() - before

	b.image = append(b.image, make([]byte, int(size)-len(b.image))...)
	previous, copied := slices.Clone(b.image), int64(0)
	clone = b.create(fromSnapshot(request("backup-"+uuid.NewString(), size, block(single)), snapshot))
	b.open(clone, func(lun *initiator.LUN) {
		for _, e := range ranges {
			check(b.T, lun.Read(b.Context(), uint64(e.start/sector), b.image[e.start:e.end]))
			copied += e.end - e.start
		}
		whole := make([]byte, size)
		for at := 0; at < len(whole); at += mib {
			check(b.T, lun.Read(b.Context(), uint64(at/sector), whole[at:at+mib]))
		}
		if !bytes.Equal(whole, want) || !bytes.Equal(b.image, want) {
			b.Fatalf("the snapshot equals what was written: %t; the rebuilt disk does: %t", bytes.Equal(whole, want), bytes.Equal(b.image, want))
		}
	})
	var changed, zeroed int64
	for at := 0; at < len(want); at += sector {
		if now := want[at : at+sector]; !bytes.Equal(previous[at:at+sector], now) {
			changed += sector
			if bytes.Count(now, []byte{0}) == sector {
				zeroed += sector
			}
		}
	}
	b.Logf("%d bytes: %d ranges with %d bytes, %d of them discarded; six listings downloaded %d bytes", size, len(ranges), copied, zeroed, cost)
	if copied != changed || b.snapshot != "" && zeroed == 0 {
		b.Errorf("the ranges have %d bytes, but %d changed, %d of them to zeros", copied, changed, zeroed)
	}
	if cost > copied/10 {
		b.Errorf("listing %d bytes downloaded %d", copied, cost)
	}
	b.snapshot = snapshot
	return clone
}

func TestControllerChangedBlocks(t *testing.T) {
	r, random := newRig(t), rand.NewChaCha8([32]byte{1})
	encrypted := request("disk", 4*mib, block(single))
	encrypted.Parameters = map[string]string{"encrypt": "true"}
	id, content := r.create(encrypted), make([]byte, 4*mib)
	r.scribble(id, content, 90, random)
	first, firstContent := r.snapshot("first", id), slices.Clone(content)
	r.scribble(id, content, 30, random)
	second, secondContent := r.snapshot("second", id), slices.Clone(content)
	check(t, r.expand(id, 6*mib))
	content = append(content, make([]byte, 2*mib)...)
	r.scribble(id, content, 30, random)
	grown := r.snapshot("grown", id)
	same := r.snapshot("same", id)

	b := &backup{rig: r}
	clones := []string{b.update(first, firstContent), b.update(second, secondContent)}
	r.retry(func() error { return r.delete(id) }) // snapshots outlive their volume
	clones = append(clones, b.update(grown, content))
	if ranges, size, err := r.ranges(grown, same, 0, 0); err != nil || len(ranges) > 0 || size != 6*mib {
		t.Errorf("without a change: %v of %d bytes, %v", ranges, size, err)
	}

	// A clone's ranges include what it shares with its origin.
	r.scribble(clones[0], firstContent, 6, random)
	ofClone := r.snapshot("of-clone", clones[0])
	clones = append(clones, (&backup{rig: r}).update(ofClone, firstContent))

	r.retry(func() error { return r.deleteSnapshot(second) }) // it remains for its clone
	for _, c := range []struct {
		base, target string
		offset       int64
		limit        int32
		code         codes.Code
		text         string
	}{
		{"", "", 0, 0, codes.InvalidArgument, "missing"},
		{first, "", 0, 0, codes.InvalidArgument, "missing"},
		{"", first, 0, -1, codes.InvalidArgument, "max_results"},
		{grown, first, 0, 0, codes.InvalidArgument, "newer"},
		{first, ofClone, 0, 0, codes.InvalidArgument, "different volumes"},
		{"", first, -1, 0, codes.OutOfRange, "offset"},
		{"", first, 4*mib + 1, 0, codes.OutOfRange, "offset"},
		{first, grown, 6*mib + 1, 0, codes.OutOfRange, "offset"},
		{"", "first", 0, 0, codes.NotFound, "first"},
		{"", id + "@" + uuid.NewString(), 0, 0, codes.NotFound, ""},
		{second, grown, 0, 0, codes.NotFound, ""},
		{first, second, 0, 0, codes.NotFound, ""},
	} {
		_, _, err := r.ranges(c.base, c.target, c.offset, c.limit)
		r.fails(c.code, c.text, err)
	}
	for _, s := range []string{first, grown, same, ofClone} {
		r.retry(func() error { return r.deleteSnapshot(s) })
	}
	r.finish(clones...)
}
