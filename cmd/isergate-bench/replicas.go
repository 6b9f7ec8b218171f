package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// What is compared with replication.
const (
	classReplicated = "replicated"
	oneNode         = "local on one node"
	threeNodes      = "quorum on three nodes"
	bareReplicas    = "two bare replicas"
)

// replicaJournal is the most that the journal of each of the four nodes takes, in bytes.
const replicaJournal = 1 << 30

// replicas measures what it costs to have a write on three nodes: the same writes to a volume with ack=local on one node, to one with ack=quorum in a cluster of three, and to two processes that
// append what comes over a TLS connection to a file, call fdatasync and answer, as replicas have to.
type replicas struct {
	h          *harness
	one, three *target
	gateways   []*gateway // that own the volumes
	bare       []*bareStream
}

func replicaLoads() []load {
	return []load{{"4 KiB random write", bench.RandWrite, 4 << 10, 1}, {"4 KiB random write", bench.RandWrite, 4 << 10, 32}, {"256 KiB sequential write", bench.Write, 256 << 10, 8}}
}

func (h *harness) newReplicas(ctx context.Context) (_ *replicas, err error) {
	r := &replicas{h: h}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.close())
		}
	}()
	journal := min(h.o.Journal, replicaJournal)
	h.say("preparing: four journals of %d MiB are written once", journal>>20)
	one, err := h.newGateway(ctx, "isergate-one", "", journal, "", nil)
	if err != nil {
		return nil, err
	}
	if r.one, err = one.create(ctx, "one", h.o.Size, "local", 0); err != nil {
		return nil, err
	}
	nodes, err := h.newCluster(ctx, journal)
	if err != nil {
		return nil, err
	}
	if r.three, err = nodes[0].create(ctx, "three", h.o.Size, "quorum", 0); err != nil {
		return nil, err
	}
	r.three.countNodes(nodes...)
	r.one.name, r.three.name, r.gateways = oneNode, threeNodes, []*gateway{one, nodes[0]}
	if err := nodes[0].replicated(ctx, "three", len(nodes)); err != nil {
		return nil, err
	}
	for _, t := range []*target{r.one, r.three} {
		t.most = journal / 8 // within the dirty budget: back-pressure is not what is measured
		if err := h.fill(ctx, t, h.o.Size); err != nil {
			return nil, err
		}
	}
	for _, g := range append(nodes, one) {
		if err := g.prepared(ctx); err != nil {
			return nil, err
		}
	}
	for i := range len(nodes) - 1 {
		file := filepath.Join(h.dir, fmt.Sprintf("replicas-raw%d", i+1))
		if err := zeroFile(file, h.o.Size); err != nil {
			return nil, err
		}
		b, err := h.newBareStream(file)
		if err != nil {
			return nil, err
		}
		r.bare = append(r.bare, b)
	}
	return r, syncFS(h.dir)
}

// newCluster starts three nodes with a directory as their bucket.
func (h *harness) newCluster(ctx context.Context, journal int64) ([]*gateway, error) {
	return h.newClusterAt(ctx, "file://"+filepath.Join(h.dir, "replicas-bucket"), journal, "", nil)
}

