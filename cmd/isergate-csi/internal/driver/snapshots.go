package driver

import (
	"context"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/isergate/isergate/gateway/api"
)

// snapshotLabel holds a snapshot's name, which CSI wants unique across volumes. It is empty for
// the member of a group.
const snapshotLabel = "csi.snapshot"

func parseSnapshotID(id string) (volume, snapshot string, ok bool) {
	volume, snapshot, _ = strings.Cut(id, "@")
	return volume, snapshot, isID(volume) && isID(snapshot)
}

// snapshot returns a snapshot that is not deleted.
func (c *Controller) snapshot(ctx context.Context, id string) (api.Snapshot, error) {
	volume, snapshot, ok := parseSnapshotID(id)
	if !ok {
		return api.Snapshot{}, notFound("snapshot", id)
	}
	s, err := c.Client().Snapshot(ctx, volume, snapshot)
	if err == nil && s.Deleted {
		err = notFound("snapshot", id)
	}
	return s, err
}

// describeSnapshot reports a snapshot as ready once it is in the bucket. No call waits for that: the
// application may be frozen until CreateSnapshot returns, and the caller polls.
func describeSnapshot(s api.Snapshot) *csi.Snapshot {
	return &csi.Snapshot{
		SnapshotId: s.Cursor(), SourceVolumeId: s.VolumeUUID, SizeBytes: s.SizeBytes,
		CreationTime: timestamppb.New(s.Created), ReadyToUse: s.Level == "object", GroupSnapshotId: s.Labels[groupLabel],
	}
}

func checkSnapshotParameters(parameters map[string]string) error {
	for key := range parameters {
		if !strings.HasPrefix(key, kubernetesKeys) {
			return invalid("invalid parameter %.80q: snapshots have none", key)
		}
	}
	return nil
}

// CreateSnapshot implements csi.ControllerServer.
func (c *Controller) CreateSnapshot(ctx context.Context, r *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	if err := required("the name", r.GetName(), "the source volume ID", r.GetSourceVolumeId()); err != nil {
		return nil, err
	}
	if err := checkSnapshotParameters(r.GetParameters()); err != nil {
		return nil, err
	}
	name := gatewayName("", r.GetName())
	earlier, err := c.Client().ListSnapshots(ctx, api.SnapshotFilter{Labels: api.Selector{snapshotLabel + "=" + name}})
	if err != nil {
		return nil, err
	}
	if len(earlier) > 0 {
		s := earlier[0]
		if s.VolumeUUID != r.GetSourceVolumeId() {
			return nil, status.Errorf(codes.AlreadyExists, "snapshot %s exists for volume %s", name, s.Volume)
		}
		return &csi.CreateSnapshotResponse{Snapshot: describeSnapshot(s)}, nil
	}
	if !isID(r.GetSourceVolumeId()) {
		return nil, notFound("volume", r.GetSourceVolumeId())
	}
	s, err := c.Client().CreateSnapshot(ctx, r.GetSourceVolumeId(),
		api.CreateSnapshot{Name: name, Labels: &api.Labels{snapshotLabel: name}, Retain: true})
	return &csi.CreateSnapshotResponse{Snapshot: describeSnapshot(s)}, err
}

// DeleteSnapshot implements csi.ControllerServer.
func (c *Controller) DeleteSnapshot(ctx context.Context, r *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	volume, snapshot, ok := parseSnapshotID(r.GetSnapshotId())
	if !ok {
		return &csi.DeleteSnapshotResponse{}, required("the snapshot ID", r.GetSnapshotId())
	}
	switch s, err := c.snapshot(ctx, r.GetSnapshotId()); {
	case codeOf(err) == codes.NotFound:
	case err != nil:
		return nil, err
	case s.Labels[groupLabel] != "":
		return nil, invalid("snapshot %s@%s is a member of a group snapshot: delete the group", s.Volume, s.Name)
	}
	return &csi.DeleteSnapshotResponse{}, c.Client().DeleteSnapshot(ctx, volume, snapshot)
}

// ListSnapshots implements csi.ControllerServer. By its ID it also finds a snapshot that was taken
// on the gateway, so that Kubernetes can import it.
func (c *Controller) ListSnapshots(ctx context.Context, r *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	if _, _, ok := parseSnapshotID(r.GetStartingToken()); !ok && r.GetStartingToken() != "" {
		return nil, badToken(r.GetStartingToken())
	}
	reply := new(csi.ListSnapshotsResponse)
	var found []api.Snapshot
	var err error
	if volume := r.GetSourceVolumeId(); r.GetSnapshotId() != "" {
		var s api.Snapshot
		if s, err = c.snapshot(ctx, r.GetSnapshotId()); err == nil && (volume == "" || volume == s.VolumeUUID) {
			found = append(found, s)
		}
	} else if volume == "" || isID(volume) {
		page := api.Page{After: r.GetStartingToken(), Limit: int(r.GetMaxEntries())}
		found, err = c.Client().ListSnapshots(ctx, api.SnapshotFilter{Page: page, Labels: api.Selector{snapshotLabel}, Volume: volume})
		if n := len(found); n > 0 && n == page.Limit {
			reply.NextToken = found[n-1].Cursor()
		}
	}
	if err != nil && codeOf(err) != codes.NotFound {
		return nil, err
	}
	for _, s := range found {
		reply.Entries = append(reply.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: describeSnapshot(s)})
	}
	return reply, nil
}
