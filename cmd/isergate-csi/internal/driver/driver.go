// Package driver implements the services of the Container Storage Interface.
//
// The controller is stateless and is the only part with an API token. A volume's ID is its UUID, a
// snapshot's is VOLUME-UUID@SNAPSHOT-UUID, and a node's is its initiator name. A node gets what it
// needs from the publish context, so it cannot attach itself again after a forced detach.
package driver

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

// Plugin is what the controller and the nodes have in common. It serves the identity calls.
type Plugin struct {
	csi.UnimplementedIdentityServer
	Name    string
	Version string
	Key     Key
	Log     *slog.Logger

	busy sync.Map // the volumes and snapshots that have a call in progress
}

// NewServer returns a server with the identity service.
func (p *Plugin) NewServer() *grpc.Server {
	s := grpc.NewServer(grpc.UnaryInterceptor(p.intercept), grpc.StreamInterceptor(p.interceptStream))
	csi.RegisterIdentityServer(s, p)
	return s
}

// GetPluginInfo implements csi.IdentityServer.
func (p *Plugin) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: p.Name, VendorVersion: p.Version}, nil
}

// GetPluginCapabilities implements csi.IdentityServer.
func (p *Plugin) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := func(t csi.PluginCapability_Service_Type) *csi.PluginCapability {
		return &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: t}}}
	}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		service(csi.PluginCapability_Service_CONTROLLER_SERVICE),
		service(csi.PluginCapability_Service_GROUP_CONTROLLER_SERVICE),
		service(csi.PluginCapability_Service_SNAPSHOT_METADATA_SERVICE),
		service(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS),
		{Type: &csi.PluginCapability_VolumeExpansion_{
			VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE},
		}},
	}}, nil
}

// Probe implements csi.IdentityServer. It does not ask the gateway: a restart would not end an outage.
func (p *Plugin) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// topology is the one segment of all nodes that run the plugin. Kubernetes tracks capacity by segment.
func (p *Plugin) topology() *csi.Topology {
	return &csi.Topology{Segments: map[string]string{p.Name + "/node": "true"}}
}

// exclusively runs f unless the subject has another call in progress.
func (p *Plugin) exclusively(subject string, f func() error) error {
	if _, taken := p.busy.LoadOrStore(subject, nil); taken {
		return status.Errorf(codes.Aborted, "another call for %s is in progress", subject)
	}
	defer p.busy.Delete(subject)
	return f()
}

// subjectOf returns what a request changes, or "" if it may overlap with others.
func subjectOf(request any) string {
	switch r := request.(type) {
	case *csi.NodeGetVolumeStatsRequest, *csi.ValidateVolumeCapabilitiesRequest,
		*csi.NodeGetVolumeHealthRequest, *csi.ControllerGetVolumeHealthRequest:
		return ""
	case *csi.DeleteSnapshotRequest:
		return r.GetSnapshotId()
	case *csi.CreateVolumeGroupSnapshotRequest:
		return groupID(r.GetName())
	case *csi.DeleteVolumeGroupSnapshotRequest:
		return r.GetGroupSnapshotId()
	case interface{ GetVolumeId() string }:
		return r.GetVolumeId()
	case interface{ GetName() string }:
		return r.GetName()
	}
	return ""
}

// intercept keeps calls for one subject apart, logs them, and gives errors their codes.
func (p *Plugin) intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (reply any, err error) {
	call := func() (err error) {
		reply, err = handler(api.Idempotent(ctx), request)
		return err
	}
	subject := subjectOf(request)
	if subject == "" {
		err = call()
	} else {
		err = p.exclusively(subject, call)
	}
	if err != nil {
		return nil, p.fail(info.FullMethod, subject, err)
	}
	if subject != "" {
		p.Log.Info("call succeeded", "method", path.Base(info.FullMethod), "subject", subject)
	}
	return reply, nil
}

// interceptStream is intercept for streams, which change nothing.
func (p *Plugin) interceptStream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := handler(server, stream); err != nil {
		return p.fail(info.FullMethod, "", err)
	}
	return nil
}

// fail logs a call's error, and returns it with its code.
func (p *Plugin) fail(method, subject string, err error) error {
	p.Log.Warn("call failed", "method", path.Base(method), "subject", subject, "err", err)
	return status.Error(codeOf(err), status.Convert(err).Message())
}

// codeOf classifies an error. Whatever may have had an effect is Unavailable: after any code that
// it takes as final, Kubernetes would neither repeat the call nor undo it.
func codeOf(err error) codes.Code {
	if s, ok := status.FromError(err); ok {
		return s.Code()
	}
	if errors.Is(err, api.ErrOutcomeUnknown) {
		return codes.Unavailable
	}
	switch api.ReasonOf(err) {
	case api.ReasonAlreadyExists, api.ReasonAlreadyMapped:
		return codes.AlreadyExists
	case api.ReasonInProgress:
		return codes.Aborted
	case api.ReasonQuotaExceeded, api.ReasonLimitReached, api.ReasonBucketFull, api.ReasonNoDiskSpace:
		return codes.ResourceExhausted
	case api.ReasonVolumeDeleted:
		return codes.NotFound
	}
	switch api.CodeOf(err) {
	case api.CodeInvalid:
		return codes.InvalidArgument
	case api.CodeNotFound:
		return codes.NotFound
	case api.CodeConflict:
		return codes.FailedPrecondition
	case api.CodeDenied:
		return codes.Unauthenticated
	case api.CodeForbidden:
		return codes.PermissionDenied
	}
	return codes.Unavailable
}

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

// required takes pairs of a field's name and value, and refuses an empty value.
func required(pairs ...string) error {
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] == "" {
			return invalid("%s is missing", pairs[i])
		}
	}
	return nil
}
