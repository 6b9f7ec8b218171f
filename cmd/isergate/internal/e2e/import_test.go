package e2e

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

func TestImportAndExport(t *testing.T) {
	t.Parallel()
	need(t, "qemu-img", "qemu-io")
	g := newGateway(t, "--open").start()
	image, out := g.dir+"/disk.qcow2", g.dir+"/out.raw"
	must(t, "qemu-img", "create", "-f", "qcow2", image, "100G")
	must(t, "qemu-io", "-c", "write -P 1 512 3M", "-c", "write -P 2 99G 5k", image)
	content, err := os.ReadFile(image)
	if err != nil {
		t.Fatal(err)
	}
	g.run("volume", "import", image, "cli", "--target", target)
	if status, reply := g.callAPI("PUT", "/v1/volumes/api/image?block_size=4096", string(content)); status != 200 {
		t.Fatal(reply)
	}
	for _, name := range []string{"cli", "api"} {
		g.run("volume", "export", name, out, "--force")
		must(t, "qemu-img", "compare", image, out)
		if info, _ := os.Stat(out); info.Sys().(*syscall.Stat_t).Blocks*512 > 4<<20 || g.show(name).ObjectBytes > 4<<20 {
			t.Errorf("%s or its export is not sparse", name)
		}
	}
	g.run("volume", "import", g.putFile("odd", "short"), "odd", "--format", "raw")
	if _, got := g.callAPI("GET", "/v1/volumes/odd/image", ""); got != "short"+strings.Repeat("\x00", 1<<20-5) || got != g.run("volume", "export", "odd", "-") {
		t.Errorf("a short image became %d bytes: %.20q", len(got), got)
	}

	g.fails(exitFailed, "--force", "volume", "export", "cli", out)
	g.fails(exitFailed, "already exists", "volume", "import", image, "cli")
	g.fails(exitFailed, "in use", "volume", "import", image, "new", "--target", target, "--lun", "0")
	g.fails(exitUsage, "at least that size", "volume", "import", image, "new", "--size", "1G")
	if r := g.try("volume", "import", g.putFile("cut", string(content[:2<<20])), "new"); r.code != exitUsage || !strings.Contains(r.stderr, "truncated") {
		t.Errorf("a truncated image: %+v", r)
	}
	g.run("volume", "create", "new", "--size", "1M", "--if-not-exists")
	g.run("volume", "delete", "new", "--purge")
	must(t, "qemu-img", "create", "-f", "qcow2", "-b", image, "-F", "qcow2", out)
	content, _ = os.ReadFile(out)
	if status, reply := g.callAPI("PUT", "/v1/volumes/new/image", string(content)); status != 400 || !strings.Contains(reply, "backing file") {
		t.Errorf("an overlay: %d %s", status, reply)
	}
}

// The cases are in package diskimage. This test shows that they reach a volume, or leave its name free.
func TestImportOfOtherImages(t *testing.T) {
	t.Parallel()
	need(t, "qemu-img", "qemu-nbd", "qemu-io", "zstd", "fdisk")
	inBothModes(t, func(t *testing.T, g, _ *gatewayProcess, _ bool) {
		shell := func(script string) result {
			return execute(t, g.env, "bash", "-ec", `cd "$1"; export ISERGATE_API=$2; isergate() { "$0" "$@"; }; `+script, g.program, g.dir, g.api())
		}
		// The first disk has data in more chunks than a stream reads ahead, so its volume has to grow.
		if r := shell(`for i in $(seq 0 69); do truncate -s ${i}M long; echo $i >>long; done; truncate -s 71000K long
			zstd <long | isergate volume import - long
			truncate -s 8M 4kn; printf 'g\nn\n\n\n\nw\n' | fdisk -b 4096 4kn
			qemu-img convert -O vmdk -o subformat=streamOptimized 4kn disk.vmdk; tar -cf vm.ova disk.vmdk
			isergate volume import vm.ova 4kn
			for v in long 4kn; do isergate volume export $v $v.out; qemu-img compare $v $v.out; cmp $v $v.out; done
			zstd <long | head -c -1 >cut.zst; head -c 8K 4kn >cut.raw`); r.code != exitOK {
			t.Fatalf("%+v", r)
		}
		if size := g.show("4kn").BlockSize; size != 4096 {
			t.Errorf("the block size is %d", size)
		}
		g.fails(exitUsage, "4096-byte sectors", "volume", "import", g.dir+"/4kn", "new", "--block-size", "512")
		g.fails(exitUsage, "truncated", "volume", "import", g.dir+"/cut.zst", "new")
		if r := shell("zstd <long | isergate volume import - new --size 68M"); r.code != exitUsage || !strings.Contains(r.stderr, "at least that size") {
			t.Errorf("a stream beyond its size: %+v", r)
		}
		if status, reply := g.callAPI("PUT", "/v1/volumes/new/image", fileText(t, g.dir+"/cut.raw")); status != 400 || !strings.Contains(reply, "truncated") {
			t.Errorf("a truncated disk: %d %s", status, reply)
		}
		// The failed streams have made the volume larger than this one.
		if r := shell("head -c 66M long >short; zstd <short | isergate volume import - new; isergate volume export new - | cmp - short"); r.code != exitOK {
			t.Errorf("a shorter stream: %+v", r)
		}
	})
}

