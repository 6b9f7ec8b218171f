package e2e

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The gateway drills its own bucket, so the volume, the snapshot's LUN and an earlier drill have
// all cached the data.
func TestDrillReadsTheBucket(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "db", "--size", "1MiB", "--target", target)
	g.onLUN(0, "write -P 1 0 64k")
	g.run("snapshot", "create", "db@s")
	g.run("lun", "map", target, "db@s")
	g.onLUN(1, "read -P 1 0 64k")
	g.run("lun", "map", target, "db@s", "--from", g.bucket())
	g.onLUN(2, "read -P 1 0 64k")
	g.run("lun", "unmap", target, "2")
	g.run("lun", "map", target, "db@s", "--from", g.bucket())
	putBack := g.hideObjects("volumes/" + g.show("db").UUID + "/log/")
	if r := execute(t, nil, "qemu-io", "-r", "-f", "raw", "-c", "read 0 64k", g.url(target, 2)); r.code == 0 {
		t.Error("the drill read data that the bucket has lost")
	}
	putBack()
	g.onLUN(2, "read -P 1 0 64k")
	g.fails(exitFailed, "inspect '"+g.bucket()+"'", "lun", "map", target, "typo@s", "--from", g.bucket())
}

func TestSnapshotExportWaitsForFailover(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	owner, peer := c.all[0], c.all[1]
	peer.run("snapshot", "create", "crash@s", "--wait")
	owner.kill()
	if r := peer.try("volume", "clone", "crash@s", "vm"); r.code != exitOK && !strings.Contains(r.stderr, "retry") {
		t.Errorf("wrong advice: %s", r.stderr)
	}
	peer.run("volume", "export", "crash@s", filepath.Join(peer.dir, "image"))
}

func TestFailingScheduleIsShown(t *testing.T) {
	if testing.Short() {
		t.Skip("a schedule counts as failing after 30 s")
	}
	onBothSites(t, func(t *testing.T, g, peer *gatewayProcess) {
		g.run("volume", "create", "db", "--size", "1MiB")
		g.run("drain")
		newGateway(t).start().run("volume", "restore", "--from", g.bucket(), "--all") // fences it
		g.run("snapshot", "schedule", "create", "db", "auto", "--every", "1s", "--keep", "1")
		time.Sleep(30 * time.Second) // polling sooner only costs CPU
		peer.until("the list shows the failure", func() error {
			if list := peer.run("snapshot", "schedule", "list"); !strings.Contains(list, "failing: ") {
				return errors.New(list)
			}
			return nil
		})
		wantWords(t, peer.try("status", "--check").stderr, "schedule auto is failing")
	})
}

func TestInterruptedSnapshotWait(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	g.run("volume", "create", "db", "--size", "1MiB")
	g.run("drain")
	must(t, "mv", g.dir+"/bucket", g.dir+"/away")
	cmd := exec.Command(binary, "snapshot", "create", "db@s", "--timeout", "30s", "--api", g.api())
	pipe, err := cmd.StderrPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	stderr := bufio.NewReader(pipe)
	_, _ = stderr.ReadString('\n') // the first progress line
	_ = cmd.Process.Signal(os.Interrupt)
	rest, _ := io.ReadAll(stderr)
	_ = cmd.Wait()
	wantWords(t, string(rest), "db@s was taken", "interrupted")
}

func TestUnansweredChangeHasUnknownOutcome(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(newGateway(t).dir, "socket")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, c := range []struct {
		command            string
		interrupt, unknown bool
	}{{"volume list", false, false}, {"volume list", true, false}, {"snapshot delete v@s", false, true}, {"volume rollback v@s", true, true}} {
		var stderr strings.Builder
		cmd := exec.Command(binary, append(strings.Fields(c.command), "--api", "unix:"+socket)...)
		cmd.Stderr = &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, _ = http.ReadRequest(bufio.NewReader(conn)); c.interrupt {
			_ = cmd.Process.Signal(os.Interrupt)
			_, _ = io.Copy(io.Discard, conn)
		}
		_ = conn.Close()
		if cmd.Wait() == nil || strings.Contains(stderr.String(), "took effect is not known") != c.unknown {
			t.Errorf("%+v: %s", c, &stderr)
		}
	}
}

// hideFirstData is hideObjects for the oldest data object of a volume.
func (g *gatewayProcess) hideFirstData(volume string) (putBack func()) {
	b, err := objectstore.Open(g.t.Context(), g.bucket(), objectstore.Options{})
	if err != nil {
		g.t.Fatal(err)
	}
	defer b.Close()
	log, err := b.List(g.t.Context(), "volumes/"+g.show(volume).UUID+"/log/", "", 100)
	first := slices.IndexFunc(log, func(o objectstore.Info) bool { return o.Size > volumelog.HeaderBlock })
	if first < 0 {
		g.t.Fatalf("no data in %v: %v", log, err)
	}
	return g.hideObjects(log[first].Key)
}

func TestKnownSnapshotDamageIsShown(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, _ *gatewayProcess, _ bool) {
		g.run("volume", "create", "db", "--size", "1MiB", "--target", target)
		g.onLUN(0, "write -P 1 0 64k")
		g.run("snapshot", "create", "db", "s", "--wait")
		g.onLUN(0, "write -P 2 0 64k")
		g.run("volume", "gc", "db", "--grace", "0", "--wait") // now only the snapshot needs the first write
		putBack := g.hideFirstData("db")

		g.fails(exitFailed, "snapshot s is damaged", "volume", "verify", "db")
		g.fails(exitFailed, "cannot be repaired: s", "volume", "repair", "db")
		g.fails(exitFailed, "snapshot db@s is damaged", "snapshot", "wait", "db@s")
		g.fails(exitFailed, "snapshot db@s is damaged", "volume", "clone", "db@s", "vm")
		g.fails(exitFailed, "snapshot db@s is damaged", "volume", "rollback", "db@s")
		wantWords(t, g.try("status", "--check").stderr, "bucket_damaged: A snapshot of")
		wantWords(t, g.run("snapshot", "list"), "db@s (damaged)")
		g.onLUN(0, "read -P 2 0 64k")

		putBack()
		g.run("volume", "verify", "db")
		g.run("volume", "clone", "db@s", "vm", "--target", target)
		g.onLUN(1, "read -P 1 0 64k")
	})
}

func TestMistakenSnapshotRequestsFail(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	g.run("volume", "create", "db", "--size", "1MiB")
	g.run("snapshot", "create", "db@s")
	for request, want := range map[[2]string]int{
		{"DELETE", "/v1/volumes/db@s?idempotent=true"}:    http.StatusNotFound,
		{"GET", "/v1/volumes/db/snapshots/s/diff?form=s"}: http.StatusBadRequest,
	} {
		if status, reply := g.callAPI(request[0], request[1], ""); status != want {
			t.Errorf("%s: %d %s", request, status, reply)
		}
	}
}
