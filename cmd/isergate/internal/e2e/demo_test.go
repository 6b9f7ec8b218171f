package e2e

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// demoUser is an ordinary user with an empty working directory, and no program in PATH.
type demoUser struct {
	t   *testing.T
	dir string
	who *syscall.Credential
	env []string
	out string // file with the output of the latest demo
}

func newDemoUser(t *testing.T) *demoUser {
	dir, err := os.MkdirTemp("", "demo's 5% ")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if logs, _ := filepath.Glob(dir + "/*/site/*.log"); t.Failed() {
			for _, log := range logs {
				t.Logf("%s:\n%s", log, digest(fileText(t, log)))
			}
		}
		_ = os.RemoveAll(dir)
	})
	u := &demoUser{t: t, dir: dir}
	if os.Geteuid() == 0 {
		u.who = &syscall.Credential{Uid: 65534, Gid: 65534}
		must(t, "chown", "65534:65534", dir)
	}
	return u
}

func (u *demoUser) shell(line string) *exec.Cmd {
	cmd := exec.CommandContext(u.t.Context(), "/bin/sh", "-c", line)
	cmd.Dir, cmd.SysProcAttr = u.dir, &syscall.SysProcAttr{Credential: u.who, Setpgid: true}
	cmd.Env = []string{"PATH=/nonexistent", "ISERGATE_API=unix:" + u.dir + "/production.sock", "ISERGATE_TOKEN=production"}
	cmd.Env = append(cmd.Env, u.env...)
	return cmd
}

func (u *demoUser) types(line string, code int) string {
	u.t.Helper()
	cmd := u.shell(line)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		u.t.Fatalf("%s: %v, want exit %d\n%s", line, err, code, out)
	}
	return string(out)
}

// start runs a demo. It returns what the demo prints, and a function that sends a
// signal as a terminal does and returns the exit code.
func (u *demoUser) start(arguments string) (string, func(syscall.Signal) int) {
	t := u.t
	out, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	u.out = out.Name()
	cmd := u.shell("exec " + binary + " " + arguments)
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { t.Log(fileText(t, out.Name())) })
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	ready := func() bool { return strings.Contains(fileText(t, out.Name()), "Ctrl-C stops") }
	if poll(10*time.Minute, func() bool { return ready() || len(ended) > 0 }); !ready() {
		t.Fatal("the demo has not started")
	}
	return fileText(t, out.Name()), func(signal syscall.Signal) int {
		_ = syscall.Kill(-cmd.Process.Pid, signal)
		<-ended
		return cmd.ProcessState.ExitCode()
	}
}

// nodes returns the processes whose arguments name the user's directory.
func (u *demoUser) nodes() []string {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	return slices.DeleteFunc(all, func(file string) bool {
		text, _ := os.ReadFile(file)
		return !strings.Contains(string(text), u.dir)
	})
}

func (u *demoUser) opensDashboard(text string) {
	u.t.Helper()
	reply, err := http.Get(submatches(`Dashboard.*: (http://127\.0\.0\.1:\d+/#/login/\w+)`, text)[0])
	if err != nil || reply.StatusCode != http.StatusOK {
		u.t.Fatalf("the dashboard answers %v, %v", reply, err)
	}
	reply.Body.Close()
}

// The second run takes the steps in reverse, with a setting that the rebuilt site must have.
func TestDemoStepsTwiceAsAnOrdinaryUser(t *testing.T) {
	t.Parallel()
	u := newDemoUser(t)
	for run := range 2 {
		text, stop := u.start(submatches(`(?m)^    go run ./cmd/isergate (.*)`, fileText(t, repoRoot+"/README.md"))[0])
		isergate := submatches(`(export .*)`, text)[0] + "; " + binary
		steps := submatches(`(?m)^  \d\. .*\n +(.*)`, text)
		if len(steps) != 3 || len(u.nodes()) != 3 {
			t.Fatalf("steps %q, nodes %q", steps, u.nodes())
		}
		mentions(t, u.types(isergate+" session list", exitOK), "iser ")
		mentions(t, u.types(binary+" demo", exitFailed), "already running")
		if run == 1 {
			slices.Reverse(steps)
			if !poll(time.Minute, func() bool { return u.shell(isergate+" config set deletion_delay=7d").Run() == nil }) {
				t.Fatal("cannot change a setting")
			}
		}
		for _, step := range steps {
			before := u.nodes()
			out := u.types(step, exitOK)
			t.Log(out)
			if !strings.HasSuffix(out, "every byte matches.\n") {
				t.Errorf("%s does not end with the check", step)
			}
			gone := func(node string) bool { return !slices.Contains(u.nodes(), node) }
			switch step[strings.LastIndex(step, " ")+1:] {
			case "kill":
				if victim := "/proc/" + submatches(`kill -9 (\d+)`, out)[0] + "/cmdline"; !slices.Contains(before, victim) || !gone(victim) {
					t.Errorf("%s was no node, or still runs", victim)
				}
				chartsShowPause(t, filepath.Join(u.dir, "isergate-demo/site/node1/api.sock"))
			case "revert":
				mentions(t, out, "2048 blocks now read back wrong")
			default:
				if text = out; len(slices.DeleteFunc(before, gone)) > 0 {
					t.Error("a node has survived the loss of the site")
				}
			}
			u.opensDashboard(text)
		}
		if mib, err := strconv.Atoi(strings.Fields(execute(t, nil, "du", "-sm", u.dir).stdout)[0]); err != nil || mib > 1024 {
			t.Errorf("the demo takes %d MiB: %v", mib, err)
		}
		code := stop(syscall.SIGINT)
		if files, _ := os.ReadDir(u.dir); code != exitOK || len(files) > 0 || len(u.nodes()) > 0 {
			t.Fatalf("after Ctrl-C: exit %d, files %v, processes %v", code, files, u.nodes())
		}
		mentions(t, u.types(steps[0], exitFailed), "no demo is running")
	}
}

// chartsShowPause requires that the node which serves the dashboard has timed a failover.
func chartsShowPause(t *testing.T, socket string) {
	t.Helper()
	client, err := api.NewClient("unix:"+socket, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var charts api.RecentCharts
	if !poll(time.Minute, func() bool {
		charts, err = client.RecentCharts(t.Context(), "db")
		return slices.ContainsFunc(charts.Points, func(p api.RecentPoint) bool { return p.LongestWaitSeconds >= 0.5 })
	}) {
		t.Errorf("the charts do not show the pause: %+v, %v", charts.Points, err)
	}
}

func TestKilledDemoLeavesNoProcess(t *testing.T) {
	t.Parallel()
	u := newDemoUser(t)
	_, stop := u.start("demo")
	stop(syscall.SIGKILL)
	if !poll(time.Minute, func() bool { return len(u.nodes()) == 0 }) {
		t.Fatal("still running:", u.nodes())
	}
}
