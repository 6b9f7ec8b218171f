package driver

import (
	"cmp"
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

// maxMessageRanges keeps a message far below gRPC's default limit of 4 MiB.
const maxMessageRanges = 4096

// GetMetadataAllocated implements csi.SnapshotMetadataServer. All other ranges read as zeros.
func (c *Controller) GetMetadataAllocated(r *csi.GetMetadataAllocatedRequest, stream csi.SnapshotMetadata_GetMetadataAllocatedServer) error {
	if err := required("the snapshot ID", r.GetSnapshotId()); err != nil {
		return err
	}
	s, err := c.snapshot(stream.Context(), r.GetSnapshotId())
	if err != nil {
		return err
	}
	return c.sendRanges(stream.Context(), "", s, r, func(ranges []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataAllocatedResponse{
			BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: s.SizeBytes, BlockMetadata: ranges,
		})
	})
}

// GetMetadataDelta implements csi.SnapshotMetadataServer. CSI cannot mark a range as discarded, so
// it is reported as changed, and the caller reads its zeros from the target.
func (c *Controller) GetMetadataDelta(r *csi.GetMetadataDeltaRequest, stream csi.SnapshotMetadata_GetMetadataDeltaServer) error {
	if err := required("the base snapshot ID", r.GetBaseSnapshotId(), "the target snapshot ID", r.GetTargetSnapshotId()); err != nil {
		return err
	}
	base, baseErr := c.snapshot(stream.Context(), r.GetBaseSnapshotId())
	target, targetErr := c.snapshot(stream.Context(), r.GetTargetSnapshotId())
	switch err := cmp.Or(baseErr, targetErr); {
	case err != nil:
		return err
	case base.VolumeUUID != target.VolumeUUID:
		return invalid("the base and the target are snapshots of different volumes: take a full backup")
	case base.LSN > target.LSN:
		return invalid("the base snapshot %s is newer than the target %s", base.Name, target.Name)
	}
	return c.sendRanges(stream.Context(), base.UUID, target, r, func(ranges []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataDeltaResponse{
			BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: target.SizeBytes, BlockMetadata: ranges,
		})
	})
}

// rangeRequest is what both requests have in common.
type rangeRequest interface {
	GetStartingOffset() int64
	GetMaxResults() int32
}

// sendRanges sends the ranges in which target differs from the snapshot with the UUID base, or from
// an empty volume. It sends at least one message, because each also carries the volume's size.
func (c *Controller) sendRanges(ctx context.Context, base string, target api.Snapshot, r rangeRequest, send func([]*csi.BlockMetadata) error) error {
	offset, limit := r.GetStartingOffset(), min(cmp.Or(int(r.GetMaxResults()), maxMessageRanges), maxMessageRanges)
	if limit < 0 {
		return invalid("max_results is negative")
	}
	if offset < 0 || offset > target.SizeBytes {
		return status.Errorf(codes.OutOfRange, "invalid starting offset %d: the snapshot has %d bytes", offset, target.SizeBytes)
	}
	var batch []*csi.BlockMetadata
	for {
		page, err := c.Client().DiffSnapshots(ctx, target.VolumeUUID, base, target.UUID, offset)
		if err != nil {
			return err
		}
		for _, changed := range page.Ranges {
			if len(batch) == limit {
				if err := send(batch); err != nil {
					return err
				}
				batch = nil
			}
			batch = append(batch, &csi.BlockMetadata{ByteOffset: changed.Offset, SizeBytes: changed.Length})
		}
		if offset = page.NextOffset; offset == 0 {
			return send(batch)
		}
	}
}
