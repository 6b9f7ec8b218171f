package frontend

import (
	"fmt"
	"net"
	"runtime"
	"slices"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/portal"
	"github.com/isergate/isergate/iser/verbs"
)

// RDMALinks describes the adapters of all portals.
func (f *Frontend) RDMALinks() (links []api.RDMALink) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, l := range f.listeners {
		for _, b := range l.Bindings() {
			link := api.RDMALink{Address: b.Address.String(), Device: b.Link.Device, Port: b.Link.Port, Link: b.Link.Type, Rate: b.Link.Rate, Active: b.Link.Active}
			if b.Err != nil {
				link.Error = b.Err.Error()
			}
			if b.Link.Type == verbs.RoCE {
				link.MTU = fabric.System.MTU(fabric.InterfaceWith(b.Address.Addr()))
				link.RoCEVersions = fabric.System.RoCEVersions(fabric.Port{Device: b.Link.Device, Number: b.Link.Port})
			}
			links = append(links, link)
		}
	}
	return links
}

// BindingChanged records the loss or return of an adapter.
func (f *Frontend) BindingChanged(b portal.Binding) {
	switch {
	case f.events == nil || f.Stopping() || notSetUp(b):
	case b.Err != nil:
		f.events.Emit("warning", "rdma_unavailable", uuid.Nil, fmt.Sprintf("portal %s: %v", b.Address, b.Err))
	default:
		f.events.Emit("info", "rdma_available", uuid.Nil, fmt.Sprintf("portal %s is served on %s", b.Address, b.Link.Device))
	}
}

func onIWARPAdapter(ip net.IP) bool {
	links, _ := portal.LinksAt(&net.TCPAddr{IP: ip}) // Serve reports the error
	return slices.ContainsFunc(links, func(l verbs.Link) bool { return l.Type == verbs.IWARP })
}

// providerOf names the RDMA provider of a session; it is empty for TCP.
func providerOf(s iscsi.SessionInfo) string {
	switch {
	case s.Device != "":
		return config.ProviderVerbs
	case s.Transport == config.TransportISER:
		return config.ProviderIWARP
	}
	return ""
}

var (
	linkUpDesc   = prometheus.NewDesc("isergate_rdma_link_up", "1 if an RDMA adapter serves this portal address and its link is up.", []string{"address", "device", "link"}, nil)
	sessionsDesc = prometheus.NewDesc("isergate_rdma_sessions", "iSER sessions by provider and adapter.", []string{"provider", "device", "link"}, nil)
	objectsDesc  = prometheus.NewDesc("isergate_rdma_objects", "Queue pairs (qp), completion queues (cq) and memory regions (mr) held on RDMA adapters.", []string{"type"}, nil)
	callsDesc    = prometheus.NewDesc("isergate_cgo_calls_total", "Calls into C, which RDMA adapters need.", nil, nil)
)

type rdmaCollector struct{ f *Frontend }

func (rdmaCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{linkUpDesc, sessionsDesc, objectsDesc, callsDesc} {
		ch <- d
	}
}

func (c rdmaCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	sessions := map[[3]string]int64{{config.ProviderIWARP}: 0}
	for _, l := range c.f.RDMALinks() {
		var up int64
		if l.Active && l.Error == "" {
			up = 1
			sessions[[3]string{config.ProviderVerbs, l.Device, l.Link}] = 0
		}
		gauge(linkUpDesc, up, l.Address, l.Device, l.Link)
	}
	for _, s := range c.f.Server.Sessions() {
		if provider := providerOf(s); provider != "" {
			sessions[[3]string{provider, s.Device, s.Link}]++
		}
	}
	for labels, n := range sessions {
		gauge(sessionsDesc, n, labels[:]...)
	}
	u := verbs.InUse()
	gauge(objectsDesc, u.QueuePairs, "qp")
	gauge(objectsDesc, u.CompletionQueues, "cq")
	gauge(objectsDesc, u.Regions, "mr")
	ch <- prometheus.MustNewConstMetric(callsDesc, prometheus.CounterValue, float64(runtime.NumCgoCall()))
}
