package e2e

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestProductionGuideIsShort(t *testing.T) {
	for _, job := range []struct {
		page, heading string
		commands      int
	}{
		{guidePage, "Install the nodes", 11},
		{guidePage, "Mount the first disk", 7},
		{clusteringPage, replaceSection, 5},
		{disasterPage, drillSection, 2 + 1}, // and the installation
		{disasterPage, rebuildSection, 4},
	} {
		// With fewer, a block may have lost the line that names its machine, so that no test runs it.
		if n := countCommands(manualSection(t, job.page, job.heading)); n != job.commands {
			t.Errorf("%q takes %d commands, want %d", job.heading, n, job.commands)
		}
	}
	for _, block := range manualBlocks(t, guidePage) {
		if !strings.HasPrefix(block, "# On ") {
			t.Errorf("this block names no machine:\n%s", block)
		}
	}
}

// Every command of the guide runs on its machine, followed by a drill, a replacement and a rebuild.
// The third node is a witness here, and a server in the other tests.
func TestSiteLabProductionGuide(t *testing.T) {
	l := newSiteLab(t, "gw1", "gw2", "gw3", "mon", "dr", "db1")
	l.witness = "gw3"
	l.addSoftwareAdapter()
	page := fileText(t, repoRoot+"/docs/"+guidePage)
	l.run("mon", "apt install prometheus")
	l.write("mon", "/etc/prometheus/prometheus.yml", fenced(page, "yaml")[0])
	var out string
	for _, section := range strings.Split(page, "\n## ")[1:] {
		heading, _, _ := strings.Cut(section, "\n")
		if heading == "Set up alerts" { // the disk holds a file by now, which the end of the test reads
			for _, again := range setUpSections {
				mentions(t, l.follow(guidePage, again), "Nothing was changed.")
			}
			l.run("db1", "[ $(grep -c /srv/db /etc/fstab) = 1 ]")
		}
		out += l.follow(guidePage, heading)
	}
	out += l.follow(disasterPage, drillSection)

	l.control("cut", "gw2")
	l.add("spare")
	l.follow(clusteringPage, replaceSection)
	l.checkReplacement()
	l.run("gw1", "scp /etc/isergate/{ca.pem,api.token} mon:; isergate volume wait db --level object")
	l.checkGuideSite("spare")

	l.control("cut", "gw1", "spare", "gw3")
	l.follow(disasterPage, rebuildSection)
	mentions(t, out, "Online, ", "rules found", "The drill has passed")
	if l.posts.Load() == 0 {
		t.Error("the webhook received nothing")
	}
	l.checkGuideSite("dr")

	// The host has survived with its disk mounted. Its cache must not reach the rebuilt volume.
	l.until("db1", "! grep -q LOGGED_IN /sys/class/iscsi_session/*/state")
	const connect = "isergate host connect db1 | ssh root@db1 sh"
	if out, err := l.try("dr", connect); err == nil || !strings.Contains(out, "is still in use") {
		t.Errorf("with the old mount: %v\n%s", err, out)
	}
	l.control("cut", "db1")
	l.boot("db1")
	l.run("dr", connect)
	l.until("db1", "grep 'written without gw1' /srv/db/proof")
	l.awaitPaths("dr", 1)
	l.run("db1", "[ $(iscsiadm -m node | wc -l) = 1 ]; [ $(ls /etc/systemd/system/*.wants/isergate-login@* | wc -l) = 1 ]")

	l.run("db1", "umount /srv/db")
	l.values["TARGET"] = strings.Fields(l.run("db1", "iscsiadm -m node"))[1]
	l.run("db1", fillGuide("db1", sectionBlocks(t, "hosts/attaching.md", "Disconnect a host")[0], l.values)+`
if multipath -ll | grep . || iscsiadm -m node || iscsiadm -m session || ls /etc/systemd/system/*.wants/isergate-login@*; then false; fi`)
}

// checkReplacement expects the new server in the old one's place, also on the host, which got no command.
func (l *siteLab) checkReplacement() {
	var cluster api.Cluster
	l.ask("spare", &cluster, "cluster", "list")
	for _, n := range cluster.Nodes {
		if len(cluster.Nodes) != 3 || n.Copies != 1 || n.Witness != (n.Name == l.witness) || n.Self && (n.Name != "gw2" || n.Zone != "zone-gw2") {
			l.t.Errorf("after the replacement the cluster is %+v", cluster)
		}
	}
	l.awaitPaths("spare", 2)
	l.run("gw1", "isergate volume move db gw2\nsystemctl stop isergate")
	l.run("db1", `
[ "$(sort -u /sys/class/scsi_disk/*/max_retries)" = -1 ]
umount /srv/db
mount /srv/db
grep 'written without gw1' /srv/db/proof`)
	l.run("gw1", "systemctl start isergate\nisergate status --wait 5min --check")
}

// checkGuideSite checks a later node with the files that a client has got from the first.
func (l *siteLab) checkGuideSite(machine string) {
	mentions(l.t, l.run("mon", "address="+labMachines[machine]+`
[ -e isergate ] || dpkg-deb --fsys-tarfile isergate_*.deb | tar -x --strip-components=3 ./usr/bin/isergate
./isergate --api https://$address:8443 --api-ca ca.pem --token-file api.token snapshot schedule list
curl -fsS -o /dev/null --cacert ca.pem https://$address:8444
[ $(curl -sS -o /dev/null -w '%{http_code}' http://$address:8444) = 400 ] # plain HTTP is for loopback only`), "auto")
	var v api.Volume
	if l.ask(machine, &v, "volume", "show", "db"); !v.Protected || !v.Encoding.Encrypted || v.Policy.Ack != "quorum" || v.State != "available" {
		l.t.Errorf("at %s the volume is %+v", machine, v)
	}
	mentions(l.t, l.run(machine, "cat /etc/isergate/isergate.yaml"), l.values["WEBHOOK"])
}
