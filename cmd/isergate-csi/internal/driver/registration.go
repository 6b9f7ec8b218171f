package driver

import (
	"context"

	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// registrar announces the node plugin to kubelet.
type registrar struct {
	registration.UnimplementedRegistrationServer
	plugin  *Plugin
	socket  string
	refused func(reason string)
}

// NewRegistrar returns a server for a socket in kubelet's plugins_registry. It names the plugin's socket.
func (p *Plugin) NewRegistrar(socket string, refused func(reason string)) *grpc.Server {
	s := grpc.NewServer()
	registration.RegisterRegistrationServer(s, &registrar{plugin: p, socket: socket, refused: refused})
	return s
}

func (r *registrar) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{
		Type: registration.CSIPlugin, Name: r.plugin.Name, Endpoint: r.socket, SupportedVersions: []string{"1.0.0"},
	}, nil
}

func (r *registrar) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	if s.GetPluginRegistered() {
		r.plugin.Log.Info("registered with kubelet")
	} else {
		r.refused(s.GetError())
	}
	return &registration.RegistrationStatusResponse{}, nil
}
