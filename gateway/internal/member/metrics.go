package member

import (
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("isergate_"+name, help, labels, nil)
}

var (
	descInSync  = desc("volume_copies_in_sync", "In-sync replicas of a volume, as reported by its owner.", "volume")
	descWanted  = desc("volume_copies_wanted", "Desired replicas of a volume, as reported by its owner.", "volume")
	descLeader  = desc("cluster_has_leader", "1 while this node knows the cluster's leader.")
	descTerm    = desc("cluster_term", "Current Raft term; increases with each election.")
	descApplied = desc("cluster_applied_index", "Index of the last Raft log entry applied on this node.")
	descHeard   = desc("cluster_last_contact_seconds", "Time since this node's last contact with a quorum; absent if there was none since it started.")
	descMargin  = desc("cluster_lease_least_margin_seconds", "Least time that was left of this node's lease at a renewal, since the node started; negative if the lease has lapsed.")
	descNodes   = desc("cluster_nodes", "Cluster nodes by state, as seen by this node: up, joining, draining, or away.", "state")
	descExpiry  = desc("cluster_certificate_expiry_timestamp_seconds", "When this node's cluster certificate expires, in Unix time.")
	descSlow    = desc("cluster_node_slow", "1 while the cluster avoids this node because its CPU, disk or link is slow.")
	descSync    = desc("cluster_disk_probe_seconds", "Time to write and sync 4 KiB on the journal's disk; lower quartile of 16 probes.")
	descPace    = desc("cluster_pace_seconds", "Sync time of a majority of the voters, by which leases and timeouts grow; 0 while all disks are fast.")
	descLink    = desc("cluster_link_probe_seconds", "Round trip of 12 KiB to a peer; lower quartile of 16 probes.", "peer")
)

type collector struct {
	m      *cluster.Member
	prober *cluster.Prober
}

// Collector returns the metrics of the node's membership.
func (m *Member) Collector() prometheus.Collector { return collector{m.Raft, m.prober} }

// Describe implements prometheus.Collector.
func (collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descInSync, descWanted, descLeader, descTerm, descApplied, descHeard, descMargin, descNodes, descExpiry, descSlow, descSync, descPace, descLink} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	m := c.m
	status, s := m.Status(), m.State()
	hasLeader := 0.0
	if status.Leader != uuid.Nil {
		hasLeader = 1
	}
	gauge(descLeader, hasLeader)
	gauge(descExpiry, float64(status.CertificateExpiry.Unix()))
	gauge(descTerm, float64(s.Term))
	gauge(descApplied, float64(s.Index))
	if from := status.Lease.From; !from.IsZero() {
		gauge(descHeard, max(0, time.Since(from).Seconds()))
	}
	if margin, known := m.LeastMargin(); known {
		gauge(descMargin, margin.Seconds())
	}
	slow, latency := 0.0, c.prober.Latency()
	if m.Slow()[m.ID()] != "" {
		slow = 1
	}
	gauge(descSlow, slow)
	gauge(descPace, time.Duration(m.Pace()).Seconds())
	if latency.Sync.Low > 0 {
		gauge(descSync, latency.Sync.Low.Seconds())
	}
	for peer, q := range latency.Links {
		gauge(descLink, q.Low.Seconds(), peer.String())
	}
	const away = "away"
	nodes := map[string]int{string(meta.Up): 0, string(meta.Joining): 0, string(meta.Draining): 0, away: 0}
	for _, x := range s.Nodes {
		switch l := s.Lease(x.ID); {
		case x.State == meta.Gone:
		case l == nil || l.Expired, x.ID != m.ID() && !status.Lease.Holds(time.Now()): // without quorum, no lease is seen to expire
			nodes[away]++
		default:
			nodes[string(x.State)]++
		}
	}
	for state, count := range nodes {
		gauge(descNodes, float64(count), state)
	}
	for _, v := range s.Volumes {
		if config := s.Configuration(v.ID); config.Owner == m.ID() {
			inSync := 0
			for _, x := range config.InSync {
				if x.Node == m.ID() || status.Lease.Holds(time.Now()) && online(s, x.Node) {
					inSync++
				}
			}
			gauge(descInSync, float64(inSync), v.Name)
			gauge(descWanted, float64(copiesWanted(s, v)), v.Name)
		}
	}
}
