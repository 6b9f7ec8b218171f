package api

import (
	"context"
	"net/http"
	"net/url"
)

// ConnectService is implemented by a Service that can say how hosts attach a target.
type ConnectService interface {
	// Connect returns the instructions for one of ConnectKinds. An empty initiator stands for the
	// target's first ACL entry.
	Connect(ctx context.Context, target, kind, initiator string) (Instructions, error)
}

// ConnectKinds returns the kinds of host that Connect knows. The first is the default.
func ConnectKinds() []string {
	return []string{"linux", "linux-iser", "multipath", "qemu", "libvirt", "esxi", "windows"}
}

// Instructions are commands to paste on a host. They contain no secret.
type Instructions struct {
	Kind string `json:"kind"`
	Text string `json:"text"`
}

// Connect implements ConnectService.
func (c *Client) Connect(ctx context.Context, target, kind, initiator string) (Instructions, error) {
	query := url.Values{"for": {kind}, "initiator": {initiator}}
	return call[Instructions](ctx, c, http.MethodGet, targetPath(target)+"/connect?"+query.Encode(), nil)
}

func connect(s ConnectService, c request, _ none) (Instructions, error) {
	return s.Connect(c.ctx, c.args[0], c.args[1], c.args[2])
}
