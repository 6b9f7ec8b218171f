package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

const (
	labProgram = repoRoot + "/.ci/sitelab/lab"
	labAddress = "10.0.0.254" // of the S3 server and the webhook
	// labLimit bounds each wait. It is many times what an emulated guest needs on a busy machine.
	labLimit = 15 * time.Minute
)

// labMachines are those of the production guide. Only db1 has a kernel of its own.
var labMachines = map[string]string{
	"gw1": "10.0.0.1", "gw2": "10.0.0.2", "gw3": "10.0.0.3", "spare": "10.0.0.2", "dr": "10.1.0.1", "db1": "10.0.0.11", "mon": "10.0.0.12",
}

// siteLab is a site of Debian machines with real systemd, apt and ssh. Each has the package in /root.
type siteLab struct {
	t       *testing.T
	dir     string
	store   *s3test.Server
	values  map[string]string // of the variables that the guide's reader replaces
	posts   *atomic.Int64     // to the webhook
	witness string            // the node that the guide sets up as one
}

// labPackage returns the deb in ISERGATE_DIST, or else builds one beside the program under test.
var labPackage = sync.OnceValues(func() ([]byte, error) {
	dist := os.Getenv("ISERGATE_DIST")
	if dist == "" {
		dist = filepath.Join(filepath.Dir(binary), "dist")
		if out, err := exec.Command("env", "ARCHES=amd64", repoRoot+"/deploy/dist", dist).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%w: %s", err, out)
		}
	}
	names, _ := filepath.Glob(dist + "/isergate_*_amd64.deb")
	if len(names) != 1 {
		return nil, fmt.Errorf("want one package in %s, found %q", dist, names)
	}
	return os.ReadFile(names[0])
})

func newSiteLab(t *testing.T, machines ...string) *siteLab {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "debootstrap", "qemu-system-x86_64", "ip", "perl")
	if os.Geteuid() != 0 {
		t.Skip("only root makes namespaces and loop devices")
	}
	l := &siteLab{t: t, dir: t.TempDir(), store: s3test.New(t, s3test.Versitygw), posts: new(atomic.Int64)}
	l.must(l.store.CreateBucket(t.Context(), "isergate"))
	l.hold()
	var hosts string
	for name, address := range labMachines {
		hosts += address + " " + name + "\n"
	}
	l.must(os.WriteFile(l.dir+"/hosts", []byte(hosts), 0o600))

	s3, webhook, endpoint := l.listen(), l.listen(), strings.TrimPrefix(l.store.Endpoint, "http://")
	go forwardConnections(s3, endpoint)
	go http.Serve(webhook, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { l.posts.Add(1) }))
	l.values = map[string]string{
		"BUCKET": fmt.Sprintf("s3://isergate/site1?region=%s&endpoint=http://%s", l.store.Region, s3.Addr()),
		"S3_KEY": l.store.AccessKey, "S3_SECRET": l.store.SecretKey, "WEBHOOK": "http://" + webhook.Addr().String(), "EXTEND_LOCKS": "false",
	}
	t.Cleanup(l.logFailure)
	l.add(machines...)
	return l
}

// on returns the same lab for a subtest.
func (l siteLab) on(t *testing.T) *siteLab { l.t = t; return &l }

func (l *siteLab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// hold starts the lab, which ends with its input, and so also if the test is killed.
func (l *siteLab) hold() {
	cmd := exec.Command(labProgram, l.dir, "hold")
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true}
	input, err := cmd.StdinPipe()
	l.must(err)
	output, err := cmd.StdoutPipe()
	l.must(err)
	l.must(cmd.Start())
	l.t.Cleanup(func() {
		if _ = input.Close(); cmd.Wait() != nil {
			l.t.Error("the lab did not end cleanly")
		}
	})
	_, err = bufio.NewReader(output).ReadString('\n')
	l.must(err)
}

// listen opens a port in the lab's network.
func (l *siteLab) listen() (listener net.Listener) {
	namespace, err := os.Open(l.dir + "/net")
	l.must(err)
	defer namespace.Close()
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			listener, err = net.Listen("tcp", labAddress+":0")
		}
	})
	wg.Wait()
	l.must(err)
	l.t.Cleanup(func() { _ = listener.Close() })
	return listener
}

func forwardConnections(listener net.Listener, to string) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", to)
		if err != nil {
			_ = client.Close()
			continue
		}
		for _, way := range [][2]net.Conn{{client, server}, {server, client}} {
			go func() { _, _ = io.Copy(way[0], way[1]); _ = way[0].Close() }()
		}
	}
}

func (l *siteLab) control(args ...string) {
	l.t.Helper()
	must(l.t, labProgram, append([]string{l.dir}, args...)...)
}

func (l *siteLab) running(machine string) bool {
	return exec.Command(labProgram, l.dir, "running", machine).Run() == nil
}

// add creates machines and boots them. The guest needs a container to be reached.
func (l *siteLab) add(machines ...string) {
	deb, err := labPackage()
	l.must(err)
	for _, name := range machines {
		l.control("add", name, labMachines[name], map[bool]string{true: "guest"}[name == "db1"])
	}
	l.boot(machines...)
	for _, name := range machines {
		l.write(name, "/root/isergate_lab_amd64.deb", string(deb))
	}
}

