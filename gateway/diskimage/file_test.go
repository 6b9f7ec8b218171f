package diskimage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// prelude makes "base", a sparse raw disk, and defines what the scripts of the tests use.
const prelude = `seq 30000 >base; truncate -s 3150000 base; seq 9000 >>base; truncate -s 5243392 base
to() { f=$1; shift; qemu-img convert -f raw -O $f "$@" base image; }
qcow2() { to qcow2 "$@"; }
io() { qemu-io -t unsafe "$@"; }
overlay() { f=$1; shift; mv image lower; qemu-img create -f qcow2 -b lower -F $f "$@" image 7M; io -c 'write 5k 1k' -c 'write -z 64k 64k' image; }
poke() { printf "$3" | dd of=$1 bs=1 seek=$2 conv=notrunc; }
pack() { mv image want; "$@" <want >image; }
ova() {
	for d; do qemu-img convert -f raw -O vmdk -o subformat=streamOptimized base $d; done
	{ echo '<Envelope xmlns:ovf="x"><References>'; printf '<File ovf:href="%s"/>' "$@"; echo '</References></Envelope>'; } >vm.ovf
	for d; do echo "SHA256($d)= $(sha256sum <$d | cut -c-64)"; done >vm.mf
	tar -cf image vm.ovf vm.mf "$@"; cp $1 want
}
`

// makeImage runs a script that makes the file "image", and returns its path. The script may make
// that a symbolic link to choose the image's name, and "want" if QEMU cannot read the image.
func makeImage(t testing.TB, script string) string {
	t.Helper()
	testtier.Need(t, "qemu-img", "qemu-io", "qemu-nbd", "xz", "zstd", "bzip2", "lz4", "mkfs.ext4")
	cmd := exec.Command("sh", "-ec", prelude+script)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return filepath.Join(cmd.Dir, "image")
}

var follow = LoadOptions{Options: Options{FollowBacking: true}}

func stated(format string) LoadOptions { return LoadOptions{Options: Options{Format: format}} }

func openFile(t testing.TB, path string) *os.File {
	t.Helper()
	if name, err := os.Readlink(path); err == nil {
		path = filepath.Dir(path) + "/" + name
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// pipeFrom returns a pipe that delivers a file.
func pipeFrom(t testing.TB, path string) *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	f := openFile(t, path)
	go func() {
		_, _ = io.Copy(w, f) // the reader may refuse it
		_, _ = w.Close(), f.Close()
	}()
	return r
}

// transfer sends an image through a sparse stream, as an import does, and writes it to a raw file.
func transfer(t *testing.T, f *os.File, o LoadOptions, raw string) error {
	image, err := Load(t.Context(), f, o)
	if err != nil {
		return err
	}
	defer image.Close()
	var sent bytes.Buffer
	failed := WriteSparse(t.Context(), &sent, image)
	received, err := ReadSparse(&sent)
	if err == nil {
		err = WriteFile(t.Context(), raw, received)
	}
	if (err == nil) != (failed == nil) {
		t.Errorf("the sender says %v, and the receiver %v", failed, err)
	}
	return failed
}

// compare checks a transfer with QEMU's reading of the image.
func compare(path string) error {
	want := filepath.Dir(path) + "/want"
	if _, err := os.Stat(want); err != nil {
		want = path
	}
	if name, err := os.Readlink(want); err == nil {
		want = filepath.Dir(path) + "/" + name
	}
	if out, err := exec.Command("qemu-img", "compare", "-F", "raw", want, path+".raw").CombinedOutput(); err != nil || bytes.Contains(out, []byte("mismatch")) {
		return fmt.Errorf("qemu-img compare: %v: %s", err, out)
	}
	return nil
}

func wantEqual(t *testing.T, open func(testing.TB, string) *os.File, script string, o LoadOptions) {
	t.Helper()
	path := makeImage(t, script)
	err := transfer(t, open(t, path), o, path+".raw")
	if err == nil {
		err = compare(path)
	}
	if err != nil {
		t.Errorf("%s: %v", script, err)
	} else if info, _ := os.Stat(path + ".raw"); info.Sys().(*syscall.Stat_t).Blocks*512 > 1<<20 {
		t.Errorf("%s: the result is not sparse", script)
	}
}

func wantRefused(t *testing.T, open func(testing.TB, string) *os.File, script string, o LoadOptions, want string) {
	t.Helper()
	path := makeImage(t, script)
	if err := transfer(t, open(t, path), o, path+".raw"); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %q", script, err, want)
	}
	if left, _ := filepath.Glob(path + ".raw*"); left != nil {
		t.Errorf("%s: left %s", script, left)
	}
}

