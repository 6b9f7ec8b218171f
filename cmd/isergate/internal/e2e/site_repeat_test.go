package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

var setUpSections = []string{"Install the nodes", "Mount the first disk", "Keep history"}

// checkRepeatedSetUp runs the set-up of a new site again, and then some commands that differ from it.
func (y *siteYear) checkRepeatedSetUp() {
	before := y.describe()
	if n := y.followGuide(); n != 8 { // three nodes, the cluster, host, volume, schedule and mirror
		y.t.Errorf("%d commands have changed nothing", n)
	}
	foreign, _ := identity.NewToken(identity.Fingerprint(nil), []string{y.ports["dr"]["cluster"]}).Text()
	y.refused("gw2", "isergate init --if-not-exists --join "+foreign, "not set up for the cluster")
	y.refused("gw1", strings.Replace(y.addMirror(), "--credentials-file offsite.env", "", 1), "different S3 key")
	if after := y.describe(); after != before {
		y.t.Errorf("the site has changed from\n%s\nto\n%s", before, after)
	}
	y.checkSite("gw2")

	y.run("gw1", `isergate config set deletion_delay=14d
until isergate init --if-not-exists --deletion-delay 14d; do sleep 1; done # the node stores it in the background`)
	mentions(y.t, y.run("gw1", "isergate init --if-not-exists --deletion-delay 7d"), "now: 14 days")
}

// describe returns what the set-up has made: the nodes' files and processes, and the site's objects.
func (s *guideSite) describe() string {
	text := must(s.t, "sh", "-c", `cd "$0" && sha256sum gw?/pid gw?/etc/isergate/* && stat -c '%n %y' gw?/etc/isergate/*`, s.dir)
	for _, machine := range []string{"gw1", "gw2", "gw3"} {
		var status api.Status
		s.ask(machine, &status, "status")
		text += fmt.Sprintln(status.Node, status.Started)
	}
	var script api.HostScript // with the login secret
	var mirrors []api.Mirror
	var export map[string]any
	s.ask("gw1", &script, "host", "connect", "db1")
	s.ask("gw1", &mirrors, "mirror", "list")
	s.ask("gw1", &export, "config", "export", "-")
	return text + fmt.Sprintln(export, len(mirrors), mirrors[0].Created, script.Text)
}

// The disk is a file, and only mounting is simulated. TestSiteLabProductionGuide has a real host.
func TestProductionGuideFormatsOnce(t *testing.T) {
	testtier.Need(t, "bash", "blkid", "findmnt", "mkfs.ext4")
	dir, blocks := t.TempDir(), fenced(manualSection(t, guidePage, "Mount the first disk"), "sh")
	block := fillGuide("db1", strings.ReplaceAll(blocks[len(blocks)-1], "/etc/fstab", "fstab"), map[string]string{"DISK": dir + "/disk"})
	const standIns = `
mount() { cat fstab >>mounted; }
findmnt() { if [ $1 = --fstab ]; then command findmnt -F fstab "$@"; else command findmnt --fstab -F mounted "$@"; fi; }
`
	follow := func(first string) (disk string) {
		runManual(t, dir, first+standIns+block)
		return fileText(t, dir+"/disk")
	}
	formatted := follow("truncate -s 8M disk; touch fstab mounted")
	mentions(t, must(t, "blkid", "-p", dir+"/disk"), "ext4")
	if follow("") != formatted {
		t.Error("the second run has changed the disk")
	}
	for _, table := range []string{"fstab", "mounted"} {
		if text := fileText(t, dir+"/"+table); strings.Count(text, "\n") != 1 {
			t.Errorf("%s:\n%s", table, text)
		}
	}
	unknown := strings.Repeat("raw data", 1<<20)
	if err := os.WriteFile(dir+"/disk", []byte(unknown), 0o600); err != nil || follow("") != unknown {
		t.Errorf("a disk with data of an unknown kind must not be formatted: %v", err)
	}
}
