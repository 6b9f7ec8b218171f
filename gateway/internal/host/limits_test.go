package host

import (
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/units"
)

// What needs no configuration starts with the 1024 files that shells and services have at least; a journal that could not be used in full is refused,
// and the error says by how much and what to raise.
func TestNeededFiles(t *testing.T) {
	for _, c := range []struct {
		config config.Config
		need   uint64
	}{
		{config.Config{}, 2*64 + 32 + otherFiles},
		{config.Config{Demo: true}, 2*16 + 32 + otherFiles},
		{config.Config{Cache: config.Cache{Journal: units.TiB}, Bucket: config.Bucket{Requests: 100}}, 2*16384 + 100 + otherFiles},
	} {
		if faults := c.config.Complete(); faults != nil {
			t.Fatal(faults)
		}
		if err := CheckFiles(&c.config, c.need); err != nil {
			t.Errorf("%d files are not enough: %v", c.need, err)
		}
		err := CheckFiles(&c.config, c.need-1)
		if err == nil {
			t.Errorf("%d files are enough", c.need-1)
			continue
		}
		for _, want := range []string{fmt.Sprintf("may open %d files and needs %d,", c.need-1, c.need), "ulimit -n", "LimitNOFILE="} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("missing %q in: %v", want, err)
			}
		}
		if c.config.Cache.Journal <= 4*units.GiB && c.need > 1024 {
			t.Errorf("the defaults need %d files", c.need)
		}
	}
}

func TestMemoryLimit(t *testing.T) {
	const total = 8 << 30
	for name, c := range map[string]struct {
		files map[string]string
		limit int64
		by    string
	}{
		"nothing is said": {nil, total, "the machine"},
		"version 2, max": {map[string]string{
			"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "max\n",
		}, total, "the machine"},
		"version 2, the group itself": {map[string]string{
			"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/memory.max": "2147483648\n", "sys/fs/cgroup/a/b/memory.max": "1073741824\n",
		}, 1 << 30, "/sys/fs/cgroup/a/b/memory.max"},
		"version 2, a group above": {map[string]string{
			"proc/self/cgroup": "0::/a/b/c\n", "sys/fs/cgroup/a/memory.max": "1073741824\n", "sys/fs/cgroup/a/b/memory.max": "max\n", "sys/fs/cgroup/a/b/c/memory.max": "2147483648\n",
		}, 1 << 30, "/sys/fs/cgroup/a/memory.max"},
		"version 2, a container": {map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1073741824\n",
		}, 1 << 30, "/sys/fs/cgroup/memory.max"},
		"version 2, outside of the container's root": {map[string]string{
			"proc/self/cgroup": "0::/../b\n", "sys/fs/cgroup/memory.max": "1073741824\n",
		}, 1 << 30, "/sys/fs/cgroup/memory.max"},
		"version 2, a path with a colon": {map[string]string{
			"proc/self/cgroup": "0::/a:b\n", "sys/fs/cgroup/a:b/memory.max": "1073741824\n",
		}, 1 << 30, "/sys/fs/cgroup/a:b/memory.max"},
		"version 1, no limit": {map[string]string{
			"proc/self/cgroup": "4:memory:/a\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "9223372036854771712\n",
		}, total, "the machine"},
		"version 1, with others": {map[string]string{
			"proc/self/cgroup": "5:cpu,memory:/a\n4:pids:/b\n0::/c\n",
			"sys/fs/cgroup/memory/a/memory.limit_in_bytes": "1073741824\n", "sys/fs/cgroup/memory/b/memory.limit_in_bytes": "1\n",
		}, 1 << 30, "/sys/fs/cgroup/memory/a/memory.limit_in_bytes"},
		"version 1, a container that sees the host's path": {map[string]string{
			"proc/self/cgroup": "4:memory:/docker/0123\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "1073741824\n",
		}, 1 << 30, "/sys/fs/cgroup/memory/memory.limit_in_bytes"},
		"more than the machine has": {map[string]string{
			"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "17179869184\n",
		}, total, "the machine"},
		"nonsense": {map[string]string{
			"proc/self/cgroup": "\n0\n0:\nmemory\n0::\n", "sys/fs/cgroup/memory.max": "-\n",
		}, total, "the machine"},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if limit, by := memoryLimit(root, "self", total); limit != c.limit || by != c.by {
			t.Errorf("%s: %d by %s, want %d by %s", name, limit, by, c.limit, c.by)
		}
	}
}

// eventsSince returns the types of events from the given one on.
func eventsSince(log *events.Log, first int) (types []string) {
	for _, e := range log.All()[first:] {
		types = append(types, e.Severity+" "+e.Type)
	}
	return types
}

func TestMemoryLimitIsToldWhenLow(t *testing.T) {
	log := events.New(slog.New(slog.DiscardHandler))
	warnOfMemory(log, units.GiB, 1<<30, "the machine")
	if got := eventsSince(log, 0); got != nil {
		t.Errorf("as much as is configured: %q", got)
	}
	warnOfMemory(log, units.GiB, 600<<20, "/sys/fs/cgroup/memory.max")
	if warnOfMemory(log, units.GiB, 700<<20, "the same"); len(log.Faults()) != 1 {
		t.Errorf("while the limit is low: %+v", log.Faults())
	}
	if warnOfMemory(log, units.GiB, 1<<30, "the same"); len(log.Faults()) != 0 {
		t.Errorf("after it was raised: %+v", log.Faults())
	}
	events := log.All()
	if len(events) != 1 || events[0].Severity != "warning" || events[0].Type != "memory_limit_low" ||
		!strings.HasPrefix(events[0].Text, "/sys/fs/cgroup/memory.max gives the process 600 MiB of memory, but the configuration needs 1024 MiB") {
		t.Errorf("%+v", events)
	}
}

// That there are no descriptors is told at once, and once while they come and go.
func TestFilesUsedUpIsTold(t *testing.T) {
	log := events.New(slog.New(slog.DiscardHandler))
	var w fileWatch
	now := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	for i, step := range []struct {
		after time.Duration
		err   error
		want  string
	}{
		{0, nil, ""},
		{time.Hour, syscall.EACCES, ""},
		{time.Second, fmt.Errorf("open: %w", syscall.EMFILE), "error files_used_up"},
		{time.Second, syscall.EMFILE, ""},
		{filesAfter - time.Second, nil, ""},
		{0, syscall.ENFILE, ""},
		{filesAfter - time.Second, nil, ""},
		{time.Second, nil, "info files_available"},
		{filesAfter, nil, ""},
		{time.Second, syscall.ENFILE, "error files_used_up"},
	} {
		now = now.Add(step.after)
		before := len(log.All())
		announceFiles(log, &w, step.err, now)
		if got := strings.Join(eventsSince(log, before), ", "); got != step.want {
			t.Errorf("step %d: %q, want %q", i, got, step.want)
		}
	}
	if text := log.All()[1].Text; !strings.Contains(text, "began at 2026-12-01T01:00:01Z and lasted 1m0s") {
		t.Error(text)
	}
}

func TestPortalFiles(t *testing.T) {
	c := &config.Config{DataDir: "/d"}
	c.Complete()
	for limit, want := range map[uint64]uint64{0: 0, 90: 0, NeededFiles(c): 320, 1024: 776, 524288: 520160} {
		if got := PortalFiles(c, limit); got != want {
			t.Errorf("with a limit of %d: %d, want %d", limit, got, want)
		}
	}
}