// newClusterAt starts three nodes. The arguments are those of newGateway.
func (h *harness) newClusterAt(ctx context.Context, bucket string, journal int64, more string, env []string) (nodes []*gateway, err error) {
	for i := range 3 {
		port, err := h.holdPort()
		if err != nil {
			return nil, err
		}
		settings := fmt.Sprintf("cluster:\n  listen: 127.0.0.1:%d\n", port)
		if h.o.Lease > 0 {
			settings += fmt.Sprintf("  lease: %v\n", h.o.Lease)
		}
		g, err := h.newGateway(ctx, fmt.Sprintf("isergate-node%d", i+1), bucket, journal, settings+more, env)
		if err != nil {
			return nil, err
		}
		if nodes = append(nodes, g); i == 0 {
			err = g.client.InitCluster(ctx)
		} else {
			var t api.Token
			if t, err = nodes[0].client.NewToken(ctx, api.NewToken{}); err == nil {
				err = g.client.JoinCluster(ctx, api.JoinCluster{Token: t.Token})
			}
		}
		if err == nil {
			err = g.member(ctx) // it starts anew
		}
		if err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// member waits until the gateway serves as the member of a cluster.
func (g *gateway) member(ctx context.Context) error {
	return poll(ctx, startPatience, func() (bool, error) {
		if err := g.process.ended(); err != nil {
			return false, err
		}
		c, err := g.client.Cluster(ctx)
		if err != nil || !c.Member {
			return false, nil
		}
		s, err := g.client.Status(ctx)
		return err == nil && s.State == api.Serving, nil
	})
}

// replicated waits until all nodes have everything that was written to a volume.
func (g *gateway) replicated(ctx context.Context, volume string, nodes int) error {
	return poll(ctx, waitPatience, func() (bool, error) {
		v, err := g.client.Volume(ctx, volume)
		if err != nil {
			return false, err
		}
		synced := 0
		for _, r := range v.Replicas {
			if r.InSync {
				synced++
			}
		}
		return synced == nodes, nil
	})
}

func (r *replicas) close() (err error) {
	for _, b := range r.bare {
		err = errors.Join(err, b.close())
	}
	return err
}

// round measures everything once. What goes first changes from round to round.
func (r *replicas) round(ctx context.Context, round int) error {
	for _, l := range replicaLoads() {
		steps := []struct {
			target  string
			measure func() (Sample, error)
		}{
			{oneNode, func() (Sample, error) { return r.h.measure(ctx, r.one, l, classReplicated, round) }},
			{threeNodes, func() (Sample, error) { return r.h.measure(ctx, r.three, l, classReplicated, round) }},
			{bareReplicas, func() (Sample, error) { return measureStream(ctx, l, true, r.h.o.Time, r.bare...) }},
		}
		for i := range steps {
			s := steps[(i+round)%len(steps)]
			id := ID{Load: l.name, Depth: l.depth, Class: classReplicated, Target: s.target}
			if !r.h.cases.MatchString(id.String()) {
				continue
			}
			for _, g := range r.gateways { // what the load before has left is not measured
				if err := g.client.Drain(ctx); err != nil {
					return err
				}
			}
			sample, err := s.measure()
			if err != nil {
				return err
			}
			r.h.record(round, id, sample)
		}
	}
	return nil
}

// Replicated says what two more copies of a write cost, beside two bare ones.
type Replicated struct {
	Load  string  `json:"load"`
	Depth int     `json:"depth"`
	Rate  float64 `json:"rate_ratio"` // three nodes divided by one
	// Added is by how much the median latency is higher on three nodes than on one, and Bare the median latency of the bare replicas, both in µs. Latency is Bare divided by Added, the median of these ratios within one
	// round: above 1 is better than bare replicas behind the owner's own copy, which it writes meanwhile.
	Added   float64 `json:"added_latency_us"`
	Bare    float64 `json:"bare_latency_us"`
	Latency float64 `json:"bare_to_added_latency_ratio"`
	// The same of the CPU of all nodes for one write, in µs, and of all processes of the bare replicas.
	AddedCPU float64 `json:"added_cpu_us"`
	BareCPU  float64 `json:"bare_cpu_us"`
	CPU      float64 `json:"bare_to_added_cpu_ratio"`

	One   Sample `json:"one"` // medians
	Three Sample `json:"three"`
}

// replicated pairs the measurements of replication.
func (r *Report) replicated() []*Replicated {
	var out []*Replicated
	for _, l := range replicaLoads() {
		id := ID{Load: l.name, Depth: l.depth, Class: classReplicated, Target: oneNode}
		one := r.find(id)
		id.Target = threeNodes
		three := r.find(id)
		id.Target = bareReplicas
		two := r.find(id)
		if one == nil || three == nil || two == nil {
			continue
		}
		var added, bare, latency, addedCPU, bareCPU, cpus []float64
		for i := range one.Samples {
			a, b := three.Samples[i].P50-one.Samples[i].P50, two.Samples[i].P50
			added, bare, latency = append(added, a), append(bare, b), append(latency, b/max(a, 1))
			a, b = three.Samples[i].CPUPerOp-one.Samples[i].CPUPerOp, bothCPU(&two.Samples[i])
			addedCPU, bareCPU, cpus = append(addedCPU, a), append(bareCPU, b), append(cpus, b/max(a, 1))
		}
		out = append(out, &Replicated{
			Load: l.name, Depth: l.depth, Rate: ratios(three, one, func(s *Sample) float64 { return s.PerSecond }),
			Added: median(added), Bare: median(bare), Latency: median(latency),
			AddedCPU: median(addedCPU), BareCPU: median(bareCPU), CPU: median(cpus), One: one.Median, Three: three.Median,
		})
	}
	return out
}
