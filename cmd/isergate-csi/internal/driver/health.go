package driver

import (
	"cmp"
	"context"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/isergate/isergate/cmd/isergate-csi/internal/host"
	"github.com/isergate/isergate/gateway/api"
)

const (
	degraded     = csi.VolumeHealthErrorType_DEGRADED
	inaccessible = csi.VolumeHealthErrorType_INACCESSIBLE
	dataLoss     = csi.VolumeHealthErrorType_DATA_LOSS
)

func report(h *csi.VolumeHealth, kind csi.VolumeHealthErrorType, reason, message string) {
	h.HealthStatuses = append(h.HealthStatuses, &csi.VolumeHealth_VolumeHealthEntry{Status: kind, Reason: reason, Message: message})
}

// healthOf returns the problems that the gateway knows. A claim's owner can read the messages, so
// they leave out the gateway's own, which may name buckets and hosts.
func healthOf(v api.Volume) *csi.VolumeHealth {
	h := &csi.VolumeHealth{VolumeId: v.UUID}
	served := v.State == "available" || v.State == "degraded"
	for _, c := range []struct {
		found           bool
		kind            csi.VolumeHealthErrorType
		reason, message string
	}{
		{!served, inaccessible, "NotServed", "the volume's state is " + v.State},
		{served && !v.ContractMet, degraded, "PolicyNotMet", "the persistence policy is not met"},
		{cmp.Or(v.BucketDownSince, v.BucketFullSince, v.DestageFailing) != nil || v.DestageStalled, degraded, "BucketUnavailable", "requests to the bucket fail"},
		{v.RecoveryPoint.MissedSince != nil, degraded, "RecoveryPointMissed", "uploads are behind the recovery point"},
		{v.Cache.PinError != "", degraded, "NotPinned", "the read cache cannot keep the volume pinned"},
		{v.BucketDamage != "", dataLoss, "BucketDamaged", "objects in the bucket are missing or corrupt"},
		{v.LostWrites != nil, dataLoss, "WritesLost", "acknowledged writes were lost"},
	} {
		if c.found {
			report(h, c.kind, c.reason, fmt.Sprintf(`%s: see "isergate volume show %s"`, c.message, v.Name))
		}
	}
	return h
}

// ControllerGetVolumeHealth implements csi.ControllerServer.
func (c *Controller) ControllerGetVolumeHealth(ctx context.Context, r *csi.ControllerGetVolumeHealthRequest) (*csi.ControllerGetVolumeHealthResponse, error) {
	if err := required("the volume ID", r.GetVolumeId()); err != nil {
		return nil, err
	}
	v, err := c.volume(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	return &csi.ControllerGetVolumeHealthResponse{VolumeHealth: healthOf(v)}, nil
}

// ControllerListVolumeHealth implements csi.ControllerServer. It leaves out healthy volumes.
func (c *Controller) ControllerListVolumeHealth(ctx context.Context, r *csi.ControllerListVolumeHealthRequest) (*csi.ControllerListVolumeHealthResponse, error) {
	volumes, next, err := c.volumes(ctx, r.GetStartingToken(), r.GetMaxEntries())
	reply := &csi.ControllerListVolumeHealthResponse{NextToken: next}
	for _, v := range volumes {
		if h := healthOf(v); len(h.HealthStatuses) > 0 {
			reply.Entries = append(reply.Entries, h)
		}
	}
	return reply, err
}

// NodeGetVolumeHealth implements csi.NodeServer. It reads no data, which would hang without a path.
func (n *Node) NodeGetVolumeHealth(_ context.Context, r *csi.NodeGetVolumeHealthRequest) (*csi.NodeGetVolumeHealthResponse, error) {
	if err := required("the volume ID", r.GetVolumeId()); err != nil {
		return nil, err
	}
	a, err := n.load(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	h := &csi.VolumeHealth{VolumeId: a.VolumeUUID}
	d, connected := host.Find(a.NAA)
	switch up, wanted := n.Host.CountPaths(a); {
	case !connected || up == 0:
		report(h, inaccessible, "NoPath", "the node has no path to the volume: check the network and the gateway")
	case host.Revoked(a):
		report(h, inaccessible, "Detached", "the volume was detached from the node by force: delete the pod")
	case r.GetVolumePublishPath() != "" && !leadsTo(r.GetVolumePublishPath(), d):
		report(h, inaccessible, "NotMounted", "the volume is not mounted, or its file system has shut down: delete the pod")
	case up < wanted:
		report(h, degraded, "PathsDown", fmt.Sprintf("%d of %d paths are up: check the network and the gateway's nodes", up, wanted))
	}
	transport, wrong := n.Host.WrongPaths(a)
	if wrong > 0 {
		report(h, degraded, "WrongTransport", fmt.Sprintf("the transport of %d of the paths is not %s: see the log of the node's driver", wrong, transport))
	}
	if connected && d.HasExt4Errors() {
		report(h, degraded, "FileSystemErrors", "ext4 has recorded errors: stop the volume's pods, so that the next mount checks it")
	}
	return &csi.NodeGetVolumeHealthResponse{VolumeHealth: h}, nil
}
