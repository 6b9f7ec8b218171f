package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/internal/testtier"
)

// The pauses that the manual promises in "Without multipath".
const (
	longestGuestPause   = 15 * time.Second
	longestLibvirtPause = 25 * time.Second // if an owner without the floating address stops answering
)

// Two QEMU guests verify their disks while a server fails and returns. One has the options that
// "host connect" prints. The other stands in for a guest of libvirt, which cannot set QEMU's timeout.
func TestKeepalivedRecipe(t *testing.T) {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "keepalived", "curl", "qemu-system-x86_64", "qemu-img", "as", "ld")
	s := newFloatingSite(t)
	for _, fault := range []struct {
		name  string
		apply func(node int) (undo func())
	}{{"killed", s.kill}, {"frozen", s.freeze}, {"silent", s.silence}} {
		for _, victim := range []struct {
			name          string
			holds, serves bool
		}{{"holder and owner", true, true}, {"holder", true, false}, {"owner", false, true}} {
			passed := t.Run(fault.name+" "+victim.name, func(t *testing.T) {
				holder := s.awaitHolder()
				node, owner := holder, holder
				if victim.holds != victim.serves {
					owner = (holder + 1) % machines
				}
				if victim.serves {
					node = owner
				}
				qemu, libvirt := s.bootGuest(t, "qemu", owner), s.bootGuest(t, "libvirt", owner)
				progress := func() { qemu.await(t); libvirt.await(t) }
				progress()
				s.all[owner].awaitSessions(2)

				undo := fault.apply(node)
				progress()
				s.until("another server has the address", func() bool {
					return slices.ContainsFunc(s.holders(), func(i int) bool { return i != node })
				})
				runManual(t, t.TempDir(), s.all[(node+1)%machines].run("host", "connect", "qemu", "--for", "qemu")) // a new login
				undo()
				s.awaitHolder()
				progress()

				limit := longestGuestPause
				if !victim.holds && fault.name != "killed" {
					limit = longestLibvirtPause
				}
				qemu.checkPause(t, longestGuestPause)
				libvirt.checkPause(t, limit)
			})
			if !passed {
				return // the fault may still be in force
			}
		}
	}
}

// floatingSite is three servers, each in its own network namespace with a keepalived. "init" has
// set them up, with a smaller journal and read cache.
type floatingSite struct {
	*nodes
	network    *network
	address    string
	keepalived []*sitetest.Process
	bootSector string
}

func newFloatingSite(t *testing.T) *floatingSite {
	w, dir := newNetwork(t), t.TempDir()
	s := &floatingSite{nodes: &nodes{t: t}, network: w, address: w.subnet + ".100", bootSector: dir + "/boot.raw"}
	must(t, "as", "--32", "-o", dir+"/boot.o", "testdata/verifier.asm")
	must(t, "ld", "-m", "elf_i386", "-Ttext", "0x7c00", "--oformat", "binary", "-o", s.bootSector, dir+"/boot.o")
	must(t, "truncate", "-s", "64K", s.bootSector)
	for i := range machines {
		s.addServer(t, i, "file://"+dir+"/bucket")
		s.startKeepalived(t, i)
	}
	for _, name := range []string{"qemu", "libvirt"} {
		s.all[0].run("host", "add", name, "iqn.2026-11.com.example:"+name)
		s.all[0].run("volume", "create", name, "--size", "16MiB", "--host", name)
	}
	return s
}

// addServer gives a new node the redirecting portal of the manual.
func (s *floatingSite) addServer(t *testing.T, i int, bucket string) {
	g := newGatewayOn(t, bucket, "")
	g.within = []string{"nsenter", "--net=/run/netns/" + s.network.namespace(i)}
	site := []string{"--bucket", bucket, "--journal", "256MiB", "--read-cache", "64MiB"}
	if i > 0 {
		site = []string{"--join", strings.TrimSpace(s.all[0].run("cluster", "token", "--keys"))}
	}
	must(t, g.within[0], slices.Concat(g.within[1:], []string{binary, "init", "--name", fmt.Sprint("gw", i+1), "--zone", fmt.Sprint("rack-", i+1),
		"--address", s.network.host(i), "--dir", g.dir + "/etc", "--data-dir", g.data()}, site)...)

	file := g.dir + "/etc/isergate.yaml"
	section := strings.ReplaceAll(manualSection(t, "hosts/initiators.md", "Multipath"), "\n   ", "\n") // the block is in a list
	portals := s.addresses(i).Replace(fenced(section, "yaml")[0])
	settings := regexp.MustCompile(`(?m)^portals:.*\n( +- .*\n)*`).ReplaceAllLiteralString(fileText(t, file), portals)
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	g.args = []string{"serve", "--config", file}
	s.all = append(s.all, g.start())
	if i == 0 {
		g.run("cluster", "init")
	}
	g.run("status", "--wait", "3min", "--ready")
}

// addresses replaces those of the manual and the shipped file.
func (s *floatingSite) addresses(i int) *strings.Replacer {
	return strings.NewReplacer("10.0.0.100", s.address, "10.0.0.1:", s.network.host(i)+":")
}

func (s *floatingSite) startKeepalived(t *testing.T, i int) {
	g := s.all[i]
	file := g.dir + "/keepalived.conf"
	if err := os.WriteFile(file, []byte(s.addresses(i).Replace(fileText(t, repoRoot+"/deploy/keepalived/keepalived.conf"))), 0o600); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(g.dir + "/keepalived.log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(g.within[0], append(g.within[1:], "keepalived", "--dont-fork", "--log-console", "--no-syslog", "--use-file", file,
		"--pid", g.dir+"/keepalived.pid", "--vrrp_pid", g.dir+"/vrrp.pid")...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // like a service, it has no proxy
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	process, err := sitetest.Launch(cmd)
	if err != nil {
		t.Fatal(err)
	}
	s.keepalived = append(s.keepalived, process)
	t.Cleanup(func() {
		s.signalKeepalived(i, syscall.SIGCONT)
		if err := process.Stop(); err != nil || t.Failed() {
			t.Errorf("keepalived of node %d: %v\n%s", i+1, err, fileText(t, log.Name()))
		}
	})
}

