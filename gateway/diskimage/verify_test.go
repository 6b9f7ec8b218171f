package diskimage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// verifyImage reads an image as an import does.
func verifyImage(t *testing.T, path string, allowModified bool) (Verification, error) {
	f, err := Open(openFile(t, path), Options{FollowBacking: true, AllowModified: allowModified})
	if err != nil {
		return Verification{}, err
	}
	defer f.Close()
	err = WriteSparse(t.Context(), io.Discard, f)
	return f.Verification(), err
}

func wantVerified(t *testing.T, path string) {
	t.Helper()
	if v, err := verifyImage(t, path, false); err != nil || !v.Verified || len(v.Warnings) > 0 {
		t.Errorf("%s: %+v, %v", path, v, err)
	}
}

func wantModified(t *testing.T, path string) {
	t.Helper()
	if _, err := verifyImage(t, path, false); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "--allow-modified") {
		t.Errorf("%s: %v", path, err)
	}
	if v, err := verifyImage(t, path, true); err != nil || v.Verified || len(v.Warnings) == 0 {
		t.Errorf("%s with AllowModified: %+v, %v", path, v, err)
	}
}

// extend writes the export of the snapshot next on that of last, in files of those names. It reports
// whether that read the whole chain.
func extend(t *testing.T, last, next string) (read bool, _ error) {
	b, err := CheckBacking(next, last, last, smallDisk)
	if err != nil {
		return false, err
	}
	read = b.NeedsReading()
	change := Change{2 * sector, sector, bytes.Repeat([]byte(next), sector)[:sector]}
	return read, changesOf(smallDisk, change).WriteQcow2(t.Context(), b, snapshotOrigin(next))
}

// wantReadOnce extends the chain of inChain twice. Only the first export may read all of it.
func wantReadOnce(t *testing.T) {
	t.Helper()
	first, err := extend(t, "c", "d")
	succeed(t, err)
	second, err := extend(t, "d", "e")
	if succeed(t, err); !first || second {
		t.Errorf("the first export read the chain: %t; the second: %t", first, second)
	}
	wantVerified(t, "e")
}

// editSilently changes a file but not its modification time, as a failing disk does.
func editSilently(t *testing.T, path string, edit func([]byte)) {
	info, err := os.Stat(path)
	succeed(t, err)
	content, err := os.ReadFile(path)
	succeed(t, err)
	edit(content)
	succeed(t, errors.Join(os.WriteFile(path, content, 0o600), os.Chtimes(path, time.Time{}, info.ModTime())))
}

func flipLastA(content []byte) { content[bytes.LastIndex(content, []byte("aaaa"))] ^= 1 }

func TestModifiedChainIsRefused(t *testing.T) {
	testtier.Need(t, "qemu-img", "qemu-io")
	for _, script := range []string{
		"qemu-io -c 'write 512k 4k' a",
		"qemu-io -c 'write 2k 512' a", // the file keeps its size
		"qemu-io -c 'write -z 0 64k' a",
		"qemu-io -c 'write 512 512' b",
		"qemu-io -c 'write -z 512 512' c",
		"qemu-img resize c 2M",
		"qemu-img rebase -u -b a -F qcow2 c",
		"qemu-img rebase -u -b '' c",
		"qemu-img rebase -b '' b; qemu-io -c 'write 2k 512' b",
		"qemu-img create -f qcow2 a 1M",
	} {
		t.Run(script, func(t *testing.T) {
			inChain(t)
			runTool(t, "sh", "-ec", script+"; qemu-img create -f qcow2 -b c -F qcow2 guest")
			wantModified(t, "c")
			wantModified(t, "guest")
			if _, err := extend(t, "c", "d"); !errors.Is(err, ErrInvalid) {
				t.Errorf("the next export: %v", err)
			}
		})
	}
}

func TestChecksumSurvivesMergesAndCopies(t *testing.T) {
	testtier.Need(t, "qemu-img", "qemu-io")
	for _, script := range []string{
		"qemu-img rebase -b '' b; rm a",
		"qemu-img rebase -b '' c; rm a b",
		"qemu-img rebase -b a -F qcow2 c; rm b",
		"mv b renamed; qemu-img rebase -u -b renamed -F qcow2 c",
		"qemu-img commit b; qemu-img rebase -u -b a -F qcow2 c",
		"qemu-img convert -c -O qcow2 a packed; mv packed a",
		"for f in a b c; do cp --sparse=never $f copy; mv copy $f; done",
	} {
		t.Run(script, func(t *testing.T) {
			inChain(t)
			runTool(t, "sh", "-ec", script+"; qemu-img create -f qcow2 -b c -F qcow2 guest; qemu-io -c 'write 0 4k' guest")
			wantVerified(t, "c")
			wantReadOnce(t)
			_, err := readImage(t, "guest")
			succeed(t, err)
		})
	}
}

