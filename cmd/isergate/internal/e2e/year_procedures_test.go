package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

const (
	settingsPage   = "operate/settings.md"
	encryptionPage = "operate/encryption.md"
	upgradingPage  = "operate/upgrading.md"
	backupsPage    = "volumes/backups.md"
	revertingPage  = "volumes/reverting.md"
	imagesPage     = "volumes/images.md"

	priceKey = "cost.egress_per_gib"
)

// settingCommand returns the line of the settings page that sets a key.
func (y *siteYear) settingCommand(key string) string {
	line := regexp.MustCompile(`(?m)^ *isergate config set ` + regexp.QuoteMeta(key) + `=.*\n`).FindString(fileText(y.t, repoRoot+"/docs/"+settingsPage))
	if line == "" {
		y.t.Fatalf("%s does not set %s", settingsPage, key)
	}
	return line
}

// changeSettings changes some that apply at once.
func (y *siteYear) changeSettings() {
	node := y.anyNode()
	mentions(y.t, y.run(node, y.settingCommand(priceKey)), "0.01 USD per GiB downloaded", "in force")
	y.settings[priceKey], y.settings["deletion_delay"] = "site all 0.01", "site all 7 days"
	y.changeWebhookToken(node)
}

func (y *siteYear) changeWebhookToken(node string) (out string) {
	g := y.node(node)
	y.webhookToken = fmt.Sprint("token-", y.rng.Uint64())
	return g.run("config", "set", "webhook.token=@"+g.putFile("bearer", y.webhookToken+"\r\n"))
}

func s3KeyText(id, secret string) string {
	return "AWS_ACCESS_KEY_ID=" + id + "\nAWS_SECRET_ACCESS_KEY=" + secret + "\n"
}

// createS3Key makes a key at the store, which the operator types from then on.
func (y *siteYear) createS3Key(id string) {
	y.values["S3_KEY"], y.values["S3_SECRET"] = id, id+"-secret"
	y.must(y.store.AddKey(y.t.Context(), id, y.values["S3_SECRET"]))
}

// replaceS3Key revokes the old key. In a whole year, a node is down meanwhile, and misses a setting too.
func (y *siteYear) replaceS3Key() {
	down, node := y.twoNodes()
	if y.whole {
		y.run(down, "systemctl stop isergate")
		mentions(y.t, y.changeWebhookToken(node), "follows when it returns")
	}
	g, old := y.node(node), y.values["S3_KEY"]
	y.createS3Key("second-2222")
	mistyped := g.putFile("key.env", s3KeyText(y.values["S3_KEY"], "mistyped"))
	g.fails(exitUsage, "nothing was changed", "config", "set", "log.level=warn", "--s3-credentials", mistyped)
	g.putFile("key.env", s3KeyText(y.values["S3_KEY"], y.values["S3_SECRET"]))
	y.run(node, y.quoted(settingsPage, "Replace the S3 key", "isergate config set", "FILE", "key.env"))
	y.must(y.store.RevokeKey(y.t.Context(), old))
	g.fails(exitUsage, "nothing was changed", "config", "unset", "s3_key")
	y.settings["s3_key"], y.settings["log.level"] = "site all the key whose ID ends in 2222", "default all info"
	if !y.whole {
		return
	}

	y.run(down, "systemctl start isergate; isergate status --wait 3min --ready; isergate volume move logs "+down)
	y.host.resume()
	y.run(down, "isergate volume wait logs --level object; isergate volume move logs --undo")
	if report := y.run(down, "isergate doctor || true"); !strings.Contains(report, "bucket") || strings.Contains(report, "InvalidAccessKeyId") {
		y.t.Errorf("doctor uses the revoked key:\n%s", report)
	}
}

// rotateMasterKey leaves no copy of the old key.
func (y *siteYear) rotateMasterKey() {
	command := func(prefix string) string { return y.quoted(encryptionPage, "Rotating the master key", prefix) }
	onEveryNode := func(script string) {
		for _, name := range yearNodes {
			y.run(name, script)
		}
	}
	y.run("dr", strings.TrimSpace(command("isergate key generate"))+" >master.key")
	onEveryNode(`keys=$(cat ../dr/master.key /etc/isergate/master.key); echo "$keys" >/etc/isergate/master.key`)
	y.run(y.anyNode(), "isergate mirror wait offsite\n"+command("isergate key rotate")+command("isergate key status"))
	onEveryNode("cat ../dr/master.key >/etc/isergate/master.key; systemctl reload isergate")
	y.drill()
}

// checkRecovery also brings the site's record up to date. A check is inconclusive if its volume moves,
// which a busy machine causes.
func (y *siteYear) checkRecovery() {
	g := y.node(y.anyNode())
	y.await("recovery is proved", func() error {
		r := g.try("recovery", "check")
		if r.code == exitOK {
			return nil
		} else if !strings.Contains(r.stdout, "inconclusive") {
			y.t.Fatalf("%+v", r)
		}
		return errors.New(r.stdout)
	})
}

