package host

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/jobs"
)

func TestMeasureMemoryAndCPU(t *testing.T) {
	m, c := machine{proc: t.TempDir()}, &config.Config{DataDir: t.TempDir()}
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(m.proc, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	measure := func(ticks string) api.Resources {
		write("stat", "cpu  "+ticks+"\ncpu0 0 0 0 0\ncpu1 0 0 0 0\n")
		return m.measure(c)
	}
	if r := m.measure(c); r.MemoryBytes != 0 || r.CPUs != 0 || len(r.Disks) != 1 {
		t.Errorf("with an empty /proc: %+v", r)
	}
	write("meminfo", "MemTotal: 4096 kB\nMemFree: 16 kB\nMemAvailable: 1024 kB\n")
	if r := measure("100 0 100 800 0"); r.MemoryBytes != 4<<20 || r.MemoryAvailableBytes != 1<<20 || r.CPUs != 2 || r.CPUBusy != nil {
		t.Errorf("first sample: %+v", r)
	}
	if r := measure("200 0 200 1300 100"); r.CPUBusy == nil || *r.CPUBusy != 0.25 {
		t.Errorf("200 busy ticks of 800: %+v", r)
	}
	if r := measure("200 0 200 1300 50"); r.CPUBusy != nil {
		t.Errorf("counters that have not advanced: busy %v", *r.CPUBusy)
	}
}

func TestDiskSpaceListsEachFileSystemOnce(t *testing.T) {
	c := &config.Config{DataDir: t.TempDir()}
	c.Cache.JournalDir, c.Cache.ReadCacheDir = "/proc", t.TempDir()
	disks := diskSpace(c)
	if len(disks) != 2 || !slices.Equal(disks[0].Holds, []string{"data", "read cache"}) || disks[1].Path != "/proc" {
		t.Fatalf("disks: %+v", disks)
	}
	if d := disks[0]; d.FreeBytes <= 0 || d.FreeBytes > d.TotalBytes {
		t.Errorf("%d of %d bytes are free", d.FreeBytes, d.TotalBytes)
	}
}

func TestSamplerWithHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Sampler
		results := make(chan api.Resources)
		defer close(results)
		s.schedule(new(jobs.Scheduler).Begin(t.Context(), jobs.Subject{}), func() api.Resources { return <-results })
		for cpus := 1; cpus <= 2; cpus++ {
			time.Sleep(sampleMaxAge)
			if r := s.Latest(); r != nil {
				t.Errorf("during a hang: %+v", r)
			}
			results <- api.Resources{CPUs: cpus}
			synctest.Wait()
			if r := s.Latest(); r == nil || r.CPUs != cpus {
				t.Errorf("after hang %d: %+v", cpus, r)
			}
		}
	})
}
