package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
)

// TestLeaseSoakWithoutCPU checks that late answers do not turn into handshakes, which would need
// yet more CPU. It must run alone.
func TestLeaseSoakWithoutCPU(t *testing.T) {
	testtier.Soak.Only(t)
	const loops, length, perSecond = 60, 2 * time.Minute, 4
	c := startNodes(t, "file://"+t.TempDir(), 3, newNetwork(t), func(g *gatewayProcess) {
		g.putFile("isergate.yaml", smallCache+fmt.Sprintf("cluster: {lease: %v}\n", config.RecommendedLease))
	})
	c.create()
	opened := func() (sum int) {
		for _, g := range c.all {
			sum += g.connectionsOpened()
		}
		return sum
	}

	load, endLoad := context.WithTimeout(t.Context(), length)
	defer endLoad()
	before := opened()
	var busy []*exec.Cmd
	for range loops {
		cmd := exec.CommandContext(load, "sh", "-c", "while :; do :; done")
		cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		busy = append(busy, cmd)
	}
	for _, cmd := range busy {
		_ = cmd.Wait() // it is killed
	}
	ended, count := time.Now(), opened()-before
	if count > perSecond*int(length.Seconds()) {
		t.Errorf("the nodes opened %d connections in %v", count, length)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for i, g := range c.all {
		writes := func() bool {
			u, block, closeUnit, err := g.opener(crashTarget, 0)(ctx)
			if err != nil {
				return false
			}
			defer closeUnit()
			return u.Write(ctx, 0, make([]byte, block), true) == nil
		}
		if !poll(10*time.Second-time.Since(ended), writes) {
			t.Fatalf("node %d takes no write 10 s after the load", i+1)
		}
	}
	t.Logf("campaign: %d connections in %v; all nodes took a write %v later", count, length, time.Since(ended).Round(time.Millisecond))
}

// connectionsOpened counts the TCP connections that were dialled in the node's network namespace.
func (g *gatewayProcess) connectionsOpened() int {
	var rows [][]string
	for line := range strings.Lines(fileText(g.t, fmt.Sprintf("/proc/%d/net/snmp", g.cmd.Process.Pid))) {
		if strings.HasPrefix(line, "Tcp:") {
			rows = append(rows, strings.Fields(line))
		}
	}
	n, err := strconv.Atoi(rows[1][slices.Index(rows[0], "ActiveOpens")])
	if err != nil {
		g.t.Fatal(err)
	}
	return n
}
