package driver

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/isergate/isergate/gateway/api"
)

const (
	ownLabels      = "csi."        // begins the labels that a class cannot set
	requestLabel   = "csi.request" // a digest of the parameters and source that a volume was made with
	claimLabel     = "csi.claim"
	namespaceLabel = "csi.namespace"
	temporaryLabel = "csi.temporary"

	volumeToken = "after:" // begins a token of ListVolumes
)

// Controller serves the controller, group controller and snapshot metadata calls.
type Controller struct {
	csi.UnimplementedControllerServer
	csi.UnimplementedGroupControllerServer
	csi.UnimplementedSnapshotMetadataServer
	Plugin *Plugin
	Prefix string // of volume names
	// PurgeAfter is how long a deleted volume can be undeleted.
	PurgeAfter time.Duration
	// Transport is the one that all nodes are meant to use. It is api.NoTransport if each chooses its
	// own, which CSI gives the controller no way to learn.
	Transport string
	// Client returns the client for a call.
	Client func() *api.Client
}

// ControllerGetCapabilities implements csi.ControllerServer.
func (c *Controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	reply := new(csi.ControllerGetCapabilitiesResponse)
	// LIST_VOLUMES_PUBLISHED_NODES is left out: with it, Kubernetes would undo an operator's detach.
	for _, t := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_READONLY,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES,
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH,
	} {
		reply.Capabilities = append(reply.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}},
		})
	}
	return reply, nil
}

// volume returns a volume that is not deleted.
func (c *Controller) volume(ctx context.Context, id string) (api.Volume, error) {
	if !isID(id) {
		return api.Volume{}, notFound("volume", id)
	}
	v, err := c.Client().Volume(ctx, id)
	if err == nil && v.Trash != nil {
		err = notFound("volume", id)
	}
	return v, err
}

func (c *Controller) describe(v api.Volume, from *csi.VolumeContentSource) *csi.Volume {
	return &csi.Volume{
		VolumeId: v.UUID, CapacityBytes: v.SizeBytes, ContentSource: from,
		AccessibleTopology: []*csi.Topology{c.Plugin.topology()},
	}
}

// CreateVolume implements csi.ControllerServer.
func (c *Controller) CreateVolume(ctx context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if err := cmp.Or(required("the name", r.GetName()), checkCapabilities(r.GetVolumeCapabilities()...)); err != nil {
		return nil, err
	}
	request, err := createRequest(r)
	if err != nil {
		return nil, err
	}
	request.Name = gatewayName(c.Prefix, r.GetName())
	from, capacity, labels := r.GetVolumeContentSource(), r.GetCapacityRange(), *request.Labels

	// An earlier call may have succeeded, and its source may be gone or larger by now.
	v, err := c.Client().Volume(ctx, request.Name)
	switch made := v.Labels[requestLabel]; {
	case err != nil && api.CodeOf(err) != api.CodeNotFound:
		return nil, err
	case made == "":
	case made != labels[requestLabel] || v.SizeBytes < capacity.GetRequiredBytes() || v.SizeBytes > cmp.Or(capacity.GetLimitBytes(), maxBytes):
		return nil, status.Errorf(codes.AlreadyExists, "volume %s exists with another size, source or parameters", v.Name)
	case v.State == "available":
		return &csi.CreateVolumeResponse{Volume: c.describe(v, from)}, nil
	}

	if from != nil {
		v, err = c.clone(ctx, request, from, capacity)
	} else if request.SizeBytes, err = sizeWithin(capacity, minSize(r)); err == nil {
		v, err = c.Client().CreateVolume(ctx, request)
	}
	if err != nil {
		return nil, err
	}
	return &csi.CreateVolumeResponse{Volume: c.describe(v, from)}, nil
}

// minSize returns the least size of an empty volume.
func minSize(r *csi.CreateVolumeRequest) (size int64) {
	if capacity := r.GetCapacityRange(); capacity.GetRequiredBytes() == 0 {
		size = min(defaultBytes, cmp.Or(capacity.GetLimitBytes(), maxBytes)/mib*mib)
	}
	if slices.ContainsFunc(r.GetVolumeCapabilities(), func(c *csi.VolumeCapability) bool { return fileSystem(c) == xfs }) {
		size = max(size, minXFSBytes)
	}
	return size
}