const (
	fixedVHD    = "to vpc -o subformat=fixed,force_size=on; "
	flatVMDK    = "to vmdk -o subformat=monolithicFlat; "
	streamVMDK  = "to vmdk -o subformat=streamOptimized; "
	vmdkOverlay = "mv image lower; qemu-img create -f vmdk -b lower -F vmdk -o zeroed_grain=on image; io -c 'write 5k 1k' -c 'write -z 64k 64k' image; "
	// Two extents, with data on both sides of their boundary.
	splitVMDK = "qemu-img create -f vmdk -o subformat=twoGbMaxExtent%s image 2049M; io -c 'write 2097100k 100k' image; "
	// As VMware exports it: the footer locates the tables.
	footerVMDK = streamVMDK + `n=$(wc -c <image); head -c 512 image >header; truncate -s +512 image; cat header >>image; truncate -s +512 image
		poke image $n '\1\0\0\0\0\0\0\0\0\0\0\0\3'; poke image 56 '\377\377\377\377\377\377\377\377'; `
	// ESXi's two kinds of snapshot, which qemu-img cannot create. Each has one grain in "delta".
	esxiSnapshot = flatVMDK + `mv image lower; snapshot() {
		printf '# Disk DescriptorFile\nversion=1\nCID=1\nparent%s\ncreateType="%s"\nparentFileNameHint="lower"\nRW 10241 %s "delta"\nddb.a = "1"\n' $(grep -a ^CID lower) $1 $2 >image; }
		`
	vmfsSparse = esxiSnapshot + `snapshot vmfsSparse VMFSSPARSE; poke delta 0 'COWD\1\0\0\0\3\0\0\0\1\50\0\0\1\0\0\0\4\0\0\0\3\0\0\0\46'
		poke delta 2048 '\5'; poke delta 2600 '\45'; poke delta 18944 data; truncate -s 19456 delta; `
	seSparse = esxiSnapshot + `snapshot seSparse SESPARSE; poke delta 0 '\276\272\376\312\0\0\0\0\1\0\0\0\2\0\0\0\1\50'
		for field in 24:10 32:100 80:1 128:2 136:1 144:3 192:103 1031:20 1551:60 1559:40; do poke delta ${field%:*} "\\${field#*:}"; done
		poke delta 512 '\376\312\376\312'; poke delta 34304 data; truncate -s 38400 delta; `
	// File systems of 4 MiB, as far as their size goes.
	xfsHead  = `truncate -s 4M image; poke image 0 'XFSB\0\0\20\0\0\0\0\0\0\0\4'; `
	ntfsHead = `truncate -s 4M image; poke image 3 'NTFS    \0\2'; poke image 40 '\377\37'; `
	// One partition from 1 MiB to 5 MiB.
	withMBR = `dd if=/dev/zero of=base bs=512 count=1 conv=notrunc; poke base 450 '\203\0\0\0\0\10\0\0\0\40'; poke base 510 '\125\252'; `
)

func TestImagesReadAsInQEMU(t *testing.T) {
	t.Parallel()
	for _, script := range []string{
		"cp base image", withMBR + "cp base image", "cp base a.iso; ln -s a.iso image",
		"mkfs.ext4 -q image 4M", xfsHead, ntfsHead,
		"qcow2", "qcow2 -o compat=0.10", "qcow2 -c", "qcow2 -c -o cluster_size=512", "qcow2 -c -o compression_type=zstd",
		"qcow2 -c -o cluster_size=2M", "qcow2 -o extended_l2=on", "qcow2 -o preallocation=metadata",
		"qcow2; qemu-img snapshot -c old image; io -c 'write 0 1k' image", "qcow2; mv image a.img; ln -s a.img image",
		"qemu-img create -f qcow2 -o cluster_size=2M image 8M; io -c 'write 1M 4k' image",
		"to vmdk", streamVMDK, footerVMDK, footerVMDK + "mv image want; cp want a.vmdk; tar -cf image a.vmdk", "to vpc", "to vpc -o force_size=on", fixedVHD + "cp base want",
		"to vhdx", "to vhdx -o subformat=fixed,block_size=1M", "to vdi", "to vdi -o static=on",
		"qemu-img create -f vhdx -o block_size=1M image 4100M; io -c 'write 4194300k 8k' image; qemu-img create -f qcow2 want 4100M; io -c 'write 4194300k 8k' want",
		"ova disk.vmdk", "ova disk.vmdk; gzip disk.vmdk; tar -cf image disk.vmdk.gz", "to vhdx; mv image a.vhdx; tar -cf image a.vhdx; cp base want",
		"cp base want; cp base disk.raw; tar -cf image base disk.raw",
	} {
		wantEqual(t, openFile, script, LoadOptions{})
	}
}