// drill tests the operator's own copies of the keys.
func (y *siteYear) drill() {
	for machine, block := range guideBlocks(manualSection(y.t, disasterPage, drillSection)) {
		if machine == "dr" {
			mentions(y.t, y.run(machine, block), "The drill has passed")
		}
	}
}

// setUpBackups begins the chain of backups on the machine "mon", which has only a token.
func (y *siteYear) setUpBackups() {
	y.run("gw1", "umask 077; mkdir -p ../mon/nightly; isergate token create backup --role operator >../mon/token")
	y.nightlyBackup()
}

func (y *siteYear) onBackupMachine(script string) {
	runManual(y.t, y.dir+"/mon", script, "ISERGATE_API=https://"+y.ports[y.anyNode()]["api"], "ISERGATE_API_CA="+y.dir+"/client/ca.pem",
		"ISERGATE_TOKEN="+strings.TrimSpace(fileText(y.t, y.dir+"/mon/token")))
}

func (y *siteYear) nightlyBackup() {
	time.Sleep(time.Until(y.lastBackup.Add(time.Second))) // the script names its files by the second
	y.onBackupMachine("set -- db nightly\n" + backupRecipe(y.t, "flock"))
	y.lastBackup = time.Now()
}

// backUp adds a night to the chain, and recovers the disk from it in both ways.
func (y *siteYear) backUp() {
	y.host.pause("db")
	y.nightlyBackup()
	recovery := strings.ReplaceAll(backupRecipe(y.t, "--follow-backing"), "tuesday", "$(cat latest)")
	y.onBackupMachine("cd nightly\n" + recovery + `
isergate volume export db-restored restored.raw --force
qemu-img compare -f raw -F raw db.raw restored.raw`)
	y.run(y.anyNode(), "isergate volume delete db-restored --purge")

	image, err := os.Open(y.dir + "/mon/nightly/db.raw")
	y.must(err)
	defer image.Close()
	compare := func(offset int64, want []byte) {
		got := make([]byte, len(want))
		if _, err := image.ReadAt(got, offset); err != nil || !bytes.Equal(got, want) {
			y.t.Errorf("the backup differs from the disk at offset %d: %v", offset, err)
		}
	}
	compare(0, y.host.read("db", 0, yearRegion))
	for offset, want := range y.host.disks["db"].fixed {
		compare(offset, want)
	}
}

func (y *siteYear) randomBytes(n int) []byte {
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(y.rng.Uint32())
	}
	return data
}

// growDisk also writes the disk's new end.
func (y *siteYear) growDisk() {
	const size = 20 << 30
	y.follow("hosts/attaching.md", "Grow a disk")
	if got := y.node(y.anyNode()).show("db").SizeBytes; got != size {
		y.t.Fatalf("db has %d bytes", got)
	}
	data := y.randomBytes(64 << 10)
	y.host.disks["db"].fixed[int64(size-len(data))] = data
	y.host.write("db", int64(size-len(data)), data)
}

// revertDisk goes back to the site's first day, past all procedures since. The other disk stays in use.
func (y *siteYear) revertDisk() {
	d := y.host.disks["db"]
	y.host.pause("db")
	out := y.follow(revertingPage, "Revert a disk", "13:42", y.firstDay.Format(time.RFC3339Nano))
	if now := y.host.attachment("db"); now.LUN != d.LUN || now.NAA != d.NAA {
		y.t.Fatalf("the disk has moved from %+v to %+v", d.Attachment, now)
	}
	if !bytes.Equal(y.host.read("db", 0, yearRegion), y.firstContent) {
		y.t.Fatal("db does not have the content of its first day")
	}
	for _, data := range d.fixed {
		clear(data)
	}
	_, keep, _ := strings.Cut(out, "To free that space:")
	keep, _, _ = strings.Cut(keep, "\n")
	mentions(y.t, keep, "isergate snapshot delete")
	y.run(y.anyNode(), keep)

	y.host.write("db", 0, make([]byte, yearRegion))
	y.host.restartHistory("db")
}

// interruptedImport leaves other data under the name that the manual's import uses.
const interruptedImport = `
isergate volume import - golden --format raw < <(while head -c 1M /dev/urandom; do sleep 1; done) &
until isergate volume show golden; do sleep 1; done
sleep 1 # for some data to arrive
kill $!
if wait $!; then exit 1; fi
`

// importImages imports a template at the second attempt and clones it, and moves a running guest's disk in.
func (y *siteYear) importImages() {
	template, guest := y.randomBytes(1<<20), y.randomBytes(1<<20)
	g := y.node("mon")
	must(y.t, "qemu-img", "convert", "-f", "raw", "-O", "qcow2", g.putFile("debian.raw", string(template)), g.dir+"/debian.qcow2")
	must(y.t, "qemu-img", "resize", g.dir+"/debian.qcow2", "1G")
	y.run(y.anyNode(), interruptedImport)
	y.follow(imagesPage, "Import an image", "debian.qcow2", g.dir+"/debian.qcow2")
	y.run(y.anyNode(), "isergate snapshot create golden base --wait\nisergate volume clone golden@base vm1 --host db1")
	y.host.add("vm1").fixed[0] = append(template, make([]byte, 1<<20)...)

	source := g.putFile("guest.raw", string(guest))
	copy(guest[300<<10:], y.randomBytes(100<<10))
	shutDown := fmt.Sprintf("dd conv=notrunc if=%s of=%s", g.putFile("later.raw", string(guest)), source)
	y.follow(imagesPage, "Move a disk in with a short stop", "virsh shutdown db", shutDown, "/dev/vg0/db", source, " db ", " moved ", "kvm1", "db1")
	y.host.add("moved").fixed[0] = guest
}