func (c *Controller) clone(ctx context.Context, r api.CreateVolume, from *csi.VolumeContentSource, capacity *csi.CapacityRange) (api.Volume, error) {
	var parent api.Volume
	var snapshot api.Snapshot
	var err error
	if from.GetSnapshot() == nil {
		parent, err = c.volume(ctx, from.GetVolume().GetVolumeId())
	} else if snapshot, err = c.snapshot(ctx, from.GetSnapshot().GetSnapshotId()); err == nil {
		parent, err = c.Client().Volume(ctx, snapshot.VolumeUUID) // which may be deleted
	}
	if err != nil {
		return api.Volume{}, err
	}
	if r.Encrypt && !parent.Encoding.Encrypted {
		return api.Volume{}, invalid("cannot make an encrypted clone of the unencrypted volume %s: copy its data instead", parent.Name)
	}
	size, err := sizeWithin(capacity, cmp.Or(snapshot.SizeBytes, parent.SizeBytes))
	if err != nil {
		return api.Volume{}, err
	}
	request := api.CloneVolume{
		Snapshot: snapshot.UUID, Name: r.Name, SizeBytes: size, Labels: *r.Labels,
		Ack: r.Ack, Flush: r.Flush, OnUnmet: r.OnUnmet, Limits: r.Limits, HistorySeconds: r.HistorySeconds, Cache: r.Cache,
	}
	if r.RecoveryPointSeconds != 0 {
		request.RecoveryPointSeconds = &r.RecoveryPointSeconds
	}
	return c.Client().CloneVolume(ctx, parent.UUID, request)
}

const uidPattern = `[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`

// importerClaim matches the claims of KubeVirt's importer that only ever hold a working copy. The
// volumes of prime-UID and tmp-pvc-UID pass to the user's claim, and NAME-scratch may be a user's own.
var importerClaim = regexp.MustCompile(`^(prime-` + uidPattern + `-scratch|tmp-source-pvc-` + uidPattern + `)$`)

// purgeDelay returns how long a volume is kept after its deletion.
func (c *Controller) purgeDelay(ctx context.Context, id string) (time.Duration, error) {
	if c.PurgeAfter == 0 {
		return 0, nil
	}
	switch v, err := c.volume(ctx, id); {
	case codeOf(err) == codes.NotFound: // or in the trash, where it keeps its delay
	case err != nil:
		return 0, err
	case v.Labels[temporaryLabel] == "true" || importerClaim.MatchString(v.Labels[claimLabel]):
		return 0, nil
	}
	return c.PurgeAfter, nil
}

// DeleteVolume implements csi.ControllerServer. The volume's snapshots outlive it.
func (c *Controller) DeleteVolume(ctx context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	id := r.GetVolumeId()
	if !isID(id) {
		return &csi.DeleteVolumeResponse{}, required("the volume ID", id)
	}
	delay, err := c.purgeDelay(ctx, id)
	if err != nil {
		return nil, err
	}
	if delay == 0 {
		if err := c.Client().DeleteVolume(ctx, id, api.DeleteVolume{Purge: true}); api.ReasonOf(err) != api.ReasonSnapshotRetained {
			return &csi.DeleteVolumeResponse{}, err
		}
	}
	seconds := max(delay.Seconds(), 1)
	return &csi.DeleteVolumeResponse{}, c.Client().DeleteVolume(ctx, id, api.DeleteVolume{PurgeAfterSeconds: &seconds})
}

// ControllerPublishVolume implements csi.ControllerServer.
func (c *Controller) ControllerPublishVolume(ctx context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	id, node, capability := r.GetVolumeId(), r.GetNodeId(), r.GetVolumeCapability()
	if err := cmp.Or(required("the volume ID", id, "the node ID", node), checkCapabilities(capability)); err != nil {
		return nil, err
	}
	if !isID(id) {
		return nil, notFound("volume", id)
	}
	if !initiatorName.MatchString(node) {
		return nil, notFound("node", node)
	}
	request := api.AttachVolume{Exclusive: !isShared(capability), ReadOnly: r.GetReadonly() || isReadOnly(capability), Transport: c.Transport}
	a, err := c.Client().AttachVolume(ctx, id, node, request)
	// Gateways up to 0.6.0 refuse the field. Any other refusal comes again without it.
	refused := api.CodeOf(err) == api.CodeInvalid || api.CodeOf(err) == api.CodeForbidden
	if refused && request.Transport != "" {
		request.Transport = ""
		a, err = c.Client().AttachVolume(ctx, id, node, request)
	}
	if err != nil {
		return nil, err
	}
	sealed, err := c.Plugin.Key.seal(a)
	return &csi.ControllerPublishVolumeResponse{PublishContext: sealed}, err
}

// ControllerUnpublishVolume implements csi.ControllerServer. On success the node cannot write any
// more, whether or not it has unmounted the volume.
func (c *Controller) ControllerUnpublishVolume(ctx context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	var err error
	switch id, node := r.GetVolumeId(), r.GetNodeId(); {
	case !isID(id):
		err = required("the volume ID", id)
	case node == "":
		_, err = c.Client().DetachAll(ctx, id)
	case initiatorName.MatchString(node):
		_, err = c.Client().DetachVolume(ctx, id, node)
	}
	if api.ReasonOf(err) == api.ReasonVolumeNotFound {
		err = nil
	}
	return &csi.ControllerUnpublishVolumeResponse{}, err
}

