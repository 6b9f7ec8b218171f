package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

const oneNodePage = "start/one-node.md"

// Every command of the page runs on its machine, and then those that "volume create" prints.
// After the end of the trial, the saved key and the bucket must still be enough for a rebuild.
func TestSiteLabOneNode(t *testing.T) {
	l := newSiteLab(t, "gw1", "dr", "db1")
	l.values["SAFE"] = "root@dr"
	l.addSoftwareAdapter()
	for _, block := range manualBlocks(t, oneNodePage) {
		if !strings.HasPrefix(block, "# On ") {
			t.Errorf("this block names no machine, so it would not run:\n%s", block)
		}
	}
	printed := map[string]string{}
	for _, section := range strings.Split(fileText(t, repoRoot+"/docs/"+oneNodePage), "\n## ")[1:] {
		heading, _, _ := strings.Cut(section, "\n")
		printed[heading] = l.follow(oneNodePage, heading)
	}
	_, steps, _ := strings.Cut(printed["Mount a disk"], "Volume db ") // apt indents its output too
	l.followPrinted("gw1", steps)

	link := regexp.MustCompile(`https://10\.0\.0\.1:8444\S*`).FindString(printed["Open the dashboard"])
	mentions(t, l.run("dr", "curl -fsS --insecure '"+link+"'"), "<html")
	l.run("db1", "mountpoint /srv/db; echo 'first disk' >/srv/db/proof")
	l.shutDown("db1")
	l.boot("db1")
	l.until("db1", "grep 'first disk' /srv/db/proof")
	l.run("db1", `[ "$(iscsiadm -m session | cut -d: -f1)" = iser ]`)
	l.run("gw1", "systemctl is-enabled isergate; isergate status --wait 2min --check")

	l.run("db1", "umount /srv/db")
	l.values["TARGET"] = strings.Fields(l.run("db1", "iscsiadm -m node"))[1]
	l.run("db1", fillGuide("db1", sectionBlocks(t, "hosts/attaching.md", "Disconnect a host")[0], l.values))
	l.run("gw1", "isergate volume wait db --level object\n"+quotedCommand(t, oneNodePage, "Next steps", "apt purge")+"if pgrep -x isergate; then false; fi")

	l.run("dr", "apt install ./isergate_*_amd64.deb")
	l.follow(disasterPage, rebuildSection)
	var v api.Volume
	if l.ask("dr", &v, "volume", "show", "db"); !v.Encoding.Encrypted || v.State != "available" {
		t.Errorf("after the rebuild the volume is %+v", v)
	}
}
