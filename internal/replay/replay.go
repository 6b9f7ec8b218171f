// Package replay makes tests in simulated time repeat from a seed.
package replay

import (
	cryptorand "crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/google/uuid"
)

// Draw returns a hash of a seed and the printed parts. Unlike the next number of a shared
// generator, it does not depend on the order in which goroutines ask.
func Draw(seed uint64, parts ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(binary.BigEndian.AppendUint64(make([]byte, 0, 256), seed), parts...))
	return binary.BigEndian.Uint64(sum[:])
}

// Seed derives UUIDs, nonces, keys and retry jitter from a seed until the test ends. It affects the
// whole process, so neither the test nor its parents may be parallel.
func Seed(t *testing.T, seed uint64) {
	if os.Getenv("GOGC") == "off" { // as in .ci/replay: a collection during the test would reorder goroutines
		runtime.GC()
	}
	t.Cleanup(func() { uuid.SetRand(nil) }) // runs after cryptotest has restored the reader
	cryptotest.SetGlobalRandom(t, seed)
	cryptorand.Reader = &source{seed: seed, reads: map[read]int{}}
	uuid.SetRand(cryptorand.Reader)
}

// source derives random bytes from the simulated time, so an extra read changes no later one.
type source struct {
	seed  uint64
	mu    sync.Mutex
	reads map[read]int
	older map[read]int // the previous reads, which may include the current instant
}

// maxReads bounds the counts that a source keeps. Those of past instants are not needed again.
const maxReads = 1024

type read struct {
	time   int64
	length int
}

func (s *source) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := read{time.Now().UnixNano(), len(p)}
	if len(s.reads) == maxReads {
		s.older, s.reads = s.reads, map[read]int{}
	}
	s.reads[r] = max(s.reads[r], s.older[r]) + 1
	return rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, s.seed, r.time, r.length, s.reads[r]))).Read(p)
}

// Save writes a test's trace to the directory $ISERGATE_SIM_TRACES, if that is set.
func Save(t *testing.T, trace func() string) {
	if dir := os.Getenv("ISERGATE_SIM_TRACES"); dir != "" {
		if err := os.WriteFile(filepath.Join(dir, strings.ReplaceAll(t.Name(), "/", "_")), []byte(trace()), 0o600); err != nil {
			t.Error(err)
		}
	}
}
