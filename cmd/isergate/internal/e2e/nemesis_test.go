package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// nemesis does something to a cluster and undoes it.
type nemesis struct {
	*nodes
	w      *network
	rng    *rand.Rand
	bucket string
	brief  bool
}

// while waits for some time: shorter than a node's lease, or, unless it is to be brief, longer half of the times.
func (n *nemesis) while() time.Duration {
	d := time.Duration(200+n.rng.IntN(4000)) * time.Millisecond
	if !n.brief && n.rng.IntN(2) == 0 {
		d += 8 * time.Second
	}
	time.Sleep(d)
	return d
}

// without is while for a node that is away: after a long time the others have gone on without it.
func (n *nemesis) without() time.Duration {
	d := n.while()
	if d > 8*time.Second {
		n.more(100)
	}
	return d
}

// whileSlow waits until the cluster has had the time to avoid a slow node, unless it is to be brief.
func (n *nemesis) whileSlow(node int) string {
	began := time.Now()
	avoided := !n.brief && poll(30*time.Second, func() bool { return n.all[node].metric("isergate_cluster_node_slow") == "1" })
	n.without()
	return fmt.Sprintf("for %v, avoided: %t", time.Since(began).Round(time.Millisecond), avoided)
}

// faults say what they did to a node, in words that follow its number.
var faults = []struct {
	name string
	do   func(n *nemesis, node int) string
}{
	{"kill -9", func(n *nemesis, node int) string {
		n.all[node].kill()
		d := n.without()
		n.all[node].start()
		return fmt.Sprintf("away for %v", d)
	}},
	{"power cut", func(n *nemesis, node int) string {
		on := n.cutPower(n.w, node)
		d := n.without()
		on()
		return fmt.Sprintf("for %v", d)
	}},
	{"SIGSTOP", func(n *nemesis, node int) string {
		p := n.all[node].cmd.Process
		if err := p.Signal(syscall.SIGSTOP); err != nil {
			n.t.Fatal(err)
		}
		defer func() { _ = p.Signal(syscall.SIGCONT) }()
		return fmt.Sprintf("for %v", n.without())
	}},
	{"SIGTERM", func(n *nemesis, node int) string {
		if code := n.all[node].stop(); code != 0 {
			n.t.Fatalf("node %d stopped with exit code %d", node+1, code)
		}
		d := n.without()
		n.all[node].start()
		return fmt.Sprintf("away for %v", d)
	}},
	{"drain", func(n *nemesis, node int) string {
		var s api.Status
		n.all[node].get(&s, "/v1/status")
		asked := n.all[n.rng.IntN(len(n.all))]
		asked.run("cluster", "drain", s.Node)
		d := n.without()
		asked.run("cluster", "undrain", s.Node)
		return fmt.Sprintf("for %v", d)
	}},
	{"network cut", func(n *nemesis, node int) string {
		way := n.rng.IntN(3)
		cut := map[[2]int]bool{}
		for other := range n.all {
			if other != node {
				cut[[2]int{node, other}], cut[[2]int{other, node}] = way != 0, way != 1
			}
		}
		n.w.set(cut)
		defer n.w.set(nil)
		return fmt.Sprintf("%s for %v", []string{"to it", "from it", "both ways"}[way], n.without())
	}},
	{"slow disk", func(n *nemesis, node int) string {
		defer slowDisk(n.all[node])()
		return n.whileSlow(node)
	}},
	{"slow link", func(n *nemesis, node int) string {
		defer n.w.throttle(node)()
		return n.whileSlow(node)
	}},
	{"bucket away", func(n *nemesis, _ int) string {
		if err := os.Rename(n.bucket, n.bucket+".away"); err != nil {
			n.t.Fatal(err)
		}
		d := n.while()
		if err := os.Rename(n.bucket+".away", n.bucket); err != nil {
			n.t.Fatal(err)
		}
		return fmt.Sprintf("for %v", d)
	}},
}

// serves returns the epoch in which a node says that it serves the volume itself, 0 if it does not, or does not answer.
func (g *gatewayProcess) serves(ctx context.Context, volume string) (epoch string) {
	client := &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(g.api(), "unix:"))
	}}}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node/metrics", nil)
	if err != nil {
		return "0"
	}
	resp, err := client.Do(r)
	if err != nil {
		return "0"
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	value := func(name string) string {
		for line := range strings.Lines(string(text)) {
			if v, ok := strings.CutPrefix(line, name+" "); ok {
				return strings.TrimSpace(v)
			}
		}
		return "0"
	}
	if err != nil || value(fmt.Sprintf(`isergate_volume_state{state="available",volume=%q}`, volume)) != "1" {
		return "0"
	}
	return value(fmt.Sprintf(`isergate_volume_epoch{volume=%q}`, volume))
}

