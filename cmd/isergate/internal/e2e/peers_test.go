package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
	"github.com/isergate/isergate/objectstore/s3test"
)

// contestant is something that keeps blocks, and is killed.
type contestant interface {
	start(t *testing.T)
	kill()
	open(ctx context.Context) (oracle.Unit, uint32, func(), error)
}

// lun opens a LUN for a contestant that speaks iSCSI.
func lun(ctx context.Context, portal, target string, number uint16) (oracle.Unit, uint32, func(), error) {
	s, err := initiator.Dial(ctx, initiator.Options{Portal: portal, InitiatorName: "iqn.2026-11.io.isergate:oracle", TargetName: target})
	if err != nil {
		return nil, 0, nil, err
	}
	l, err := s.OpenLUN(ctx, number)
	if err != nil {
		s.Kill()
		return nil, 0, nil, err
	}
	return l, l.BlockSize, s.Kill, nil
}

// ours is isergate at one level.
type ours struct {
	*gatewayProcess
	level   string
	created bool
}

func (o *ours) start(t *testing.T) {
	o.t = t
	o.gatewayProcess.start()
	if !o.created {
		o.run("volume", "create", "crash", "--size", "16MiB", "--ack", o.level, "--flush", o.level, "--target", crashTarget)
		o.created = true
	}
}

func (o *ours) open(ctx context.Context) (oracle.Unit, uint32, func(), error) {
	return lun(ctx, o.portal, crashTarget, 0)
}

// child is a program of a contestant.
type child struct {
	cmd   *exec.Cmd
	ended chan struct{}
}