// restartNodes restarts each node for a setting. One of them restarts by installing the package, which
// has the same release. TestRollingUpgrade begins with earlier ones.
func (y *siteYear) restartNodes() {
	y.run(y.anyNode(), strings.Replace(y.settingCommand("cache.read_cache"), "200GiB", "96MiB", 1))
	y.settings["cache.read_cache"] = "site all 96 MiB"
	upgraded := y.anyNode()
	for _, i := range y.rng.Perm(len(yearNodes)) {
		node := yearNodes[i]
		edits := []string{"gw2", node}
		if node == upgraded {
			y.node(node).putFile("newer", "")
			edits = append(edits, "systemctl restart isergate\n", sectionBlocks(y.t, upgradingPage, "Upgrade each node")[0])
		}
		before := y.node(node).status().Started
		y.follow(clusteringPage, "Maintenance", edits...)
		if y.node(node).status().Started.Equal(before) {
			y.t.Fatalf("%s was not restarted", node)
		}
	}
	y.follow(upgradingPage, "Finalizing")
}

// replaceDisk keeps the node's configuration, which may be outdated.
func (y *siteYear) replaceDisk() { y.replace("data") }

func (y *siteYear) replaceNode() { y.replace("data", "etc") }

// replace kills a node and takes directories from it. Its machine then stands for the manual's spare.
func (y *siteYear) replace(lost ...string) {
	dead, survivor := y.twoNodes()
	old := y.node(dead).status().Node
	y.destroy(dead, lost...)
	members := func() []api.ClusterNode {
		var cluster api.Cluster
		y.ask(survivor, &cluster, "cluster", "list")
		return cluster.Nodes
	}
	y.await(dead+" is down", func() error {
		if slices.ContainsFunc(members(), func(n api.ClusterNode) bool { return n.ID == old && n.Alive }) {
			return errors.New("it has a lease")
		}
		return nil
	})
	y.follow(clusteringPage, replaceSection, "spare", dead, "gw2", dead, "gw1", survivor)

	now := members()
	for _, n := range now {
		if len(now) != len(yearNodes) || n.ID == old || n.Zone != "zone-"+n.Name || n.Copies == 0 {
			y.t.Fatalf("after the replacement of %s, the nodes are %+v", dead, now)
		}
	}
}

func (y *siteYear) destroy(node string, directories ...string) {
	y.kill(node)
	for _, dir := range directories {
		y.must(os.RemoveAll(y.dir + "/" + node + "/" + dir))
	}
}

// rebuildSite loses all nodes under load. The writes since the last upload may be lost, but only as
// in a power cut. The new machines have the old ones' names and addresses, and with every other
// seed their configurations too.
func (y *siteYear) rebuildSite() {
	y.host.verify()
	y.run(y.anyNode(), "isergate drain --all")
	y.checkRecovery()
	y.host.resume()
	y.host.switchOff()
	lost, joinFlag := []string{"data", "etc"}, "--if-not-exists"
	if y.seed%2 == 1 {
		lost, joinFlag = lost[:1], strings.TrimSpace(y.quoted(disasterPage, rebuildSection, "--existing-site"))
	}
	for _, name := range yearNodes {
		y.destroy(name, lost...)
	}

	y.run("dr", "scp master.key gw1:")
	y.follow(disasterPage, rebuildSection, "# On dr", "# On gw1", "--existing-site", "--existing-site --name gw1 --zone zone-gw1 --read-cache 80MiB")
	y.settings["cache.read_cache"] = "file all 80 MiB" // a flag prevails over the record
	delete(y.settings, "s3_key")                       // the site uses the key that init was given
	var wait string
	for machine, block := range guideBlocks(manualSection(y.t, guidePage, "Install the nodes")) {
		if !strings.Contains(block, "isergate init") {
			wait = block // it would give the host a minute to log in
		} else if machine != "gw1" {
			y.run(machine, strings.Replace(block, "--if-not-exists", joinFlag, 1))
		}
	}
	y.host.logIn()
	y.run("gw3", wait)
	y.run("gw1", y.quoted(disasterPage, rebuildSection, "isergate host connect"))
	y.host.verifyKeeping(oracle.KeepPrefix)
	y.run("gw1", y.quoted(disasterPage, rebuildSection, "isergate problem acknowledge writes_lost"))
	var trash []api.Volume
	if y.ask("gw1", &trash, "volume", "list", "--deleted"); len(trash) > 0 {
		y.run("gw1", y.quoted(disasterPage, rebuildSection, "isergate problem acknowledge purge_suspended"))
	}
}