// watch looks at who serves the volume until ctx ends. If a node does before and after another one does, in the same epoch, there were two at one moment.
func (n *nemesis) watch(ctx context.Context) {
	for ctx.Err() == nil {
		var first, again []string
		for _, g := range n.all {
			first = append(first, g.serves(ctx, "crash"))
		}
		for _, g := range n.all {
			again = append(again, g.serves(ctx, "crash"))
		}
		for a := range n.all {
			for b := a + 1; b < len(n.all); b++ {
				if first[a] != "0" && first[a] == again[a] && first[b] != "0" {
					n.t.Errorf("nodes %d and %d serve the volume at the same time, in epochs %s and %s", a+1, b+1, first[a], first[b])
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// Whatever happens to one node of three, to the network between them or to the bucket, under load: no operation of an initiator fails, everything that was acknowledged at quorum is there, there
// are never two nodes that serve the volume, and in the end all are in sync. ISERGATE_CRASH_ROUNDS, or ISERGATE_LONG=1, says for how many faults.
func TestNemesis(t *testing.T) {
	t.Parallel()
	runNemesis(t, testtier.Long.Pick(2, 2*len(faults)))
}

func TestWitnessUnderNemesis(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	runNemesis(t, len(faults), "--cluster-witness")
}

func runNemesis(t *testing.T, rounds int, lastNodeFlags ...string) {
	rounds, rng := crashRounds(t, testtier.Soak.Pick(rounds, 60))
	home := t.TempDir() + "/bucket"
	w := newNetwork(t)
	kinds := []string{"ext4"}
	if testtier.Long.On() || testtier.Soak.On() {
		kinds = append(kinds, "xfs", "btrfs")
	}
	next := rng.IntN(len(kinds))
	nextDisk := func(g *gatewayProcess) {
		next++
		t.Log("the next node has", kinds[next%len(kinds)])
		ownDiskWith(g, kinds[next%len(kinds)])
	}
	n := &nemesis{nodes: startNodes(t, "file://"+home, machines-1, w, nextDisk), w: w, rng: rng, bucket: home, brief: rounds <= 2}
	n.join(n.add("file://"+home, w, nextDisk, func(g *gatewayProcess) { g.args = append(g.args, lastNodeFlags...) }))
	n.create()
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	watching.Go(func() { n.watch(ctx) })
	defer watching.Wait()
	defer cancel()
	h := newHistory(t, rng)
	defer n.all[0].keepCollecting("crash")()
	shared := n.newRegisters(rng)
	var acked uint64
	var pause time.Duration
	done := make([]int, len(faults))
	for round := range rounds {
		kind, node := rng.IntN(len(faults)), rng.IntN(len(n.all))
		for done[kind] > slices.Min(done) { // every fault occurs before one repeats
			kind = (kind + 1) % len(faults)
		}
		if rng.IntN(2) == 0 { // every other time the one that matters most
			node = slices.Index(n.all, n.owner("crash"))
		}
		what, role := "", "replica"
		if n.all[node] == n.owner("crash") {
			role = "owner"
		}
		if n.via = nil; rng.IntN(2) == 0 { // initiators are connected to another node only, which forwards their commands if it does not serve the volume
			others := slices.DeleteFunc(n.servers(), func(g *gatewayProcess) bool { return g == n.all[node] })
			n.via = others[rng.IntN(len(others))]
			role += ", seen by node " + fmt.Sprint(slices.Index(n.all, n.via)+1)
		}
		var l load
		shared.during(func() { l = n.through(h, rng, func() { what = faults[kind].do(n, node) }) })
		t.Logf("%d: %s, node %d (%s), %s: %d operations, the longest time without one %v", round+1, faults[kind].name, node+1, role, what, l.Acknowledged, l.pause.Round(time.Millisecond))
		if err := h.Rebase(judge(t, n.opener(), h, oracle.KeepAcked)); err != nil {
			t.Fatal(err)
		}
		poll(35*time.Minute, func() bool { // each relapse doubles the probation of a slow node
			return !strings.Contains(n.living().try("problem", "list").stdout, string(api.ProblemNodeSlow))
		})
		n.inSync("crash", len(n.all))
		n.inSync("registers", len(n.all))
		n.until("one node serves the volume", func() bool {
			serving := 0
			for _, g := range n.all {
				if g.serves(ctx, "crash") != "0" {
					serving++
				}
			}
			return serving == 1
		})
		for _, g := range n.servers() {
			_, metrics := g.callAPI("GET", "/metrics", "")
			checkDiskThread(t, metrics)
		}
		acked, pause = acked+l.Acknowledged, max(pause, l.pause)
		done[kind]++
	}
	n.living().run("volume", "wait", "crash", "--level", "object", "--timeout", "60s")
	var list []string
	for i, f := range faults {
		list = append(list, fmt.Sprintf("%d of %s", done[i], f.name))
	}
	t.Logf("campaign: %d faults of a cluster (%s): %d acknowledged operations checked, 0 lost, none failed; never two owners; the longest time without an operation was %v; %d operations of %d initiators on the same blocks are linearizable, %d more ended without an answer",
		rounds, strings.Join(list, ", "), acked, pause.Round(time.Millisecond), shared.known, registerClients, shared.unknown)
}
