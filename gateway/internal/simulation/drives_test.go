package simulation

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A failing drive counts as a failed node, so hosts wait no longer than after a death. A drive that
// still answers gets the time of a slow one.
var (
	afterDeadDrive = pauseBound{"a drive's death", afterDeath.limit}
	afterBadSector = pauseBound{"unreadable sectors", afterSlowDisk.limit}
)

// killDrive leaves a node running with a dead drive, until the site's nodes are started again.
func (t simTurn) killDrive() {
	t.site.worn = t.node(t.site)
	t.did(nil, t.site.worn.Name)
	t.site.worn.KillDrive()
	t.endure("dead drives")
}

// mendDrive restarts the node with the failing drive, which has kept its data.
func (site *modelSite) mendDrive() {
	if n := site.worn; n != nil {
		n.Crash()
		_ = n.Stop() // waits for the crash, which replaces the disks
		n.MendDrive()
		site.worn = nil
	}
}

func (l *hostLoad) owner() *SimNode {
	name := oneOf(l.simulation, l.volumes...).listed.OwnerName
	return l.site.Nodes[max(0, slices.IndexFunc(l.site.Nodes, func(n *SimNode) bool { return n.Name == name }))]
}

// loseDrive expects the volumes to move, and a problem to name the drive's error.
func (l *hostLoad) loseDrive() {
	n := l.victim()
	l.did(nil, n.Name)
	l.site.worn = n
	n.KillDrive()
	time.Sleep(l.lease() + 2*time.Second)
	l.checkPauses(afterDeadDrive)
	l.mustSucceed("a problem names the drive's error", func() error {
		health, err := l.client(l.site).Health(l.t.Context())
		if err == nil && !slices.ContainsFunc(health.Problems, namesIOError) {
			return fmt.Errorf("the problems are %s", Briefly(health.Problems))
		}
		return err
	})
	l.start(l.site)
}

func namesIOError(p api.Problem) bool {
	return strings.Contains(p.Summary+p.Detail, syscall.EIO.Error())
}

// breakSectors makes a share of an owner's drive unreadable while it holds data that the bucket lacks.
// The node meets the damage while it runs, or when it starts. Its peers must supply that data.
func (l *hostLoad) breakSectors() {
	n, share, maps, restarts := l.owner(), oneOf(l.simulation, 0.02, 0.3), l.chance(0.3), l.chance(0.5)
	l.did(nil, n.Name, share, "maps", maps, "restarts", restarts)
	l.site.outages = append(l.site.outages, l.buckets[0])
	l.site.Link(l.buckets[0].shared).Cut("volumes/")
	time.Sleep(3 * time.Second)
	l.counts["unreadable sectors"] += n.BreakSectors(func(string, []byte) bool { return l.chance(share) })
	if maps {
		n.BreakMaps()
	}
	l.site.noteDriveFault()
	if restarts {
		n.Crash()
		l.did(n.Start(), n.Name, "starts")
	}
	l.site.endOutages()
	l.awaitWrites() // at level object, they have waited for the bucket
	time.Sleep(10 * time.Second)
	l.checkPauses(afterBadSector)
	l.site.worn = Either(n.Running(), nil, n)
	l.awaitUploads(func(*modelCopy) { l.site.noteDriveFault() })
	l.site.worn = n
	l.start(l.site)
}

// slowReads expects an owner whose drive takes seconds for a read to give its volumes away.
func (l *hostLoad) slowReads() {
	n := l.owner()
	l.did(nil, n.Name)
	n.SlowReads(3 * time.Second)
	defer n.MendDrive()
	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		l.site.noteDriveFault()
		l.observe(l.site)
		if !slices.ContainsFunc(l.volumes, func(v *loadedVolume) bool { return v.listed.OwnerName == n.Name }) {
			l.counts["check: a drive that reads slowly loses its volumes"]++
			return
		} else if time.Since(began) > 90*time.Second {
			l.failf("%s keeps its volumes, although its drive takes 3 s for a read", n.Name)
		}
	}
}