func TestKilledImportResumes(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--open").start()
	disk := g.killImport("v")
	g.kill()
	g.start().until("the interruption is shown", func() error {
		if list := g.run("volume", "list"); !strings.Contains(list, "Import interrupted, ") || !strings.Contains(list, "MiB uploaded") {
			return errors.New(list)
		}
		return nil
	})
	was := g.show("v").UUID
	wantWords(t, g.run("volume", "show", "v"), "isergate volume delete v", "standard input")
	g.fails(exitFailed, "being imported", "volume", "export", "v", "-")
	if r := g.try("volume", "import", g.putFile("disk", string(disk)), "v", "--format", "raw"); r.code != exitOK || !strings.Contains(r.stderr, "resuming") || g.show("v").UUID != was {
		t.Fatalf("%+v", r)
	}
	if g.run("volume", "export", "v", "-") != string(disk) || len(g.snapshots("v")) > 0 {
		t.Error("the volume differs from the image, or has a snapshot")
	}
}

func (g *gatewayProcess) awaitGone(volume string) {
	g.t.Helper()
	g.until("the volume is deleted", func() error {
		if status, reply := g.callAPI("GET", "/v1/volumes/"+volume, ""); status != 404 {
			return errors.New(reply)
		}
		return nil
	})
}

var halfImage = bytes.Repeat([]byte("half"), 1<<19)

// importHalf returns when the first half of the volume "v" is in the bucket.
func (g *gatewayProcess) importHalf() (rest *io.PipeWriter, done <-chan error) {
	g.t.Helper()
	client, err := api.NewClient(g.api(), api.ClientOptions{})
	if err != nil {
		g.t.Fatal(err)
	}
	r, w := io.Pipe()
	g.t.Cleanup(func() { _ = w.Close() })
	result := make(chan error, 1)
	go func() {
		request := api.ImportImage{Volume: api.CreateVolume{Name: "v", Target: target}, Length: 2 * int64(len(halfImage))}
		_, err := client.ImportImage(g.t.Context(), request, io.MultiReader(bytes.NewReader(halfImage), r))
		result <- err
	}()
	g.until("data is in the bucket", func() error {
		if len(result) > 0 {
			g.t.Fatal(<-result)
		}
		if v, err := client.Volume(g.t.Context(), "v"); v.State != "importing" || v.Watermarks.Object.LSN == 0 {
			return fmt.Errorf("%+v: %v", v, err)
		}
		return nil
	})
	return w, result
}

func TestInterruptedImport(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, other *gatewayProcess, clustered bool) {
		g.run("target", "create", target)
		rest, _ := g.importHalf()
		g.fails(exitFailed, "being imported", "lun", "map", target, "v")
		g.fails(exitFailed, "being imported", "volume", "export", "v", "-")
		_ = rest.Close()
		g.awaitGone("v")

		g.importHalf()
		g.kill()
		if r := other.try("volume", "restore", "--from", g.bucket(), "--volume", "v"); !strings.Contains(r.stderr, "import did not finish") {
			t.Errorf("restore of half an image: %+v", r)
		}
		all := []string{"volume", "restore", "--all", "--from", g.bucket()}
		if r := other.try(all...); r.code != 0 || !strings.Contains(r.stderr, "volume v was not restored") {
			t.Errorf("restore of all volumes: %+v", r)
		}
		for _, args := range [][]string{append(all, "--first", "v"), {"bucket", "inspect", "--verify", g.bucket()}} {
			if r := other.try(args...); r.code != exitFailed || !strings.Contains(r.stderr, "import did not finish") {
				t.Errorf("%q: %+v", args, r)
			}
		}
		g.start().awaitGone("v")

		rest, done := g.importHalf()
		if clustered { // the import follows the volume to another owner
			node := g.status().Node
			g.callAPI("PATCH", "/v1/cluster/nodes/"+node, `{"state":"draining"}`)
			g.until("the volume moves", func() error {
				if g.show("v").Owner == node {
					return errors.New("not yet")
				}
				return nil
			})
		}
		_, _ = rest.Write(halfImage)
		_ = rest.Close()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		here := g.run("volume", "export", "v", "-")
		other.run("volume", "restore", "--from", g.bucket(), "--all")
		if want := strings.Repeat(string(halfImage), 2); here != want || other.run("volume", "export", "v", "-") != want {
			t.Error("the volume differs from the image")
		}
	})
}

