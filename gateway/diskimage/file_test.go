package diskimage

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// makeImage runs a script that makes the file "image" from "base", a sparse raw disk.
func makeImage(t testing.TB, script string) string {
	if _, err := exec.LookPath("qemu-img"); err != nil && os.Getenv("ISERGATE_REQUIRE_ALL") != "1" {
		t.Skip("qemu-img is not installed")
	}
	cmd := exec.Command("sh", "-ec", `seq 30000 >base; truncate -s 3150000 base; seq 9000 >>base; truncate -s 5243392 base
qcow2() { qemu-img convert -O qcow2 "$@" base image; }
overlay() { mv image lower; qemu-img create -f qcow2 -b lower -F "$1" image 7M; qemu-io -t unsafe -c 'write 5k 1k' -c 'write -z 64k 64k' image; }
`+script)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return filepath.Join(cmd.Dir, "image")
}

// convert writes an image as path.raw.
func convert(t *testing.T, path string, o Options) error {
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	image, err := Open(f, o)
	if err != nil {
		return err
	}
	defer image.Close()
	return WriteFile(t.Context(), path+".raw", image)
}

func TestImagesReadAsInQEMU(t *testing.T) {
	for _, script := range []string{
		"cp base image", "qcow2", "qcow2 -o compat=0.10", "qcow2 -c", "qcow2 -c -o cluster_size=512",
		"qcow2 -c -o compression_type=zstd", "qcow2 -c -o cluster_size=2M", "qcow2 -o extended_l2=on",
		"qcow2 -o preallocation=metadata", "qcow2; qemu-img snapshot -c old image; qemu-io -c 'write 0 1k' image",
		"cp base image; overlay raw", "qcow2 -o cluster_size=512; overlay qcow2",
	} {
		path := makeImage(t, script)
		if err := convert(t, path, Options{FollowBacking: true}); err != nil {
			t.Errorf("%s: %v", script, err)
		} else if out, err := exec.Command("qemu-img", "compare", path, path+".raw").CombinedOutput(); err != nil {
			t.Errorf("%s: %s", script, out)
		} else if info, _ := os.Stat(path + ".raw"); info.Sys().(*syscall.Stat_t).Blocks*512 > 1<<20 {
			t.Errorf("%s: the result is not sparse", script)
		}
	}
}

func TestUnusableImages(t *testing.T) {
	for _, c := range []struct {
		script, want string
		Options
	}{
		{": >image", "empty", Options{}},
		{"cp base image", "not qcow2", Options{Format: Qcow2}},
		{`qcow2; printf '\377' | dd of=image bs=1 seek=62 conv=notrunc`, "internal snapshots", Options{}},
		{"qcow2; truncate -s 50 image", "truncated", Options{}},
		{"qcow2; truncate -s 1000 image", "truncated", Options{}},
		{"qcow2; truncate -s -1 image", "truncated", Options{}},
		{"qcow2 -c; truncate -s 340000 image", "truncated", Options{}},
		{"qcow2; overlay qcow2; rm lower; mkfifo lower", "--follow-backing", Options{}}, // opening it would block
		{"qcow2; overlay qcow2; truncate -s -1 lower", "truncated", Options{FollowBacking: true}},
		{"qcow2; overlay qcow2; rm lower", "no such file", Options{FollowBacking: true}},
		{"qcow2; overlay qcow2; cp image lower", "loop", Options{FollowBacking: true}},
		{"qcow2 -o data_file=data", "external data file", Options{FollowBacking: true}},
		{"qemu-img create -f vmdk image 1M", "VMDK", Options{}},
		{"qemu-img create -f vdi image 1M", "VDI", Options{}},
		{"qemu-img create -f vpc image 1M", "VHD", Options{}},
		{"qemu-img create -f vhdx image 1M", "VHDX", Options{}},
		{"gzip <base >image", "gzip", Options{}},
	} {
		path := makeImage(t, c.script)
		if err := convert(t, path, c.Options); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.script, err, c.want)
		}
		if left, _ := filepath.Glob(path + ".raw*"); left != nil {
			t.Errorf("%s: left %s", c.script, left)
		}
	}
}

func FuzzOpen(f *testing.F) {
	path := makeImage(f, "truncate -s 2k base; qcow2 -c -o cluster_size=512")
	seed, _ := os.ReadFile(path)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, content []byte) {
		file, err := os.Create(path)
		if err == nil {
			_, err = file.Write(content)
		}
		if err != nil {
			t.Fatal(err)
		}
		image, err := Open(file, Options{})
		if err == nil {
			defer image.Close()
			_, err = image.Next(t.Context(), 0)
		}
		if err != nil && !errors.Is(err, ErrInvalid) {
			t.Error(err)
		}
	})
}
