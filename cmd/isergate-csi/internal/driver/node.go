package driver

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/cmd/isergate-csi/internal/host"
	"github.com/isergate/isergate/gateway/api"
)

const (
	maxNodeVolumes = 1000
	repairInterval = 30 * time.Second
)

// Node serves the node calls.
type Node struct {
	csi.UnimplementedNodeServer
	Plugin    *Plugin
	Initiator string
	Host      *host.Host
	Mounter   *Mounter
	// StateDir has the attachment of each volume, from before it is connected until after it is disconnected.
	StateDir string

	trimming atomic.Pointer[runningTrim] // the latest
}

func (n *Node) save(a api.Attachment) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(n.StateDir, a.VolumeUUID+".new"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), filepath.Join(n.StateDir, a.VolumeUUID))
}

// load fails with NotFound if the volume is not staged.
func (n *Node) load(id string) (a api.Attachment, err error) {
	if !isID(id) {
		return a, notFound("volume", id)
	}
	text, err := os.ReadFile(filepath.Join(n.StateDir, id))
	if errors.Is(err, fs.ErrNotExist) {
		return a, notFound("staged volume", id)
	} else if err != nil {
		return a, err
	}
	return a, json.Unmarshal(text, &a)
}

// staged returns the IDs of the staged volumes.
func (n *Node) staged() (ids []string) {
	entries, err := os.ReadDir(n.StateDir)
	if err != nil {
		n.Plugin.Log.Warn("cannot list staged volumes", "err", err)
	}
	for _, e := range entries {
		if isID(e.Name()) {
			ids = append(ids, e.Name())
		}
	}
	return ids
}

// device returns a staged volume's device. If path is set, the device must be mounted there.
func (n *Node) device(id, path string) (api.Attachment, host.Device, error) {
	a, err := n.load(id)
	if err != nil {
		return a, host.Device{}, err
	}
	d, connected := host.Find(a.NAA)
	if !connected {
		return a, d, notFound("device for volume", id)
	}
	if path != "" && !leadsTo(path, d) {
		return a, d, status.Errorf(codes.NotFound, "volume %s is not mounted at %s", id, path)
	}
	return a, d, nil
}

// NodeGetInfo implements csi.NodeServer.
func (n *Node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.Initiator, MaxVolumesPerNode: maxNodeVolumes, AccessibleTopology: n.Plugin.topology()}, nil
}

// NodeGetCapabilities implements csi.NodeServer.
func (n *Node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	reply := new(csi.NodeGetCapabilitiesResponse)
	for _, t := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
	} {
		reply.Capabilities = append(reply.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: t}},
		})
	}
	return reply, nil
}

// NodeStageVolume implements csi.NodeServer.
func (n *Node) NodeStageVolume(ctx context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	id, staging, capability := r.GetVolumeId(), r.GetStagingTargetPath(), r.GetVolumeCapability()
	if err := cmp.Or(required("the volume ID", id, "the staging path", staging), checkCapabilities(capability)); err != nil {
		return nil, err
	}
	a, err := n.Plugin.Key.open(r.GetPublishContext())
	if err != nil {
		return nil, err
	}
	if a.VolumeUUID != id || !strings.EqualFold(a.Host, n.Initiator) {
		return nil, invalid("the publish context is for volume %s on %s", a.VolumeUUID, a.Host)
	}
	// After a forced detach, another node may have written. What is left of the former attachment,
	// such as cached and queued writes, must not get a path again.
	if old, err := n.load(id); err == nil && (old.Target != a.Target || old.LUN != a.LUN) {
		if err := n.unstage(ctx, old, staging, true); err != nil {
			return nil, err
		}
	}
	if err := n.save(a); err != nil {
		return nil, err
	}
	d, err := n.Host.Connect(ctx, a)
	if err == nil && capability.GetMount() != nil {
		err = n.Mounter.mountFileSystem(d, staging, capability, a.ReadOnly)
	}
	return &csi.NodeStageVolumeResponse{}, err
}

