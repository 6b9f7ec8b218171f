package diskimage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

func succeed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func runTool(t *testing.T, program string, args ...string) {
	t.Helper()
	testtier.Need(t, program)
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
}

func changesOf(size int64, list ...Change) Changes {
	c := Changes{Size: size, Each: func(_ context.Context, emit func(Change) error) (err error) {
		for i := 0; i < len(list) && err == nil; i++ {
			err = emit(list[i])
		}
		return err
	}}
	for _, x := range list {
		c.DataBytes += int64(len(x.Data))
	}
	return c
}

func snapshotOrigin(id string) Origin { return Origin{Name: "v@" + id, SnapshotUUID: id} }

// writeFull writes the export of the snapshot id.
func writeFull(t testing.TB, path, id string, size int64, chunks ...Chunk) {
	t.Helper()
	succeed(t, Pieces{size, func(_ context.Context, emit func(Chunk) error) (err error) {
		for _, c := range chunks {
			err = errors.Join(err, emit(c))
		}
		return err
	}}.WriteQcow2(t.Context(), path, snapshotOrigin(id)))
}

// writeOverlay writes the export of the snapshot id on that of the snapshot since.
func writeOverlay(t testing.TB, path, id, since string, sinceSize int64, c Changes) {
	t.Helper()
	file, err := FindExport(path, since)
	succeed(t, err)
	b, err := CheckBacking(path, file, since, sinceSize)
	succeed(t, err)
	succeed(t, c.WriteQcow2(t.Context(), b, snapshotOrigin(id)))
}

func readImage(t *testing.T, path string) ([]byte, error) {
	f, err := Open(openFile(t, path), Options{FollowBacking: true})
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var disk bytes.Buffer
	err = WriteRaw(t.Context(), &disk, f)
	return disk.Bytes(), err
}

// The changes are single sectors and up, in random order, around the end of the first L2 table.
func TestWrittenChainsReadAsTheirDisk(t *testing.T) {
	dir, source := t.TempDir(), rand.NewChaCha8([32]byte{1})
	random, disk := rand.New(source), make([]byte, 16<<20+3*sector)
	_, _ = source.Read(disk[15<<20:])
	path := filepath.Join(dir, "00:00.qcow2") // QEMU takes such a name for a URL
	writeFull(t, path, "0", int64(len(disk)), Chunk{15<<20 + sector, disk[15<<20+sector:][:MaxChunk]}, Chunk{16 << 20, disk[16<<20:]}, Chunk{15 << 20, disk[15<<20:][:sector]})
	runTool(t, "qemu-img", "check", path)
	for i := 1; i <= 4; i++ {
		before := int64(len(disk))
		disk = append(disk, make([]byte, random.IntN(600)*sector)...)
		var list []Change
		for off := int64(15 << 20); off < int64(len(disk)); {
			x := Change{Offset: off, Length: min((1+random.Int64N(1<<random.IntN(9)))*sector, int64(len(disk))-off)}
			off += x.Length
			switch content := disk[x.Offset:off]; random.IntN(5) {
			case 0:
				_, _ = source.Read(content)
				x.Data = content
			case 1:
				clear(content)
			case 2:
				clear(content)
				x.Data = content
			default:
				continue
			}
			list = append(list, x)
		}
		list = append(list, list[:5]...)
		random.Shuffle(len(list), func(a, b int) { list[a], list[b] = list[b], list[a] })
		path = filepath.Join(dir, fmt.Sprintf("00:%02d.qcow2", i))
		writeOverlay(t, path, fmt.Sprint(i), fmt.Sprint(i-1), before, changesOf(int64(len(disk)), list...))
		runTool(t, "qemu-img", "check", path)
	}
	succeed(t, os.WriteFile(dir+"/want", disk, 0o600))
	runTool(t, "qemu-img", "compare", "-F", "raw", path, dir+"/want")
	if got, err := readImage(t, path); err != nil || !bytes.Equal(got, disk) {
		t.Errorf("Open reads another disk: %v", err)
	}
}

// The overlay has more clusters than one refcount block counts.
func TestOverlayOfTheLargestVolume(t *testing.T) {
	const size = 64 << 40
	dir, ones, twos := t.TempDir(), bytes.Repeat([]byte{1}, 4096), bytes.Repeat([]byte{2}, sector)
	writeFull(t, dir+"/full", "0", size, Chunk{size - 4096, ones})
	list := []Change{{size - sector, sector, twos}, {size - 4096, sector, nil}}
	for i := range int64(6200) {
		list = append(list, Change{i << overlayClusterBits, sector, twos})
	}
	allocated := testing.AllocsPerRun(1, func() { writeOverlay(t, dir+"/next", "1", "0", size, changesOf(size, list...)) })
	runTool(t, "qemu-img", "check", dir+"/next")
	runTool(t, "qemu-io", "-r", "-c", fmt.Sprint("read -P 0 ", size-4096, " 512"), "-c", fmt.Sprint("read -P 1 ", size-3584, " 3k"),
		"-c", fmt.Sprint("read -P 2 ", size-sector, " 512"), "-c", "read -P 2 16k 512", dir+"/next")
	info, err := os.Stat(dir + "/next")
	succeed(t, err)
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; used > 6200<<overlayClusterBits || allocated > 3*6200 {
		t.Errorf("the overlay uses %d bytes, and took %.0f allocations", used, allocated)
	}
	if err := (Pieces{Size: 1 << 62}).WriteQcow2(t.Context(), dir+"/larger", Origin{}); !errors.Is(err, ErrInvalid) {
		t.Errorf("an impossible size: %v", err)
	}
}

// fillingFile fails one write, as a disk does that is full for a moment.
type fillingFile struct {
	*os.File
	writesLeft int
}

func (f *fillingFile) WriteAt(p []byte, off int64) (int, error) {
	if f.writesLeft--; f.writesLeft == -1 {
		return 0, syscall.ENOSPC
	}
	return f.File.WriteAt(p, off)
}

func TestEveryFailedWriteFailsTheImage(t *testing.T) {
	for writes, path := 0, t.TempDir()+"/image"; ; writes++ {
		file, err := os.Create(path)
		succeed(t, err)
		f := &fillingFile{file, writes}
		w := &qcow2Writer{qcow2Geometry: qcow2Geometry{1 << overlayClusterBits, 16}, file: imageFile{f, file}, size: 32 << 20, end: 2 << overlayClusterBits, tableIndex: -1}
		if err = w.put(Change{16<<20 - sector, 2 * sector, make([]byte, 2*sector)}); err == nil {
			err = w.finish(stamp{Backing: "lower"}, Raw)
		}
		succeed(t, file.Close())
		if f.writesLeft >= 0 {
			succeed(t, err)
			return
		}
		if content, _ := os.ReadFile(path); !errors.Is(err, syscall.ENOSPC) || bytes.HasPrefix(content, []byte(qcow2Magic)) {
			t.Errorf("write %d failed, and the file begins with %.4q: %v", writes, content, err)
		}
	}
}