func TestStreamsReadAsInQEMU(t *testing.T) {
	t.Parallel()
	for _, script := range []string{
		"cp base image", "cp base image; pack gzip -1", "cp base image; pack xz -0", "cp base image; pack zstd", "cp base image; pack bzip2 -1",
		withMBR + "cp base image; pack zstd", "cp base want; { head -c 1000 base | gzip; tail -c +1001 base | gzip; } >image",
		fixedVHD + "pack zstd; cp base want", "truncate -s 4M base; " + fixedVHD + "pack zstd; cp base want",
		"qcow2", "qcow2; pack zstd", streamVMDK + "pack gzip", "ova disk.vmdk; gzip <image >a; mv a image",
		"cp base want; cp base disk.raw; tar -Sczf image disk.raw", "cp base want; cp base disk.raw; tar --posix -Scf image disk.raw",
	} {
		wantEqual(t, openFile, script, LoadOptions{})
		wantEqual(t, pipeFrom, script, LoadOptions{})
	}
}

func TestImagesWithOtherFiles(t *testing.T) {
	t.Parallel()
	const linked = "mkdir -p real/100 real/101 other/100; qcow2; mv image real/100/base; qemu-img create -f qcow2 other/100/base 8M; ln -s ../real/101 other/101; "
	for _, script := range []string{
		"cp base image; overlay raw", "qcow2 -o cluster_size=512; overlay qcow2", "to vmdk; overlay vmdk",
		"qcow2 -c -o extended_l2=on,cluster_size=128k; overlay qcow2 -o extended_l2=on,cluster_size=16k",
		linked + "qemu-img create -f qcow2 -b ../100/base -F qcow2 real/101/vm; ln -s other/101/vm image",
		linked + "qemu-img create -f qcow2 -b other/101/../100/base -F qcow2 image",
		flatVMDK, fmt.Sprintf(splitVMDK, "Sparse"), fmt.Sprintf(splitVMDK, "Flat"), "to vmdk; " + vmdkOverlay, vmfsSparse, seSparse,
		flatVMDK + `cp base want; sed -i 's/monolithicFlat/vmfs/; s/^RW \(.*\) FLAT \(.*\) 0/RDONLY \1 VMFS \2/; s/$/\r/' image`,
	} {
		wantEqual(t, openFile, script, follow)
		wantRefused(t, openFile, script, LoadOptions{}, "--follow-backing")
	}
	wantRefused(t, pipeFrom, flatVMDK, follow, "in a directory")
}

func TestChosenDiskAndStatedFormat(t *testing.T) {
	t.Parallel()
	wantEqual(t, openFile, "ova a.vmdk; io -c 'write 0 1k' -f raw base; to vmdk; mv image b.vmdk; tar -cf image a.vmdk b.vmdk; cp base want", LoadOptions{Disk: "b.vmdk"})
	wantEqual(t, openFile, "qcow2; pack gzip", stated(Qcow2))
	wantEqual(t, openFile, "to vpc", stated("vpc"))
	for _, open := range []func(testing.TB, string) *os.File{openFile, pipeFrom} {
		for _, script := range []string{"gzip <base >a.gz; ln -s a.gz image", "qcow2", fixedVHD, withMBR + "head -c 4000001 base >image"} {
			path := makeImage(t, script)
			err := transfer(t, open(t, path), stated(Raw), path+".raw")
			if err != nil || exec.Command("cmp", path, path+".raw").Run() != nil {
				t.Errorf("%s: the bytes have changed with the format raw: %v", script, err)
			}
		}
	}
}

