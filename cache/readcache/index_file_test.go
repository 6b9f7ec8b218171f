package readcache

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// Whatever the index file says, the disk returns no wrong data and stays usable.
func FuzzIndexFile(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{8: 1, 24: 1}) // two lines swapped
	f.Add([]byte{8: 1})        // one line twice
	f.Add([]byte{0: 1, 12: 0xff, 14: 0xff, 28: 3, 300: 1})
	f.Fuzz(func(t *testing.T, flips []byte) {
		mem := vfs.NewMem()
		v := openDisk(t, mem, 8)
		writeLines(v, 0, 8, Written)
		v.d.c.Close()
		index, err := vfs.ReadFile(mem, diskPath+".index", pageBytes)
		if err != nil {
			t.Fatal(err)
		}
		for i, b := range flips {
			index[i%len(index)] ^= b
		}
		le.PutUint64(index[sumOffset:], indexSum(index, 1))
		if err := vfs.WriteFile(mem, diskPath+".index", index, 0o600); err != nil {
			t.Fatal(err)
		}
		v = openDisk(t, mem, 8)
		for line := range uint64(16) {
			found(t, v, line*LineSectors, 8, 1)
			writeLines(v, line, 1, Written)
			wantLines(t, v, line, 1, 1)
		}
	})
}

// writeFullIndex creates a cache that one volume fills. Its data file is sparse.
func writeFullIndex(b *testing.B, path string, size int64, id uuid.UUID) {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		b.Fatal(err)
	}
	if err := os.Truncate(path, size); err != nil {
		b.Fatal(err)
	}
	d := open(b, Options{}).OpenDisk(vfs.OS(), path, size)
	v := d.Volume(id)
	d.mu.Lock()
	for s := uint32(1); s <= d.index.slots; s++ {
		d.index.assign(s, v.number, s, listProbation)
		d.index.setBlocks(s, 0xffff)
	}
	d.mu.Unlock()
	d.c.Close()
}

func BenchmarkOpen2TB(b *testing.B) {
	const size = 2e12
	path := filepath.Join(b.TempDir(), "lines")
	writeFullIndex(b, path, size, vol)
	for b.Loop() {
		d := open(b, Options{}).OpenDisk(vfs.OS(), path, size)
		if u := d.Usage(); u.Used != slotsIn(size)*lineBytes {
			b.Fatalf("%+v", u)
		}
		d.c.Close()
	}
	b.ReportMetric(float64(IndexBytes(size))/float64(slotsIn(size)), "B/line")
}

// BenchmarkServe2TB times the gateway $ISERGATE_BINARY from its start to the end of the first iSCSI
// read, with the index of a full 2 TB cache that is not in the page cache.
func BenchmarkServe2TB(b *testing.B) {
	const size, target = 2e12, "iqn.2026-11.com.example:target"
	binary, dir := os.Getenv("ISERGATE_BINARY"), b.TempDir()
	if binary == "" {
		b.Skip("ISERGATE_BINARY is not set")
	}
	check := func(err error) {
		if b.Helper(); err != nil {
			b.Fatal(err)
		}
	}
	run := func(program string, args ...string) []byte {
		cmd := exec.Command(program, args...)
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		check(err)
		return out
	}
	ask := func(into any, args ...string) {
		check(json.Unmarshal(run(binary, append(args, "--output", "json", "--api", "unix:"+dir+"/data/api.sock")...), into))
	}
	serve := func(use func(lun string)) {
		cmd := exec.CommandContext(b.Context(), binary, "serve", "--config", dir+"/config", "--data-dir", dir+"/data",
			"--bucket", "file://"+dir+"/bucket", "--portal", "127.0.0.1:0", "--open", "--log-level", "error")
		cmd.Stderr = os.Stderr
		check(cmd.Start())
		var status struct{ Portals []struct{ Listen string } }
		ask(&status, "status", "--wait", "30s")
		use("iscsi://" + status.Portals[0].Listen + "/" + target + "/0")
		check(cmd.Process.Signal(os.Interrupt))
		check(cmd.Wait())
	}
	var volume struct {
		UUID  uuid.UUID
		Cache struct {
			Resident int64 `json:"resident_bytes"`
		}
	}
	check(os.WriteFile(dir+"/config", []byte("cache: {journal: 512MiB, read_cache: 2000000000000}"), 0o600))
	serve(func(lun string) {
		ask(&volume, "volume", "create", "v", "--size", "2TiB", "--ack", "object", "--target", target, "--lun", "0")
		run("qemu-io", "-f", "raw", "-c", "write -P 7 0 4k", lun)
	})
	writeFullIndex(b, dir+"/data/readcache", size, volume.UUID)
	index, err := os.Open(dir + "/data/readcache.index")
	check(err)
	defer index.Close()
	for b.Loop() {
		check(unix.Fadvise(int(index.Fd()), 0, 0, unix.FADV_DONTNEED))
		serve(func(lun string) {
			run("qemu-io", "-f", "raw", "-c", "read -P 7 0 4k", lun)
			b.StopTimer()
			if ask(&volume, "volume", "show", "v"); volume.Cache.Resident < size*0.98 {
				b.Fatalf("only %d bytes are cached", volume.Cache.Resident)
			}
		})
		b.StartTimer()
	}
}