// ValidateVolumeCapabilities implements csi.ControllerServer.
func (c *Controller) ValidateVolumeCapabilities(ctx context.Context, r *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if r.GetVolumeId() == "" || len(r.GetVolumeCapabilities()) == 0 {
		return nil, invalid("the volume ID or the capabilities are missing")
	}
	if _, err := c.volume(ctx, r.GetVolumeId()); err != nil {
		return nil, err
	}
	if err := checkCapabilities(r.GetVolumeCapabilities()...); err != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	return &csi.ValidateVolumeCapabilitiesResponse{
		Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: r.GetVolumeCapabilities()},
	}, nil
}

// ControllerExpandVolume implements csi.ControllerServer.
func (c *Controller) ControllerExpandVolume(ctx context.Context, r *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	if r.GetVolumeId() == "" || r.GetCapacityRange() == nil {
		return nil, invalid("the volume ID or the capacity range is missing")
	}
	size, err := sizeWithin(r.GetCapacityRange(), 0)
	if err != nil {
		return nil, err
	}
	v, err := c.volume(ctx, r.GetVolumeId())
	if err == nil && v.SizeBytes < size {
		v, err = c.Client().ChangeVolume(ctx, v.UUID, api.ChangeVolume{SizeBytes: &size})
	}
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: v.SizeBytes, NodeExpansionRequired: true}, err
}

// ControllerModifyVolume implements csi.ControllerServer. Settings and labels that the
// VolumeAttributesClass does not name stay as they are.
func (c *Controller) ControllerModifyVolume(ctx context.Context, r *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	p, err := parseParameters(nil, r.GetMutableParameters())
	if err := cmp.Or(required("the volume ID", r.GetVolumeId()), err); err != nil {
		return nil, err
	}
	v, err := c.volume(ctx, r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if orZero(p.Cache) == v.Cache.Mode {
		p.Cache = nil // a token that may not pin cannot send the field
	}
	if p.ChangeVolume != (api.ChangeVolume{}) {
		_, err = c.Client().ChangeVolume(ctx, v.UUID, p.ChangeVolume)
	}
	if err == nil && len(p.labels) > 0 {
		if _, err = c.Client().ChangeLabels(ctx, v.UUID, api.ChangeLabels{Set: p.labels}); api.CodeOf(err) == api.CodeInvalid {
			// After InvalidArgument, Kubernetes would assume that nothing has changed.
			err = status.Error(codes.FailedPrecondition, err.Error())
		}
	}
	return &csi.ControllerModifyVolumeResponse{}, err
}

// volumes returns a page of the driver's volumes, and the token of the next page.
func (c *Controller) volumes(ctx context.Context, token string, limit int32) (volumes []api.Volume, next string, err error) {
	after, valid := strings.CutPrefix(token, volumeToken)
	if !valid && after != "" {
		return nil, "", badToken(after)
	}
	page := api.Page{After: after, Limit: int(limit)}
	volumes, err = c.Client().ListVolumes(ctx, api.VolumeFilter{Page: page, Labels: api.Selector{requestLabel}})
	if n := len(volumes); n > 0 && n == page.Limit {
		next = volumeToken + volumes[n-1].Name
	}
	return slices.DeleteFunc(volumes, func(v api.Volume) bool { return !strings.HasPrefix(v.Name, c.Prefix) }), next, err
}

// ListVolumes implements csi.ControllerServer.
func (c *Controller) ListVolumes(ctx context.Context, r *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	volumes, next, err := c.volumes(ctx, r.GetStartingToken(), r.GetMaxEntries())
	reply := &csi.ListVolumesResponse{NextToken: next}
	for _, v := range volumes {
		reply.Entries = append(reply.Entries, &csi.ListVolumesResponse_Entry{Volume: c.describe(v, nil)})
	}
	return reply, err
}

func badToken(token string) error {
	return status.Errorf(codes.Aborted, "invalid starting token %.100q", token)
}

// GetCapacity implements csi.ControllerServer. It reports what is left of the token's quota.
func (c *Controller) GetCapacity(ctx context.Context, _ *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	capacity, err := c.Client().Capacity(ctx)
	if err != nil {
		return nil, err
	}
	available := int64(maxBytes)
	if capacity.AvailableBytes != nil {
		available = *capacity.AvailableBytes
	}
	return &csi.GetCapacityResponse{
		AvailableCapacity: available,
		MaximumVolumeSize: wrapperspb.Int64(min(available, capacity.MaxVolumeBytes)),
	}, nil
}