// An export cannot see such damage, but must not vouch for it.
func TestSilentDamageFailsTheImport(t *testing.T) {
	inChain(t)
	editSilently(t, "a", flipLastA)
	_, err := extend(t, "c", "d")
	succeed(t, err)
	wantModified(t, "a")
	wantModified(t, "d")
	writeFull(t, "a", "a", smallDisk, Chunk{0, bytes.Repeat([]byte("a"), 4096)})
	wantVerified(t, "d")
}

func TestChainWithoutChecksums(t *testing.T) {
	inChain(t)
	for _, path := range []string{"a", "b", "c"} { // reduce the stamps to those of 0.5.0
		editSilently(t, path, func(content []byte) {
			added := content[bytes.Index(content, []byte(`,"checksum"`)):]
			copy(added, strings.Repeat(" ", bytes.IndexByte(added, '}')))
		})
	}
	if v, err := verifyImage(t, "c", false); err != nil || v.Verified || v.Export != "v@c" {
		t.Errorf("%+v, %v", v, err)
	}
	wantReadOnce(t)
	runTool(t, "qemu-io", "-c", "write 512k 4k", "a")
	wantModified(t, "c")
	if _, err := extend(t, "c", "f"); !errors.Is(err, ErrInvalid) {
		t.Errorf("the next export: %v", err)
	}
}

func TestChecksumOfARawExport(t *testing.T) {
	t.Chdir(t.TempDir())
	succeed(t, os.WriteFile("a", bytes.Repeat([]byte("a"), smallDisk), 0o600))
	if err := RecordOrigin("a", snapshotOrigin("a")); errors.Is(err, errors.ErrUnsupported) {
		t.Skip("the file system has no extended attributes")
	}
	if read, err := extend(t, "a", "b"); read || err != nil {
		t.Fatalf("read the chain: %t, %v", read, err)
	}
	wantVerified(t, "a")
	wantVerified(t, "b")
	editSilently(t, "a", flipLastA)
	wantModified(t, "a")
	succeed(t, os.Chtimes("a", time.Time{}, time.Now().Add(time.Hour)))
	if v, err := verifyImage(t, "a", false); err != nil || v.Verified || len(v.Warnings) != 1 {
		t.Errorf("an edited raw image: %+v, %v", v, err)
	}
	wantModified(t, "b")
}

func TestChainChangesDuringAnExport(t *testing.T) {
	inChain(t)
	b, err := CheckBacking("d", "c", "c", smallDisk)
	succeed(t, err)
	writeFull(t, "a", "a", smallDisk, Chunk{0, make([]byte, sector)})
	wantInUse(t, "the export", changesOf(smallDisk).WriteQcow2(t.Context(), b, snapshotOrigin("d")))
	if left, _ := os.ReadDir("."); len(left) != 3 {
		t.Errorf("files: %v", left)
	}
}

// Each file has its own directory, and the relative names add up to more than a path may have.
func TestLongChain(t *testing.T) {
	t.Chdir(t.TempDir())
	path := func(night int) string { return fmt.Sprintf("%080d/disk", night) }
	const nights = 70
	for night := range nights + 1 {
		succeed(t, os.Mkdir(strings.TrimSuffix(path(night), "disk"), 0o700))
		if night == 0 {
			writeFull(t, path(0), path(0), smallDisk, Chunk{0, []byte("first")})
		} else if read, err := extend(t, path(night-1), path(night)); read || err != nil {
			t.Fatalf("night %d read the chain: %t, %v", night, read, err)
		}
	}
	wantVerified(t, path(nights))
}

// It is not parallel, because it counts for the process.
func TestIncrementalExportReadsOnlyTheChange(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFull(t, "a", "a", smallDisk, Chunk{0, bytes.Repeat([]byte("a"), smallDisk)})
	before := bytesRead(t)
	_, err := extend(t, "a", "b")
	if read := bytesRead(t) - before; err != nil || read > smallDisk/2 { // headers and tables
		t.Errorf("read %d bytes: %v", read, err)
	}
}

// Backups outlive the program, so the function must never change. The value comes from xxHash's C library.
func TestChecksumIsStable(t *testing.T) {
	inChain(t)
	e, _, err := inspectFile("c", "")
	succeed(t, err)
	if got := fmt.Sprintf("%x", e.checksum[:]); got != "57d265edcdcf7823283f8a339cc03bf3" {
		t.Errorf("got %s", got)
	}
}
