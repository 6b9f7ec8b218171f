package driver

import (
	"context"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

// groupLabel holds the ID of a snapshot's group.
const groupLabel = "csi.group"

// groupID returns the ID of a group snapshot, which is also the name of its members. The prefix
// keeps them apart from the snapshots that an operator takes.
func groupID(name string) string { return gatewayName("csi-", name) }

// GroupControllerGetCapabilities implements csi.GroupControllerServer.
func (c *Controller) GroupControllerGetCapabilities(context.Context, *csi.GroupControllerGetCapabilitiesRequest) (*csi.GroupControllerGetCapabilitiesResponse, error) {
	rpc := &csi.GroupControllerServiceCapability_RPC{Type: csi.GroupControllerServiceCapability_RPC_CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT}
	return &csi.GroupControllerGetCapabilitiesResponse{Capabilities: []*csi.GroupControllerServiceCapability{
		{Type: &csi.GroupControllerServiceCapability_Rpc{Rpc: rpc}},
	}}, nil
}

// labelledMembers returns the snapshots that have a group's label, in order of their volumes' IDs.
func (c *Controller) labelledMembers(ctx context.Context, id string) ([]api.Snapshot, error) {
	if !plainName.MatchString(id) {
		return nil, nil
	}
	return c.Client().ListSnapshots(ctx, api.SnapshotFilter{Labels: api.Selector{groupLabel + "=" + id}})
}

// takenTogether reports whether snapshots are of one moment. There must be at least one.
func takenTogether(all []api.Snapshot) bool {
	return !slices.ContainsFunc(all[1:], func(s api.Snapshot) bool { return s.Group == "" || s.Group != all[0].Group })
}

func describeGroup(id string, members []api.Snapshot) (*csi.VolumeGroupSnapshot, error) {
	if !takenTogether(members) {
		return nil, status.Errorf(codes.FailedPrecondition, "the snapshots with the label %s=%s were not taken together", groupLabel, id)
	}
	group := &csi.VolumeGroupSnapshot{GroupSnapshotId: id, ReadyToUse: true}
	for _, member := range members {
		s := describeSnapshot(member)
		group.Snapshots = append(group.Snapshots, s)
		group.ReadyToUse = group.ReadyToUse && s.ReadyToUse
	}
	group.CreationTime = group.Snapshots[0].CreationTime
	return group, nil
}

// CreateVolumeGroupSnapshot implements csi.GroupControllerServer. The caller repeats it until all
// members are in the bucket.
func (c *Controller) CreateVolumeGroupSnapshot(ctx context.Context, r *csi.CreateVolumeGroupSnapshotRequest) (*csi.CreateVolumeGroupSnapshotResponse, error) {
	volumes := slices.Sorted(slices.Values(r.GetSourceVolumeIds()))
	if err := checkGroupRequest(r, volumes); err != nil {
		return nil, err
	}
	id := groupID(r.GetName())
	members, err := c.labelledMembers(ctx, id)
	if err != nil {
		return nil, err
	}
	for _, s := range members {
		if !slices.Contains(volumes, s.VolumeUUID) {
			return nil, status.Errorf(codes.AlreadyExists, "group snapshot %s exists, and includes volume %s", id, s.Volume)
		}
	}
	// The gateway labels the members one by one. It completes an interrupted request, and refuses
	// to add volumes to an existing group.
	if len(members) < len(volumes) {
		members, err = c.Client().CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{
			Volumes: volumes, Name: id, Labels: api.Labels{snapshotLabel: "", groupLabel: id}, Retain: true,
		})
	}
	if api.ReasonOf(err) == api.ReasonAlreadyExists {
		return nil, c.resolveConflict(ctx, id, volumes)
	}
	if err != nil {
		return nil, err
	}
	group, err := describeGroup(id, members)
	return &csi.CreateVolumeGroupSnapshotResponse{GroupSnapshot: group}, err
}

func checkGroupRequest(r *csi.CreateVolumeGroupSnapshotRequest, sortedVolumes []string) error {
	if err := required("the name", r.GetName()); err != nil {
		return err
	}
	if n := len(sortedVolumes); n == 0 || n > api.MaxGroup {
		return invalid("a group cannot have %d volumes: use 1 to %d", n, api.MaxGroup)
	}
	for i, id := range sortedVolumes {
		if !isID(id) {
			return notFound("volume", id)
		}
		if i > 0 && id == sortedVolumes[i-1] {
			return invalid("volume %s is named twice", id)
		}
	}
	return checkSnapshotParameters(r.GetParameters())
}