// boot switches machines on, and waits until root can log in.
func (l *siteLab) boot(machines ...string) {
	l.t.Helper()
	for _, name := range machines {
		l.control("on", name)
	}
	for _, name := range machines {
		l.until(name, "systemctl is-active ssh")
	}
}

// shutDown stops a machine in order, and waits until it is off.
func (l *siteLab) shutDown(machine string) {
	l.t.Helper()
	_, _ = l.try(machine, "systemctl poweroff") // which may end the command
	if !poll(labLimit, func() bool { return !l.running(machine) }) {
		l.t.Fatalf("%s does not shut down", machine)
	}
}

func (l *siteLab) command(machine string, args ...string) *exec.Cmd {
	return exec.Command("timeout", append([]string{fmt.Sprint(labLimit.Seconds()), labProgram, l.dir, "run", machine}, args...)...)
}

// try runs a script as root, and returns its standard output and error together.
func (l *siteLab) try(machine, script string) (string, error) {
	const report = "trap 'echo \"failed: $BASH_COMMAND\" >&2' ERR\n"
	out, err := l.command(machine, "bash", "-euo", "pipefail", "-c", report+script).CombinedOutput()
	return string(out), err
}

func (l *siteLab) run(machine, script string) string {
	l.t.Helper()
	out, err := l.try(machine, script)
	if err != nil {
		l.t.Fatalf("on %s: %v\n%s\nIt printed:\n%s", machine, err, script, out)
	}
	return out
}

// until repeats a script until it succeeds.
func (l *siteLab) until(machine, script string) {
	l.t.Helper()
	for end := time.Now().Add(labLimit); ; time.Sleep(time.Second) {
		if out, err := l.try(machine, script); err == nil {
			return
		} else if time.Now().After(end) {
			l.t.Fatalf("on %s, this does not succeed: %v\n%s\nIt printed:\n%s", machine, err, script, out)
		}
	}
}

func (l *siteLab) write(machine, path, text string) {
	l.t.Helper()
	cmd := l.command(machine, "sh", "-c", `cat >"$0"`, path)
	cmd.Stdin = strings.NewReader(text)
	l.must(cmd.Run())
}

func (l *siteLab) ask(machine string, reply any, args ...string) {
	l.t.Helper()
	out, err := l.command(machine, append([]string{"isergate", "-o", "json"}, args...)...).Output()
	l.must(err)
	l.must(json.Unmarshal(out, reply))
}

// follow runs a section of the manual, in which it changes only the values of the variables.
func (l *siteLab) follow(page, heading string) (out string) {
	l.t.Helper()
	for machine, block := range guideBlocks(manualSection(l.t, page, heading)) {
		l.values["ADDRESS"], l.values["WITNESS"] = labMachines[machine], fmt.Sprint(machine == l.witness)
		if strings.Contains(block, "INITIATOR=") {
			l.values["INITIATOR"] = strings.TrimSpace(l.run("db1", "sed -n 's/^InitiatorName=//p' /etc/iscsi/initiatorname.iscsi"))
		}
		out += l.run(machine, fillGuide(machine, block, l.values))
		if device := printedDevice.FindString(out); device != "" {
			l.values["DISK"] = device
		}
	}
	return out
}

// followPrinted runs the indented commands of an output: isergate's on the node, and the others on db1.
// It returns what they print.
func (l *siteLab) followPrinted(node, output string) (printed string) {
	l.t.Helper()
	script, steps := "", 0
	for line := range strings.Lines(output + "\n") {
		if command, indented := strings.CutPrefix(line, "  "); indented {
			script += command
			continue
		}
		if script == "" {
			continue
		}
		machine := "db1"
		if strings.HasPrefix(script, "isergate ") {
			machine = node
		}
		printed += l.run(machine, script)
		script, steps = "", steps+1
	}
	if steps == 0 {
		l.t.Fatalf("no steps in:\n%s", output)
	}
	return printed
}

// awaitPaths waits until the host and the site agree that each disk has that many paths.
func (l *siteLab) awaitPaths(node string, paths int) {
	l.t.Helper()
	l.until("db1", fmt.Sprintf(`multipathd show paths raw format '%%w %%t' | awk '/^36/ { n[$1] += $2 == "active" }
		END { for (w in n) { print w, n[w]; maps++; bad += n[w] != %d }; exit bad || !maps }'`, paths))
	l.until(node, fmt.Sprintf(`[ $(isergate host show db1 | grep -c '^Path through .* %s$') = %d ]`, api.PathUp, paths))
}

func (l *siteLab) logFailure() {
	for name := range labMachines {
		if !l.t.Failed() || !l.running(name) {
			continue
		}
		script := "journalctl -b -n 40 --no-pager; isergate problem list"
		if name == "db1" {
			console := fileText(l.t, l.dir+"/db1/console")
			l.t.Logf("the console of db1 ends:\n%s", console[max(0, len(console)-5000):])
			script = "journalctl -b -n 120 --no-pager; systemctl list-jobs; timeout 60 multipath -ll"
		}
		out, _ := l.try(name, script)
		l.t.Logf("on %s:\n%s", name, out)
	}
}
