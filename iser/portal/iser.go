package portal

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iwarp"
	"github.com/isergate/isergate/iser/rdma"
)

// ISEROptions are what NewISER needs.
type ISEROptions struct {
	// Regions is all the memory in which buffers of the logical units lie. It must stay until Close returns.
	Regions [][]byte
	// ReadOnlyRegions are like Regions, but data is only sent from them.
	ReadOnlyRegions [][]byte
	// OptionalRegion is like one of Regions, but an adapter registers it only if the limit on locked memory
	// has room. Otherwise its data is copied.
	OptionalRegion []byte
	// Memory is what connections receive commands and unsolicited data into. It bounds how many there can be.
	Memory rdma.Memory
	// NoCRC does not ask initiators for CRCs in MPA frames. They are used nevertheless if an initiator asks.
	NoCRC bool
	// NoSendInvalidate leaves all invalidation of memory keys to the initiators.
	NoSendInvalidate bool

	Registerer prometheus.Registerer // nil: no metrics
	Logger     *slog.Logger          // nil: slog.Default
}

// ISER is what the portals of a node share to serve iSER: the software RNIC, and an iSER target for it and each adapter.
type ISER struct {
	provider *iwarp.Provider
	target   *iser.Target
	adapters *adapters
}

// NewISER registers the memory, and serves nothing yet.
func NewISER(o ISEROptions) (*ISER, error) {
	provider, err := iwarp.New(iwarp.Options{NoCRC: o.NoCRC})
	if err != nil {
		return nil, err
	}
	target, err := iser.NewTarget(iser.Options{
		Provider: provider, Regions: o.Regions, ReadOnlyRegions: o.ReadOnlyRegions, Memory: o.Memory,
		NoSendInvalidate: o.NoSendInvalidate, Logger: o.Logger,
	})
	if err != nil {
		return nil, err
	}
	if len(o.OptionalRegion) > 0 {
		if err := target.AddRegion(o.OptionalRegion); err != nil {
			return nil, errors.Join(err, target.Close(context.Background()))
		}
	}
	if o.Registerer != nil {
		gauge := func(name, help string, value func(iser.Usage) int64) {
			o.Registerer.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
				func() float64 { return float64(value(target.Usage())) }))
		}
		gauge("isergate_iser_memory_bytes", "Receive memory in use by iSER connections.", func(u iser.Usage) int64 { return u.UsedBytes })
		gauge("isergate_iser_memory_limit_bytes", "Limit on receive memory for iSER connections.", func(u iser.Usage) int64 { return u.CapacityBytes })
		o.Registerer.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "isergate_iser_send_invalidate_connections_total", Help: "iSER connections that negotiated Send with Invalidate.",
		}, func() float64 { return float64(target.SendInvalidateConnections()) }))
	}
	return &ISER{provider: provider, target: target, adapters: newAdapters(target, o)}, nil
}

// Close waits, as long as ctx allows, until all iSER connections, which the iscsi.Server closes before, have given back what they used. When it
// has returned nil, none of the memory is touched any more.
func (i *ISER) Close(ctx context.Context) error {
	return errors.Join(i.adapters.close(ctx), i.target.Close(ctx))
}

// respond takes the MPA request of a connection of which a part was read. It owns nc unless it fails.
func (i *ISER) respond(ctx context.Context, nc net.Conn, read []byte) (*watched, error) {
	r, err := i.provider.Respond(ctx, nc, read)
	if err != nil {
		return nil, err
	}
	return &watched{Request: r}, nil
}

var _ iscsi.Datamover = (*iser.Conn)(nil)