// resolveConflict returns the error for a request whose name is taken on some of its volumes. A
// gateway that fails while it takes a group leaves some members behind, without labels. No caller
// has their IDs, so they are deleted to let the next attempt succeed.
func (c *Controller) resolveConflict(ctx context.Context, id string, volumes []string) error {
	var found []api.Snapshot
	for _, volume := range volumes {
		named, err := c.Client().ListSnapshots(ctx, api.SnapshotFilter{Volume: volume, Name: id})
		if err != nil {
			return err
		}
		found = append(found, named...)
	}
	if len(found) == len(volumes) && takenTogether(found) {
		return status.Errorf(codes.Aborted, "an earlier call for group snapshot %s was still in progress: retry", id)
	}
	for _, s := range found {
		if s.Labels[groupLabel] == id {
			return status.Errorf(codes.AlreadyExists, "group snapshot %s exists with other volumes, or has lost a member", id)
		}
		if leftover := s.Group != "" && len(s.Labels) == 0 && !s.Retain; !leftover {
			return status.Errorf(codes.AlreadyExists, "snapshot %s@%s exists outside the group: choose another name", s.Volume, id)
		}
	}
	for _, s := range found {
		if err := c.Client().DeleteSnapshot(ctx, s.VolumeUUID, s.UUID); err != nil {
			return status.Errorf(codes.Unavailable, "cannot delete snapshot %s@%s of an interrupted attempt: %v", s.Volume, id, err)
		}
	}
	return status.Errorf(codes.Aborted, "an interrupted attempt at group snapshot %s was undone: retry", id)
}

// members returns the members of a group that still exist. It refuses a list of snapshot IDs that
// omits one of them, or that names a snapshot outside the group.
func (c *Controller) members(ctx context.Context, id string, snapshotIDs []string) ([]api.Snapshot, error) {
	if err := required("the group snapshot ID", id); err != nil {
		return nil, err
	}
	if len(snapshotIDs) > api.MaxGroup {
		return nil, invalid("a group cannot have %d snapshots: use 1 to %d", len(snapshotIDs), api.MaxGroup)
	}
	members, err := c.labelledMembers(ctx, id)
	if err != nil {
		return nil, err
	}
	for _, s := range members {
		if !slices.Contains(snapshotIDs, s.Cursor()) {
			return nil, invalid("the snapshot IDs omit %s, a member of group snapshot %s", s.Cursor(), id)
		}
	}
	// A listing skips volumes that cannot be read, so it does not prove that a member is gone.
	for _, snapshotID := range snapshotIDs {
		if slices.ContainsFunc(members, func(s api.Snapshot) bool { return s.Cursor() == snapshotID }) {
			continue
		}
		switch s, err := c.snapshot(ctx, snapshotID); {
		case codeOf(err) == codes.NotFound:
		case err != nil:
			return nil, err
		case s.Labels[groupLabel] != id:
			return nil, invalid("snapshot %s is not a member of group snapshot %.100q", snapshotID, id)
		default:
			members = append(members, s)
		}
	}
	return members, nil
}

// GetVolumeGroupSnapshot implements csi.GroupControllerServer. A group that has lost a member is
// not found, but its other members remain usable.
func (c *Controller) GetVolumeGroupSnapshot(ctx context.Context, r *csi.GetVolumeGroupSnapshotRequest) (*csi.GetVolumeGroupSnapshotResponse, error) {
	id := r.GetGroupSnapshotId()
	members, err := c.members(ctx, id, r.GetSnapshotIds())
	switch {
	case err != nil:
		return nil, err
	case len(members) == 0:
		return nil, notFound("group snapshot", id)
	case len(members) < len(r.GetSnapshotIds()):
		return nil, status.Errorf(codes.NotFound, "only %d of the %d members of group snapshot %s exist", len(members), len(r.GetSnapshotIds()), id)
	}
	group, err := describeGroup(id, members)
	return &csi.GetVolumeGroupSnapshotResponse{GroupSnapshot: group}, err
}

// DeleteVolumeGroupSnapshot implements csi.GroupControllerServer.
func (c *Controller) DeleteVolumeGroupSnapshot(ctx context.Context, r *csi.DeleteVolumeGroupSnapshotRequest) (*csi.DeleteVolumeGroupSnapshotResponse, error) {
	members, err := c.members(ctx, r.GetGroupSnapshotId(), r.GetSnapshotIds())
	if err != nil {
		return nil, err
	}
	// The gateway would refuse too, but only after the deletion of the members before it.
	for _, s := range members {
		if len(s.Mappings) > 0 {
			return nil, status.Errorf(codes.FailedPrecondition, "snapshot %s@%s is in use: detach it first", s.Volume, s.Name)
		}
	}
	for _, s := range members {
		if err := c.Client().DeleteSnapshot(ctx, s.VolumeUUID, s.UUID); err != nil {
			return nil, err
		}
	}
	return &csi.DeleteVolumeGroupSnapshotResponse{}, nil
}
