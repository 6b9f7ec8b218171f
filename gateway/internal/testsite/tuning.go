package testsite

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"testing"
)

// These settings save real time, and change nothing that a simulated gateway can observe.

// Main is the TestMain of a package that simulates sites.
func Main(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400) // simulated sites have small heaps and make much garbage
	}
	// The post-quantum key exchange takes a fifth of each handshake. End-to-end tests keep it.
	if err := os.Setenv("GODEBUG", "tlsmlkem=0,"+os.Getenv("GODEBUG")); err != nil {
		panic(err)
	}
	m.Run()
}

// KeepFilesInMemory puts the test's temporary directories on tmpfs, unless the user has chosen a place.
// Each lease renewal syncs three Raft logs, and a simulated crash does not depend on those syncs.
func KeepFilesInMemory(t *testing.T) {
	const tmpfs, needed = "/dev/shm", 1 << 30
	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(tmpfs, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < needed {
		return
	}
	if dir, err := os.MkdirTemp(tmpfs, "isergate-sim-"); err == nil {
		t.Cleanup(func() { NoError(t, os.RemoveAll(dir)) })
		t.Setenv("TMPDIR", dir)
	}
}

// tuneForCampaign prepares the runtime for a seed during which no garbage is collected.
func tuneForCampaign() {
	if os.Getenv("GOGC") == "off" {
		useHugePages()
		startWithLargeStacks()
	}
}

// useHugePages marks the addresses that the heap will use next. It allocates them in pieces, because
// Go zeroes the whole of an allocation that overlaps used memory, which would map it in small pages.
var useHugePages = sync.OnceFunc(func() {
	for range 40 {
		_ = syscall.Madvise(make([]byte, 64<<20), syscall.MADV_HUGEPAGE) // without them, seeds are only slower
	}
	debug.FreeOSMemory()
})

// startWithLargeStacks spares short-lived goroutines the repeated growth of their stacks. Go sizes
// new stacks by the average that the last collection has seen.
func startWithLargeStacks() {
	var parked, ended sync.WaitGroup
	release := make(chan struct{})
	for range 4 * runtime.NumGoroutine() {
		parked.Add(1)
		ended.Go(func() {
			var frame [28 << 10]byte
			parked.Done()
			<-release
			runtime.KeepAlive(&frame)
		})
	}
	parked.Wait()
	runtime.GC()
	close(release)
	ended.Wait()
}