func TestRestoreWithNewIdentity(t *testing.T) {
	t.Parallel()
	need(t, "iscsi-inq")
	inBothModes(t, func(t *testing.T, g, original *gatewayProcess, _ bool) {
		identity := func(g *gatewayProcess) [3]string {
			page, err := g.openLUN(target, 0, "").InquiryPage(t.Context(), 0x83)
			naa := g.show("v").NAA
			if !strings.Contains(fmt.Sprintf("%x", page), naa) {
				t.Errorf("page 83h lacks %s: %v", naa, err)
			}
			snapshot := g.snapshots("v")[0].NAA
			g.wantNAA(1, snapshot)
			wantWords(t, g.run("bucket", "inspect", g.show("v").Bucket, "--output", "json"), snapshot)
			return [3]string{naa, must(t, "iscsi-inq", "-e", "1", "-c", "128", g.url(target, 0)), snapshot}
		}
		original.run("volume", "import", original.putFile("image", "data"), "v", "--format", "raw")
		original.run("target", "create", target)
		original.run("lun", "map", target, "v", "--read-only")
		original.run("snapshot", "create", "v@s")
		original.run("lun", "map", target, "v@s")
		original.run("volume", "set", "v", "--max-iops", "500", "--burst", "1m")
		settings, copied := original.putFile("site.json", original.run("config", "export")), filepath.Join(g.dir, "copy")
		must(t, "cp", "-a", strings.TrimPrefix(original.bucket(), "file://"), copied)
		restore := func(g *gatewayProcess, flags ...string) [3]string {
			g.run(append([]string{"volume", "restore", "--from", "file://" + copied, "--all"}, flags...)...)
			g.run("config", "import", settings)
			if v := g.show("v"); !v.Mappings[0].ReadOnly || v.Limits != (api.Limits{MaxIOPS: 500, BurstSeconds: 60}) {
				t.Errorf("the settings were not imported: %+v", v)
			}
			return identity(g)
		}
		was, renewed := identity(original), restore(g, "--new-identity")
		if was[0] == renewed[0] || was[1] == renewed[1] || was[2] == renewed[2] {
			t.Errorf("the copy has the identity %q of %q", renewed, was)
		}
		third := newGateway(t, "--open").start()
		restore(third)
		third.kill()
		if got := identity(third.start()); got != renewed {
			t.Errorf("after another restore and a restart: %q, want %q", got, renewed)
		}
	})
}

func TestImportWithLastRelease(t *testing.T) {
	importWithRelease(t, testtier.LastRelease().Binary(t))
}

// Release 0.6.0 is the last whose plain imports do not use passes.
func TestImportWithoutPlainPasses(t *testing.T) {
	importWithRelease(t, testtier.MustRelease("0.6.0").Binary(t))
}

func importWithRelease(t *testing.T, released string) {
	t.Parallel()
	g := newGateway(t, "--open")
	disk := string(bytes.Repeat(halfImage, 2))
	image := g.putFile("image", disk)
	importWith := func(program, name string) {
		t.Helper()
		r := execute(t, g.env, program, "volume", "import", image, name, "--format", "raw", "--api", g.api())
		if r.code != exitOK || g.run("volume", "export", name, "-") != disk || len(g.snapshots(name)) > 0 {
			t.Fatalf("volume %s: %+v", name, r)
		}
	}
	g.program = released
	g.start()
	importWith(binary, "older-gateway")
	g.stop()
	g.program = binary
	g.start()
	importWith(binary, "older-level")
	g.run("upgrade", "finalize")
	importWith(released, "older-command")
	if status, reply := g.callAPI("POST", "/v1/volumes/interrupted/import", `{"source":"disk","source_bytes":8388608,"plain":true}`); status != 200 {
		t.Fatal(reply)
	}
	importWith(released, "interrupted")
}

// killImport kills an import once some of its disk is in the bucket, and returns the whole disk.
func (g *gatewayProcess) killImport(name string) []byte {
	disk := bytes.Repeat(halfImage, 40) // more than a stream reads ahead
	_, _ = rand.Read(disk[:8<<20])
	cmd := exec.CommandContext(g.t.Context(), g.program, "volume", "import", "-", name, "--format", "raw", "--api", g.api())
	cmd.Env = g.env
	pipe, err := cmd.StdinPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		g.t.Fatal(err)
	}
	_, _ = pipe.Write(disk[:76<<20])
	g.until("data is in the bucket", func() error {
		if _, reply := g.callAPI("GET", "/v1/volumes/"+name, ""); !strings.Contains(reply, `"importing"`) || g.show(name).ObjectBytes < 4<<20 {
			return errors.New(reply)
		}
		return nil
	})
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	return disk
}
