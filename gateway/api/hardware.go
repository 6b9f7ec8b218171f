package api

import (
	"context"
	"net/http"
	"net/url"
)

// HardwareService is the optional part of a Service that describes the machines of its nodes. Each
// call measures anew. With omit set to OmitAdapters, it queries no driver and so costs little CPU time.
type HardwareService interface {
	// Hardware describes all nodes. It leaves out those of a release without this service.
	Hardware(ctx context.Context, omit string) (Gathered[Hardware], error)
	// NodeHardware describes this node.
	NodeHardware(ctx context.Context, omit string) (Hardware, error)
}

// OmitAdapters leaves Hardware.Adapters empty.
const OmitAdapters = "adapters"

// Hardware describes the machine of a node.
type Hardware struct {
	Node   string `json:"node"`   // ID
	Kernel string `json:"kernel"` // release
	// CPUSeconds is the user and system time that the gateway's process has used since it started.
	CPUSeconds float64       `json:"cpu_seconds"`
	Adapters   []RDMAAdapter `json:"adapters,omitempty"`
}

// RDMAAdapter is one port of an RDMA adapter. A field is absent if the driver does not supply it.
type RDMAAdapter struct {
	Device   string `json:"device"` // such as mlx5_0
	Port     int    `json:"port"`
	Link     string `json:"link"` // RoCE, InfiniBand or iWARP
	Active   bool   `json:"active"`
	Rate     string `json:"rate,omitempty"`
	Model    string `json:"model,omitempty"`
	Firmware string `json:"firmware,omitempty"`
	Driver   string `json:"driver,omitempty"`   // with its version, if it states one
	Software bool   `json:"software,omitempty"` // the kernel emulates the adapter
	// MTUs has the MTU of each network interface of the port, by name. It is 0 if unknown.
	MTUs map[string]int `json:"mtus,omitempty"`
	// Counters has the port's counters by their path in sysfs, such as hw_counters/out_of_buffer.
	Counters map[string]uint64 `json:"counters,omitempty"`
}

// Hardware implements HardwareService.
func (c *Client) Hardware(ctx context.Context, omit string) (Gathered[Hardware], error) {
	return call[Gathered[Hardware]](ctx, c, http.MethodGet, "/v1/hardware?omit="+url.QueryEscape(omit), nil)
}

// NodeHardware implements HardwareService.
func (c *Client) NodeHardware(ctx context.Context, omit string) (Hardware, error) {
	return call[Hardware](ctx, c, http.MethodGet, "/v1/node/hardware?omit="+url.QueryEscape(omit), nil)
}
