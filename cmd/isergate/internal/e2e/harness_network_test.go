package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// network connects the machines of a cluster of three: each node has a network namespace of its own, which initiators reach by a bridge. What is sent to one that is cut off is lost, as on a wire.
type network struct {
	t      *testing.T
	id     string // of the bridge
	subnet string // without the last number
	cut    map[[2]int]bool
}

// machines is how many a network connects.
const machines = 3

func newNetwork(t *testing.T) *network {
	t.Helper()
	testtier.System.Need(t, "ip", "tc", "nsenter")
	if os.Geteuid() != 0 {
		t.Skip("only root makes network namespaces")
	}
	n := freePort(t) // a number that no other test process holds
	w := &network{t: t, id: fmt.Sprintf("ig%d-%d", os.Getpid()%100000, n), subnet: fmt.Sprintf("10.%d.%d", 200+n/250, n%250)}
	t.Cleanup(func() { // the nodes have ended
		for i := range machines {
			_ = exec.Command("ip", "netns", "del", w.namespace(i)).Run()
		}
		_ = exec.Command("ip", "link", "del", w.id).Run()
	})
	w.ip("link", "add", w.id, "type", "bridge")
	w.ip("address", "add", w.subnet+".254/24", "dev", w.id)
	w.ip("link", "set", w.id, "up")
	for i := range machines {
		ns := w.namespace(i)
		w.ip("netns", "add", ns)
		w.ip("link", "add", ns, "type", "veth", "peer", "name", "eth0", "netns", ns)
		w.ip("link", "set", ns, "master", w.id, "up")
		w.ip("-n", ns, "address", "add", w.host(i)+"/24", "dev", "eth0")
		w.ip("-n", ns, "link", "set", "eth0", "up")
		w.ip("-n", ns, "link", "set", "lo", "up")
	}
	return w
}

// namespace is the name of a node's network, and of the bridge's end of its cable.
func (w *network) namespace(i int) string { return fmt.Sprintf("%s-%d", w.id, i+1) }

func (w *network) host(i int) string { return fmt.Sprintf("%s.%d", w.subnet, i+1) }

func (w *network) ip(args ...string) {
	w.t.Helper()
	must(w.t, "ip", args...)
}

// plug connects a node's machine with the bridge, or takes its cable out.
func (w *network) plug(i int, in bool) {
	w.t.Helper()
	w.ip("link", "set", w.namespace(i), map[bool]string{false: "down", true: "up"}[in])
}

// throttle limits what a node receives to 8 Mbit/s, so that packets queue and are dropped under load.
func (w *network) throttle(i int) (restore func()) {
	w.t.Helper()
	must(w.t, "tc", "qdisc", "add", "dev", w.namespace(i), "root", "tbf", "rate", "8mbit", "burst", "4k", "latency", "200ms")
	return func() { must(w.t, "tc", "qdisc", "del", "dev", w.namespace(i), "root") }
}

// set cuts the way from one node to another, for these pairs and no others.
func (w *network) set(cut map[[2]int]bool) {
	w.t.Helper()
	for from := range machines {
		for to := range machines {
			switch way := [2]int{from, to}; {
			case cut[way]: // to an interface that nobody has
				w.ip("-n", w.namespace(from), "neighbour", "replace", w.host(to), "lladdr", "02:00:00:00:00:01", "nud", "permanent", "dev", "eth0")
			case w.cut[way]:
				w.ip("-n", w.namespace(from), "neighbour", "del", w.host(to), "dev", "eth0")
			}
		}
	}
	w.cut = cut
}