func TestTruncatedImages(t *testing.T) {
	t.Parallel()
	// A cut removes data, or what shows that the image is complete.
	for _, c := range []struct {
		script, file string
		cuts         []string
	}{
		{withMBR + "cp base image", "image", []string{"-1", "4M", "512"}},
		{"mkfs.ext4 -q image 4M", "image", []string{"-1K"}},
		{xfsHead, "image", []string{"-4K"}},
		{ntfsHead, "image", []string{"-1K"}},
		{"qcow2", "image", []string{"50", "1000", "-1", "-64K"}},
		{"qcow2 -c", "image", []string{"340000"}},
		{"qcow2 -o preallocation=metadata", "image", []string{"-2M"}},
		{"qcow2 -o extended_l2=on", "image", []string{"-1"}},
		{"qcow2; overlay qcow2", "lower", []string{"-1"}},
		{withMBR + "cp base image; overlay raw", "lower", []string{"-1", "4M"}},
		{"to vmdk", "image", []string{"100", "4K", "-1", "-64K"}},
		{streamVMDK, "image", []string{"80K"}},
		{footerVMDK, "image", []string{"-512", "80K"}},
		{vmfsSparse, "delta", []string{"-512", "2560"}},
		{seSparse, "delta", []string{"-512"}},
		{flatVMDK, "image-flat", []string{"-512"}},
		{fmt.Sprintf(splitVMDK, "Sparse"), "image-s001", []string{"-512"}},
		{fmt.Sprintf(splitVMDK, "Sparse"), "image-s002", []string{"-512", "0"}},
		{fmt.Sprintf(splitVMDK, "Sparse") + "sed -i '/s002/,$d' image", "image", []string{"+0"}},
		{"to vpc", "image", []string{"-1", "-512", "-1M"}},
		{fixedVHD + "mv image a.vhd; ln -s a.vhd image", "a.vhd", []string{"-512", "1M"}},
		{fixedVHD + "head -c 4M image | gzip >a.vhd.gz; rm image; ln -s a.vhd.gz image", "a.vhd.gz", []string{"+0"}},
		{"to vhdx -o block_size=1M", "image", []string{"100K", "-512"}},
		{"to vdi", "image", []string{"-512"}},
		{"ova a.vmdk", "image", []string{"-20K", "2K"}},
		{"ova a.vmdk b.vmdk; tar -cf image vm.ovf a.vmdk", "image", []string{"+0"}},
		{withMBR + "head -c 4M base | zstd >image", "image", []string{"+0"}},
		{"qcow2; pack gzip", "image", []string{"-1"}},
		{"xz -0 <base | gzip >image", "image", []string{"-1"}},
	} {
		for _, cut := range c.cuts {
			wantRefused(t, openFile, fmt.Sprintf("%s\ntruncate -c -s %s %s", c.script, cut, c.file), follow, "truncated")
		}
	}
	wantRefused(t, pipeFrom, withMBR+"head -c 4M base >image", follow, "truncated")
	wantRefused(t, pipeFrom, "tail -c 4000001 base >image", follow, "truncated")
}

