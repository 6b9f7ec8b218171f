package diskimage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const smallDisk = 1 << 20

// inChain changes to a directory with the exports a, b and c of the snapshots of those names.
func inChain(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFull(t, "a", "a", smallDisk, Chunk{0, bytes.Repeat([]byte("a"), 4096)})
	writeOverlay(t, "b", "b", "a", smallDisk, changesOf(smallDisk, Change{sector, sector, bytes.Repeat([]byte("b"), sector)}))
	writeOverlay(t, "c", "c", "b", smallDisk, changesOf(smallDisk, Change{0, sector, nil}))
}

func TestCheckBacking(t *testing.T) {
	for _, c := range []struct{ script, overlay, file, refusal, warning string }{
		{"", "d", "c", "", ""},
		{"", "d", "b", `export of "v@b"`, ""},
		{"", "d", "typo", "no such file", ""},
		{"mkfifo pipe", "d", "pipe", "not a regular file", ""},
		{"", "c", "c", "would replace", ""},
		{"ln -s . here", "here/a", "c", "would replace", ""},
		{"rm a", "d", "c", `/a": unusable image: cannot open`, ""},
		{"cp a b", "d", "c", `export of "v@a"`, ""},
		{"truncate -s -512 b", "d", "c", "truncated", ""},
		{"qemu-io -c 'write 64k 4k' c", "d", "c", "modified since", ""},
		{"qemu-io -c 'write 64k 4k' a", "d", "c", "", "modified since"},
		{"qemu-img rebase -u -b c -F qcow2 a", "d", "c", "loop", ""},
		{"qemu-img rebase -b a -F qcow2 c; rm b", "d", "c", "", ""},
		{"qemu-img rebase -b '' c; rm a b", "d", "c", "", ""},
		{"qemu-img convert -O qcow2 c copy", "d", "copy", "", "does not record"},
		{"qemu-img convert -O raw c copy", "d", "copy", "", "does not record"},
		{"qemu-img convert -O vdi c copy", "d", "copy", "not a raw or qcow2", ""},
		{"truncate -s 2M other", "d", "other", "2097152 bytes", ""},
	} {
		t.Run(c.script, func(t *testing.T) {
			inChain(t)
			if strings.Contains(c.script, "qemu") {
				runTool(t, "qemu-img", "--version")
			}
			runTool(t, "sh", "-ec", c.script)
			b, err := CheckBacking(c.overlay, c.file, "c", smallDisk)
			if (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Fatalf("want %q, got %v", c.refusal, err)
			}
			if err == nil && ((len(b.Warnings) > 0) != (c.warning != "") || !strings.Contains(fmt.Sprint(b.Warnings), c.warning)) {
				t.Errorf("want %q, got %q", c.warning, b.Warnings)
			}
		})
	}
}

func TestBackingNameSurvivesMovesAndLinks(t *testing.T) {
	inChain(t)
	runTool(t, "sh", "-ec", "mkdir -p all/old all/x/new; mv a b c all/old; ln -s all/old/c latest; ln -s all/x/new new")
	b, err := CheckBacking("new/d", "latest", "c", smallDisk)
	succeed(t, err)
	succeed(t, changesOf(smallDisk).WriteQcow2(t.Context(), b, snapshotOrigin("d")))
	succeed(t, os.Rename("all", "moved"))
	runTool(t, "qemu-img", "compare", "moved/x/new/d", "moved/old/c")
}

func TestOpenRefusesAReplacedBackingFile(t *testing.T) {
	inChain(t)
	writeFull(t, "a", "next week's a", smallDisk)
	if _, err := readImage(t, "c"); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "next week") {
		t.Errorf("got %v", err)
	}
}

// A guest may keep a qcow2 image on its raw disk.
func TestRawBacking(t *testing.T) {
	inChain(t)
	runTool(t, "sh", "-ec", "qemu-img create -f qcow2 raw 1M; truncate -s 1M raw")
	if b, err := CheckBacking("d", "raw", "r", smallDisk); err != nil || b.format != Raw {
		t.Fatalf("%+v, %v", b, err)
	}
	err := RecordOrigin("raw", Origin{Name: "v"})
	if errors.Is(err, unix.ENOTSUP) {
		t.Skip("the file system has no extended attributes")
	}
	if _, err := CheckBacking("d", "raw", "r", smallDisk); !strings.Contains(fmt.Sprint(err), "live volume") {
		t.Errorf("an export of a volume: %v", err)
	}
	succeed(t, RecordOrigin("raw", snapshotOrigin("r")))
	writeOverlay(t, "d", "d", "r", smallDisk, changesOf(smallDisk))
	runTool(t, "qemu-img", "compare", "-F", "raw", "d", "raw")
	succeed(t, os.Chtimes("raw", time.Time{}, time.Now().Add(time.Hour)))
	if _, err := CheckBacking("e", "raw", "r", smallDisk); !strings.Contains(fmt.Sprint(err), "modified") {
		t.Errorf("a modified export: %v", err)
	}
}

func FuzzInspect(f *testing.F) {
	path := f.TempDir() + "/image"
	writeFull(f, path, "a", smallDisk)
	writeOverlay(f, path+"2", "b", "a", smallDisk, changesOf(smallDisk))
	overlay, err := os.ReadFile(path + "2")
	succeed(f, err)
	f.Add(overlay[:sector])
	f.Fuzz(func(t *testing.T, head []byte) {
		succeed(t, os.WriteFile(path, append(head, overlay[min(len(head), len(overlay)):]...), 0o600))
		if _, _, err := inspectFile(path, ""); err != nil && !errors.Is(err, ErrInvalid) {
			t.Error(err)
		}
	})
}