func (s *floatingSite) signalKeepalived(i int, signal syscall.Signal) {
	if err := syscall.Kill(-s.keepalived[i].Process.Pid, signal); err != nil {
		s.t.Errorf("keepalived of node %d: %v", i+1, err)
	}
}

// holders returns the nodes that have the floating address.
func (s *floatingSite) holders() (found []int) {
	for i := range machines {
		if must(s.t, "ip", "-n", s.network.namespace(i), "address", "show", "to", s.address) != "" {
			found = append(found, i)
		}
	}
	return found
}

// awaitHolder waits until the site is whole, and returns the only node with the floating address.
func (s *floatingSite) awaitHolder() int {
	for _, g := range s.all {
		g.run("status", "--wait", "3min", "--ready")
	}
	var holders []int
	s.until("exactly one server has the address", func() bool { holders = s.holders(); return len(holders) == 1 })
	return holders[0]
}

// kill ends a gateway. Nothing restarts it, as systemd would.
func (s *floatingSite) kill(i int) (undo func()) {
	s.all[i].kill()
	return func() { s.all[i].start() }
}

// freeze stops a gateway, while its kernel still accepts connections and data.
func (s *floatingSite) freeze(i int) (undo func()) {
	signal := func(signal syscall.Signal) {
		if err := s.all[i].cmd.Process.Signal(signal); err != nil {
			s.t.Error(err)
		}
	}
	signal(syscall.SIGSTOP)
	return func() { signal(syscall.SIGCONT) }
}

// silence stops a whole machine. It keeps its link, so it returns as if nothing had happened.
func (s *floatingSite) silence(i int) (undo func()) {
	s.network.ip("link", "set", s.network.namespace(i), "nomaster")
	s.signalKeepalived(i, syscall.SIGSTOP)
	thaw := s.freeze(i)
	return func() {
		s.network.ip("link", "set", s.network.namespace(i), "master", s.network.id)
		s.signalKeepalived(i, syscall.SIGCONT)
		thaw()
	}
}

var printedDrive = regexp.MustCompile(`(?m)^# +(.*-drive "\$lun.*)$`)

// verifyingGuest runs testdata/verifier.asm, and receives its serial output.
type verifyingGuest struct {
	name string
	log  string

	mu     sync.Mutex // guards what follows
	steps  int
	failed bool
	last   time.Time
	pause  time.Duration // the longest between two steps
}

// bootGuest moves a host's volume to a node, and boots a guest from it with the printed commands.
func (s *floatingSite) bootGuest(t *testing.T, host string, owner int) *verifyingGuest {
	s.all[owner].run("volume", "move", host, fmt.Sprint("gw", owner+1))
	var status api.Status
	s.all[owner].get(&status, "/v1/status")
	s.until("every node knows the owner", func() bool {
		return !slices.ContainsFunc(s.all, func(g *gatewayProcess) bool { return g.show(host).Owner != status.Node })
	})
	script := s.all[owner].run("host", "connect", host, "--for", "qemu")
	drive := printedDrive.FindStringSubmatch(script)
	if drive == nil || !strings.Contains(script, s.address) {
		t.Fatalf("want a -drive at the floating address in:\n%s", script)
	}
	if host == "libvirt" {
		script = regexp.MustCompile(`,file\.timeout=\d+`).ReplaceAllString(script, "")
	}
	dir := t.TempDir()
	guest := &verifyingGuest{name: host, log: dir + "/log"}
	cmd := exec.Command("bash", "-ec", fmt.Sprintf(`exec 3>&1 >log 2>&1
%s
qemu-img convert --object secret,id=chap,file=isergate-chap.secret -n -f raw %s --target-image-opts "$lun0"
exec qemu-system-x86_64 -nodefaults -display none -m 16 -serial stdio %s >&3`, script, s.bootSector, drive[1]))
	cmd.Dir, cmd.Stdout = dir, guest
	process, err := sitetest.Launch(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = process.Kill() })
	return guest
}

func (g *verifyingGuest) Write(output []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.steps > 0 {
		g.pause = max(g.pause, time.Since(g.last))
	}
	g.last = time.Now()
	g.steps += strings.Count(string(output), ".")
	g.failed = g.failed || slices.Contains(output, '!')
	return len(output), nil
}

func (g *verifyingGuest) state() (steps int, failed bool, pause time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.steps, g.failed, g.pause
}

// await waits until the guest has checked each of its sectors three more times. After an I/O
// error it makes no steps, because the printed options pause it.
func (g *verifyingGuest) await(t *testing.T) {
	t.Helper()
	from, failed, _ := g.state()
	steps := from
	if !poll(time.Minute, func() bool { steps, failed, _ = g.state(); return failed || steps >= from+48 }) || failed {
		t.Fatalf("the %s guest has stopped after %d steps (wrong data or an I/O error: %v). QEMU printed:\n%s", g.name, steps, failed, fileText(t, g.log))
	}
}

func (g *verifyingGuest) checkPause(t *testing.T, limit time.Duration) {
	t.Helper()
	_, _, pause := g.state()
	t.Logf("the %s guest paused for %.1f s", g.name, pause.Seconds())
	if pause > limit {
		t.Errorf("the %s guest may pause for at most %v. QEMU printed:\n%s", g.name, limit, fileText(t, g.log))
	}
}