func (c *child) run(t *testing.T, program string, args ...string) {
	t.Helper()
	c.cmd = exec.Command(program, args...)
	log, err := os.OpenFile(filepath.Join(os.TempDir(), filepath.Base(t.Name())+".log"), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	defer os.Remove(log.Name())
	c.cmd.Stdout, c.cmd.Stderr = log, log
	if err := c.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c.ended = make(chan struct{})
	go func(cmd *exec.Cmd, ended chan struct{}) {
		_ = cmd.Wait() // it is killed
		close(ended)
	}(c.cmd, c.ended)
}

func (c *child) kill() {
	if c.cmd != nil {
		_ = c.cmd.Process.Kill()
		<-c.ended
		c.cmd = nil
	}
}

// await waits for a condition while the program runs.
func (c *child) await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.After(time.Minute)
	for !ok() {
		select {
		case <-c.ended:
			t.Fatalf("%s: %s has ended", what, c.cmd.Path)
		case <-deadline:
			t.Fatalf("%s: in vain", what)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// tgt is Debian's tgt on a file, with its defaults.
type tgt struct {
	child
	image, portal, control string
}

func (p *tgt) admin(args ...string) error {
	return exec.Command("tgtadm", append([]string{"-C", p.control, "--lld", "iscsi"}, args...)...).Run()
}

func (p *tgt) start(t *testing.T) {
	p.run(t, "tgtd", "-f", "-C", p.control, "--iscsi", "portal="+p.portal)
	p.await(t, "tgtd", func() bool { return p.admin("--op", "show", "--mode", "sys") == nil })
	for _, args := range []string{
		"--op new --mode target --tid 1 -T " + crashTarget,
		"--op new --mode logicalunit --tid 1 --lun 1 -b " + p.image,
		"--op bind --mode target --tid 1 -I ALL",
	} {
		if err := p.admin(strings.Fields(args)...); err != nil {
			t.Fatalf("tgtadm %s: %v", args, err)
		}
	}
}

func (p *tgt) kill() {
	p.child.kill()
	_ = os.Remove("/var/run/tgtd/socket." + p.control)
	_ = os.Remove("/var/run/tgtd/socket." + p.control + ".lock")
}

func (p *tgt) open(ctx context.Context) (oracle.Unit, uint32, func(), error) {
	return lun(ctx, p.portal, crashTarget, 1)
}

// s3backer is Debian's s3backer over FUSE.
type s3backer struct {
	child
	mount string
	args  []string
}

func (p *s3backer) start(t *testing.T) {
	p.run(t, "s3backer", append([]string{"-f", "--force", "--quiet", "--size=16M"}, p.args...)...)
	p.await(t, "s3backer", func() bool {
		i, err := os.Stat(filepath.Join(p.mount, "file"))
		return err == nil && i.Size() == 16<<20
	})
}

func (p *s3backer) kill() {
	p.child.kill()
	_ = syscall.Unmount(p.mount, 2) // MNT_DETACH: the daemon is gone
}

func (p *s3backer) open(context.Context) (oracle.Unit, uint32, func(), error) {
	f, err := os.OpenFile(filepath.Join(p.mount, "file"), os.O_RDWR, 0)
	if err != nil {
		return nil, 0, nil, err
	}
	return fileUnit{f}, oracle.BlockSize, func() { _ = f.Close() }, nil
}

// cut is a machine on a disk that forgets what was not flushed, and loses its power.
type cut struct {
	*disk
	rng   *rand.Rand
	guest *labtest.Guest
}

func (c *cut) kill() {
	if c.guest != nil {
		c.guest.Close()
		c.guest = nil
		_, _, _, _ = c.restore(c.rng) // a command that failed shows when the machine starts
	}
}

// oursCut is isergate at `local` on such a machine.
type oursCut struct {
	cut
	machine *machine
}

func (o *oursCut) start(t *testing.T) {
	first := o.machine == nil
	o.machine = powerOn(t, o.disk, "ext4")
	o.guest = o.machine.Guest
	if first {
		o.machine.isergate(t, "volume create crash --size 16MiB --ack local --flush local --target "+crashTarget)
	}
}

func (o *oursCut) open(ctx context.Context) (oracle.Unit, uint32, func(), error) {
	return o.machine.open(crashTarget)(ctx)
}

// tgtCut is tgt on such a machine, with the libraries of this one.
type tgtCut struct{ cut }

func (p *tgtCut) start(t *testing.T) {
	p.guest = bootGuest(t, lab.Options{Forward: []int{3260}, Disk: p.uri()})
	p.guest.Run("mkdir -p /disk /var/run/tgtd && mount -t ext4 /dev/vdb /disk")
	const run = "/disk/lib/ld-linux-x86-64.so.2 --library-path /disk/lib /disk/"
	p.guest.Start("exec " + run + "tgtd -f --iscsi portal=0.0.0.0:3260")
	p.guest.Run("tgtadm() { " + run + `tgtadm --lld iscsi "$@"; }
until_true 60 tgtadm --op show --mode sys
tgtadm --op new --mode target --tid 1 -T ` + crashTarget + `
tgtadm --op new --mode logicalunit --tid 1 --lun 1 -b /disk/lun
tgtadm --op bind --mode target --tid 1 -I ALL`)
}

func (p *tgtCut) open(ctx context.Context) (oracle.Unit, uint32, func(), error) {
	return lun(ctx, p.guest.Forwarded(3260), crashTarget, 1)
}

// cutDisk is a disk with isergate, tgt and a file for it.
func cutDisk(t *testing.T) *disk {
	t.Helper()
	dir, err := os.MkdirTemp("", "isergate-peers-") // short: a socket's path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	stage := filepath.Join(dir, "stage")
	if err := os.MkdirAll(filepath.Join(stage, "lib"), 0o755); err != nil {
		t.Fatal(err)
	}
	stageBinary(t, stage)
	for name, content := range map[string][]byte{"config.yaml": []byte(powerCutConfig), "lun": make([]byte, 16<<20)} {
		if err := os.WriteFile(filepath.Join(stage, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, program := range []string{"tgtd", "tgtadm"} {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Fatal(err)
		}
		must(t, "cp", path, filepath.Join(stage, program))
		for _, word := range strings.Fields(must(t, "ldd", path)) {
			if strings.HasPrefix(word, "/") {
				must(t, "cp", "-L", word, filepath.Join(stage, "lib"))
			}
		}
	}
	image := filepath.Join(dir, "image")
	must(t, "mke2fs", "-q", "-F", "-t", "ext4", "-E", "root_owner=0:0", "-d", stage, image, "2G")
	return newDisk(t, image)
}

// fileUnit is a file as the oracle's unit; FUA is a write and fsync.
type fileUnit struct{ *os.File }

func (f fileUnit) Read(_ context.Context, block uint64, p []byte) error {
	_, err := f.ReadAt(p, int64(block)*oracle.BlockSize)
	return err
}

func (f fileUnit) Write(_ context.Context, block uint64, p []byte, fua bool) error {
	_, err := f.WriteAt(p, int64(block)*oracle.BlockSize)
	if err == nil && fua {
		err = f.Sync()
	}
	return err
}

func (f fileUnit) Flush(context.Context) error { return f.Sync() }

var errNotAsked = errors.New("the writer does not do that here")

func (f fileUnit) Unmap(context.Context, ...initiator.Range) error { return errNotAsked }
func (f fileUnit) WriteSame(context.Context, uint64, uint32, []byte, bool) error {
	return errNotAsked
}

// score is what became of a contestant's writes.
type score struct {
	acked, flushes, lost, flushedLost, wrong uint64
}

// rounds has one writer write to c, kills c at a random acknowledgement or after a time, starts it again and judges what is there.
func (y *score) rounds(t *testing.T, c contestant, rng *rand.Rand, rounds int) {
	h := newHistory(t, rng)
	c.start(t)
	defer func() { c.kill() }()
	for range rounds {
		further, within := 100+rng.Uint64N(900), time.Duration(500+rng.IntN(2500))*time.Millisecond
		res, err := writeAndKill(t, c.open, oracle.Options{
			History: h, Workers: 4, Seed: rng.Uint64(), MaxBlocks: 4, FlushShare: 20, FUAShare: 20,
		}, further, within, c.kill)
		if v := (*oracle.Violation)(nil); errors.As(err, &v) {
			y.wrong++
		}
		if err := h.Crash(); err != nil {
			t.Fatal(err)
		}
		c.start(t)
		u, logical, closeUnit, err := c.open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		read := oracle.UnitReader(u, 0, logical)
		flushed, err := h.Verify(t.Context(), read, oracle.KeepFlushed)
		if err != nil {
			t.Fatal(err)
		}
		prefix, err := h.Verify(t.Context(), read, oracle.KeepPrefix)
		if err != nil {
			t.Fatal(err)
		}
		closeUnit()
		y.acked, y.flushes = y.acked+res.Acknowledged, y.flushes+res.Flushes
		y.lost, y.flushedLost, y.wrong = y.lost+flushed.LostAcked, y.flushedLost+flushed.Count(oracle.Lost), y.wrong+prefix.Violated
		if err := h.Rebase(flushed); err != nil {
			t.Fatal(err)
		}
	}
}

// TestPeers puts the same writer before isergate and before others who keep blocks, kills each without warning or cuts the power of its machine, again and again, and prints what of the
// acknowledged and of the flushed writes is gone. Only isergate is judged. ISERGATE_LAB=1; s3backer comes by apt install s3backer, and root mounts it.
func TestPeers(t *testing.T) {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "tgtd", "tgtadm", "s3backer", "mke2fs")
	if os.Geteuid() != 0 {
		t.Skip("tgtd and a mount of s3backer need root")
	}
	rounds, rng := crashRounds(t, 8)
	server := s3test.New(t, s3test.Versitygw)
	backer := func(name string, more ...string) contestant {
		bucket := "s3backer-" + name
		if err := server.CreateBucket(t.Context(), bucket); err != nil {
			t.Fatal(err)
		}
		mount := t.TempDir()
		return &s3backer{mount: mount, args: append(more, "--baseURL="+server.Endpoint+"/", "--accessId="+server.AccessKey,
			"--accessKey="+server.SecretKey, bucket, mount)}
	}
	image := filepath.Join(t.TempDir(), "lun")
	if err := os.WriteFile(image, make([]byte, 16<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	contestants := []struct {
		name string
		contestant
	}{
		{"isergate, local", &ours{gatewayProcess: newGatewayOnServer(t, server, "--open"), level: "local"}},
		{"isergate, object", &ours{gatewayProcess: newGatewayOnServer(t, server, "--open"), level: "object"}},
		{"tgt on a file", &tgt{image: image, portal: freeAddress(t), control: strconv.Itoa(1000 + os.Getpid()%29000)}},
		{"s3backer, defaults", backer("defaults")},
		{"s3backer, cache file, recovering", backer("recovering", "--blockCacheFile="+filepath.Join(t.TempDir(), "cache"), "--blockCacheRecoverDirtyBlocks")},
	}
	if _, err := lab.Find(); err == nil {
		contestants = append(contestants, []struct {
			name string
			contestant
		}{
			{"isergate, local, power cut", &oursCut{cut: cut{disk: cutDisk(t), rng: rng}}},
			{"tgt on a file, power cut", &tgtCut{cut{disk: cutDisk(t), rng: rng}}},
		}...)
	}
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 8, 2, ' ', 0)
	fmt.Fprintln(w, "\tfaults\tacknowledged\tflushes\tlost\tof them flushed\tnot a prefix, or wrong")
	for _, c := range contestants {
		t.Run(c.name, func(t *testing.T) {
			var y score
			y.rounds(t, c, rng, rounds)
			fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%d\n", c.name, rounds, y.acked, y.flushes, y.lost, y.flushedLost, y.wrong)
			switch c.contestant.(type) {
			case *ours, *oursCut:
				if y.lost+y.flushedLost+y.wrong > 0 {
					t.Errorf("%+v", y)
				}
			}
		})
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	t.Logf("acknowledged counts operations; the rest but flushes counts updates of blocks of 4 KiB\n%s", table.String())
}