// NodeUnstageVolume implements csi.NodeServer.
func (n *Node) NodeUnstageVolume(ctx context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if err := required("the volume ID", r.GetVolumeId(), "the staging path", r.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	a, err := n.load(r.GetVolumeId())
	if err == nil {
		err = n.unstage(ctx, a, r.GetStagingTargetPath(), host.Revoked(a))
	} else if status.Code(err) == codes.NotFound {
		err = n.Mounter.unmount(r.GetStagingTargetPath())
	}
	return &csi.NodeUnstageVolumeResponse{}, err
}

func (n *Node) unstage(ctx context.Context, a api.Attachment, staging string, revoked bool) error {
	if revoked {
		if err := n.Host.Abandon(ctx, a); err != nil {
			return err
		}
	}
	if err := n.stopTrim(ctx, a.VolumeUUID); err != nil {
		return err
	}
	if err := n.Mounter.unmount(staging); err != nil {
		return err
	}
	if err := n.Host.Disconnect(ctx, a); err != nil {
		return err
	}
	return os.Remove(filepath.Join(n.StateDir, a.VolumeUUID))
}

// NodePublishVolume implements csi.NodeServer.
func (n *Node) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	id, staging, target, capability := r.GetVolumeId(), r.GetStagingTargetPath(), r.GetTargetPath(), r.GetVolumeCapability()
	if err := cmp.Or(required("the volume ID", id, "the target path", target, "the staging path", staging), checkCapabilities(capability)); err != nil {
		return nil, err
	}
	if capability.GetBlock() != nil {
		staging = ""
	}
	a, d, err := n.device(id, staging)
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, status.Convert(err).Message())
	}
	return &csi.NodePublishVolumeResponse{}, n.Mounter.bind(d, staging, target, r.GetReadonly() || a.ReadOnly)
}

// NodeUnpublishVolume implements csi.NodeServer.
func (n *Node) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if err := required("the volume ID", r.GetVolumeId(), "the target path", r.GetTargetPath()); err != nil {
		return nil, err
	}
	return &csi.NodeUnpublishVolumeResponse{}, n.Mounter.remove(r.GetTargetPath())
}

// NodeExpandVolume implements csi.NodeServer.
func (n *Node) NodeExpandVolume(ctx context.Context, r *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	if err := required("the volume ID", r.GetVolumeId(), "the volume path", r.GetVolumePath()); err != nil {
		return nil, err
	}
	a, d, err := n.device(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	if err := n.Host.Grow(ctx, a, d, r.GetCapacityRange().GetRequiredBytes()); err != nil {
		return nil, err
	}
	if isDirectory(r.GetVolumePath()) && !a.ReadOnly {
		// The pod's mount may be read-only.
		err = n.Mounter.grow(d, cmp.Or(r.GetStagingTargetPath(), r.GetVolumePath()))
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: d.SizeBytes()}, err
}

// NodeGetVolumeStats implements csi.NodeServer.
func (n *Node) NodeGetVolumeStats(_ context.Context, r *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if err := required("the volume ID", r.GetVolumeId(), "the volume path", r.GetVolumePath()); err != nil {
		return nil, err
	}
	_, d, err := n.device(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	if !isDirectory(r.GetVolumePath()) {
		return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: d.SizeBytes()}}}, nil
	}
	var s unix.Statfs_t
	if err := unix.Statfs(r.GetVolumePath(), &s); err != nil {
		return nil, err
	}
	bytes := func(blocks uint64) int64 { return int64(blocks) * int64(s.Bsize) }
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: bytes(s.Blocks), Available: bytes(s.Bavail), Used: bytes(s.Blocks - s.Bfree)},
		{Unit: csi.VolumeUsage_INODES, Total: int64(s.Files), Available: int64(s.Ffree), Used: int64(s.Files - s.Ffree)},
	}}, nil
}

// RepairPaths adds the paths to gateway nodes that were down when a volume was staged, and replaces
// sessions after a fallback, until ctx ends. iscsid and multipathd restore the paths that fail later.
func (n *Node) RepairPaths(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(repairInterval):
		}
		for _, id := range n.staged() {
			n.addPaths(ctx, id)
		}
		for _, a := range n.latestPerTarget() {
			err := n.Host.Restore(ctx, a)
			if err != nil {
				n.Plugin.Log.Warn("cannot restore sessions; will retry", "target", a.Target, "err", err)
			}
		}
	}
}

func (n *Node) addPaths(ctx context.Context, id string) {
	if a, err := n.load(id); err != nil || !n.Host.Incomplete(a) || n.Host.Probe(ctx, a) != nil {
		return
	}
	err := n.Plugin.exclusively(id, func() error {
		a, err := n.load(id) // it may have been unstaged meanwhile
		if err == nil && n.Host.Incomplete(a) {
			_, err = n.Host.Connect(ctx, a)
		}
		return err
	})
	if err != nil && status.Code(err) != codes.Aborted {
		n.Plugin.Log.Warn("cannot repair paths", "volume", id, "err", err)
	}
}

// latestPerTarget returns the attachment that was staged last on each target. Its portals and CHAP
// secret are the most likely to be current.
func (n *Node) latestPerTarget() map[string]api.Attachment {
	latest, saved := map[string]api.Attachment{}, map[string]time.Time{}
	for _, id := range n.staged() {
		a, loadErr := n.load(id)
		info, statErr := os.Stat(filepath.Join(n.StateDir, id))
		if loadErr == nil && statErr == nil && info.ModTime().After(saved[a.Target]) {
			latest[a.Target], saved[a.Target] = a, info.ModTime()
		}
	}
	return latest
}