func TestUnusableImages(t *testing.T) {
	t.Parallel()
	var none LoadOptions
	for _, c := range []struct {
		script, want string
		LoadOptions
	}{
		{": >image", "empty", none},
		{": | gzip >image", "empty", none},
		{"mkdir image", "not a file", none},
		{"cp base image", "not qcow2", stated(Qcow2)},
		{"to vmdk", "not vhdx", stated("vhdx")},
		{"cp base image", "unknown format", stated("ova")},
		{"qcow2; overlay qcow2; rm lower; mkfifo lower", "not a file", follow},
		{"qcow2; overlay qcow2; rm lower", "no such file", follow},
		{"qcow2; overlay qcow2; cp image lower", "loop", follow},
		{"qcow2; overlay qcow2; cp base lower", "overlay states", follow},
		{"cp base image; overlay raw; echo '<html>Not Found</html>' >lower", "text that begins", follow},
		{"qcow2 -o data_file=data", "external data file", follow},
		{`qcow2; poke image 79 '\2'`, "corrupt", none},
		{`qcow2; poke image 78 '\1'`, "unknown qcow2 feature", none},
		{`qcow2; poke image 35 '\2'`, "encrypted", none},
		{"to qcow", "version", none},

		// QEMU reads each of these as a disk, and gets it wrong.
		{fmt.Sprintf(splitVMDK, "Sparse") + "mv image-s001 image", "one extent", none},
		{fmt.Sprintf(splitVMDK, "Sparse") + "cp image-s002 image-s001", "its descriptor lists", follow},
		{flatVMDK + "sed -i '/^RW/i RW 2048 ZERO' image", "unsupported type", follow},
		{`to vmdk; poke image 12 '\0\0\0\0'`, "capacity", none},
		{`to vpc; poke image 63 '\4'; poke image $(($(wc -c <image) - 449)) '\4'`, "differencing", follow},

		{`to vhdx; poke image 3211268 '\2'`, "differencing", follow},
		{`to vhdx; poke image 3211297 '\20'`, "sectors of 4096", none},
		{`to vhdx; poke image 196612 '\0\0\0\0'`, "qemu-nbd says", none},
		{"to vmdk; " + vmdkOverlay + "io -c 'write 0 1k' lower", "has changed since", follow},
		{"ova a.vmdk b.vmdk", `2 disks, ["a.vmdk" "b.vmdk"]`, none},
		{flatVMDK + "mv image a.vmdk; mv image-flat a-flat.vmdk; tar -cf image a.vmdk a-flat.vmdk", "in a directory", follow},
		{"ova a.vmdk", `no file "c"`, LoadOptions{Disk: "c"}},
		{"to vmdk", "--disk", LoadOptions{Disk: "c"}},
		{"ova a.vmdk; poke a.vmdk 70000 wrong; tar -cf image vm.ovf vm.mf a.vmdk", "manifest", none},
		{"tar -cf image base", "without a disk", none},
		{"mkdir t; cd t; touch initrd.img $(seq 200); tar -cf ../image .", "not of disks", none},
		{"gzip <base | gzip | gzip | gzip | gzip >image", "levels", none},

		{"lz4 <base >image", "lz4", none},
		{"lz4 <base | gzip >image", "lz4", none},
		{"to qed", "QED", none},
		{"to parallels", "Parallels", none},
		{`cp base image; poke image 0 'PK\3\4'`, "zip", none},
		{`cp base image; poke image 0 'VMA\0'`, "vma extract", none},
		{`cp base image; poke image 0 '\n<!DOCTYPE html>'`, "web page", none},
		{`echo '<?xml version="1.0"?><Error><Code>AccessDenied</Code></Error>' >image`, "XML", none},
		{"echo '404: Not Found' >image", `text that begins with "404: Not Found`, none},
		{"cp base a.img.br; ln -s a.img.br image", "name ends in .br", none},
		{"cp base a.QCOW2; ln -s a.QCOW2 image", "name ends in .qcow2", none},
		{"gzip <base >a.vmdk.gz; ln -s a.vmdk.gz image", "name ends in .vmdk", none},
		{"cp base a.raw.part; ln -s a.raw.part image", "not finished", none},
		{"cp base a-flat.vmdk; ln -s a-flat.vmdk image", "descriptor", none},
	} {
		wantRefused(t, openFile, c.script, c.LoadOptions, c.want)
	}
}

// The gateway calls Open, and must never run a program on an upload.
func TestOpenRunsNoProgram(t *testing.T) {
	t.Parallel()
	for _, script := range []string{"to vmdk", "to vdi", "to vhdx", "to vpc", fixedVHD, "ova a.vmdk", "gzip <base >image", "to vmdk; overlay vmdk"} {
		if _, err := Open(openFile(t, makeImage(t, script)), follow.Options); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "isergate volume import") {
			t.Errorf("%s: %v", script, err)
		}
	}
}

func TestWithoutToolsOrTemporarySpace(t *testing.T) {
	native := []string{makeImage(t, "qcow2"), makeImage(t, fixedVHD), makeImage(t, "zstd <base >image")}
	foreign := []string{makeImage(t, "to vmdk"), makeImage(t, "to vhdx")}
	xz, spooled := makeImage(t, "xz -0 <base >image"), makeImage(t, "qcow2; pack gzip")
	t.Setenv("PATH", "/missing")
	t.Setenv("TMPDIR", "/missing")
	for want, paths := range map[string][]string{"<nil>": native, "package qemu-utils": foreign, "package xz-utils": {xz}, "set TMPDIR": {spooled}} {
		for _, path := range paths {
			if err := transfer(t, openFile(t, path), follow, path+".raw"); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v, want %s", err, want)
			}
		}
	}
}

func FuzzOpen(f *testing.F) {
	path := filepath.Join(f.TempDir(), "image")
	for _, script := range []string{"qcow2 -c -o cluster_size=512", "qcow2 -o extended_l2=on,cluster_size=16k", flatVMDK, "to vmdk", "to vpc", fixedVHD, "ova a.vmdk", withMBR + "gzip <base >image"} {
		seed, _ := os.ReadFile(makeImage(f, "truncate -s 2k base; "+script))
		f.Add(seed[:min(len(seed), 128<<10)])
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		t.Setenv("PATH", "/missing") // the tools' parsers are not ours to fuzz
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		image, err := Load(t.Context(), openFile(t, path), LoadOptions{Options: Options{AllowInUse: true}})
		if err == nil {
			defer image.Close()
			_, _, err = SectorSize(t.Context(), image)
		}
		if err != nil && !errors.Is(err, ErrInvalid) && !strings.Contains(err.Error(), "not in PATH") {
			t.Error(err)
		}
	})
}
