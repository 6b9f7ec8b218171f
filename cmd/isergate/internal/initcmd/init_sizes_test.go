package initcmd

import (
	"bufio"
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitesetup"
)

// onMachine gives init a machine with so many GiB of room for the read cache, and of memory.
func onMachine(t *testing.T, room, memory float64) {
	formerRoom, formerMemory := roomForReadCache, machineMemory
	t.Cleanup(func() { roomForReadCache, machineMemory = formerRoom, formerMemory })
	roomForReadCache = func(*config.Config) (units.Size, error) { return units.Size(room * float64(units.GiB)), nil }
	machineMemory = func() units.Size { return units.Size(memory * float64(units.GiB)) }
}

// sizesOf returns the read cache and the memory in force, and what the node would hand to a new one.
func sizesOf(t *testing.T, shared *gateway.SiteSetup, flags string) (string, *gateway.SiteSetup) {
	t.Helper()
	s := newSetup(new(cli.Env), pflag.NewFlagSet("init", pflag.ContinueOnError))
	if shared != nil {
		s.shared, s.origin = *shared, "the site"
	}
	if err := s.flags.Parse(strings.Fields("--bucket mem: " + flags)); err != nil {
		t.Fatal(err)
	}
	text, _, err := s.document()
	if err != nil {
		t.Fatal(flags, err)
	}
	d, _ := sitesetup.Parse(text)
	c, _ := s.inForce(d)
	next, err := sitesetup.Extract(d, func(string, string) ([]byte, error) { return nil, nil })
	if err != nil {
		t.Fatal(err)
	}
	return c.Cache.ReadCache.Human() + ", " + c.Memory.Human(), &gateway.SiteSetup{Settings: next.Settings}
}

func TestInitSizesTheNode(t *testing.T) {
	for _, c := range []struct {
		room, memory float64
		flags, want  string
	}{
		{738, 64, "", "4 GiB, 1 GiB"},
		{738.5, 64, "--read-cache auto", "738 GiB, 12 GiB"},
		{738, 64, "--set cache.read_cache=Auto", "738 GiB, 12 GiB"},
		{738, 16, "--read-cache auto", "738 GiB, 8 GiB"},
		{738, 1.9, "--read-cache auto", "256 GiB, 1 GiB"},
		{738, 64, "--read-cache auto --set memory=2GiB", "512 GiB, 2 GiB"},
		{1.3, 2, "--read-cache auto", "1.2 GiB, 1 GiB"},
		{0, 2, "--read-cache auto", "64 MiB, 1 GiB"},
		{1 << 20, 4096, "--read-cache auto", "64 TiB, 1 TiB"},
		{0, 256, "--read-cache 2TiB", "2 TiB, 32 GiB"},
		{0, 256, "--read-cache 2TiB --set memory=9GiB", "2 TiB, 9 GiB"},
		{0, 4, "--read-cache 2TiB", "2 TiB, 1.9 GiB"}, // the index needs that much
		{0, 256, "--read-cache 100GiB --set cache.arena=4GiB", "100 GiB, 6.5 GiB"},
		{738, 64, "--read-cache auto --set cache.arena=512MiB", "738 GiB, 12 GiB"},
	} {
		onMachine(t, c.room, c.memory)
		if got, _ := sizesOf(t, nil, c.flags); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestFurtherNodesSizeThemselves(t *testing.T) {
	onMachine(t, 2048, 256)
	_, auto := sizesOf(t, nil, "--read-cache auto")
	_, explicit := sizesOf(t, nil, "--read-cache 1TiB")
	_, chosen := sizesOf(t, nil, "--read-cache 1TiB --set memory=5GiB")
	_, ofWitness := sizesOf(t, auto, "--witness")
	replacing := *auto
	replacing.Replaced = &api.ClusterNode{Name: "old", Witness: true}
	withSetting := func(key, value string) *gateway.SiteSetup {
		return &gateway.SiteSetup{Settings: auto.Settings, Files: map[string][]byte{sitesetup.SiteSettings: sitesetup.EncodeSettings(map[string]string{key: value})}}
	}
	onMachine(t, 300, 16)
	for name, c := range map[string]struct {
		site        *gateway.SiteSetup
		flags, want string
	}{
		"a smaller machine":     {auto, "", "300 GiB, 5 GiB"},
		"its own size":          {auto, "--read-cache 10GiB", "10 GiB, 1 GiB"},
		"a witness":             {auto, "--witness", "0 B, 1 GiB"},
		"a witness's successor": {&replacing, "", "0 B, 1 GiB"},
		"through a witness":     {ofWitness, "", "300 GiB, 5 GiB"},
		"the site's size":       {explicit, "", "1 TiB, 8 GiB"},
		"auto on one node":      {explicit, "--read-cache auto", "300 GiB, 5 GiB"},
		"the site's memory":     {chosen, "", "1 TiB, 5 GiB"},
		"config set read_cache": {withSetting(readCacheKey, "128GiB"), "", "128 GiB, 2 GiB"},
		"config set memory":     {withSetting(memoryKey, "1GiB"), "", "256 GiB, 1 GiB"},
	} {
		if got, _ := sizesOf(t, c.site, c.flags); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestInitPrintsAndKeepsItsSizes(t *testing.T) {
	t.Chdir(t.TempDir())
	args := []string{"--bucket", t.TempDir(), "--journal", "256MiB", "--read-cache", "auto", "--if-not-exists"}
	onMachine(t, 600, 4)
	said, err := clitest.InitIn(t, "a", "", args...)
	for _, want := range []string{"cache.read_cache: 512 GiB", "- memory: 2 GiB", "88 GiB of its disk unused", "at least 36864 files"} {
		if err != nil || !strings.Contains(said, want) {
			t.Fatalf("want %q: %v\n%s", want, err, said)
		}
	}
	onMachine(t, 1, 4)
	if said, err := clitest.InitIn(t, "a", "", args...); err != nil || !strings.Contains(said, clitest.Unchanged) {
		t.Errorf("with less free space: %v\n%s", err, said)
	}
	said, err = clitest.InitIn(t, "b", "", "--from", "a", "--address", "127.0.0.2")
	if text, _ := os.ReadFile("b/isergate.yaml"); err != nil || !strings.Contains(string(text), "read_cache: 1GiB # auto") || strings.Contains(string(text), "memory") {
		t.Errorf("a further node: %v\n%s\n%s", err, said, text)
	}
}

func TestInterviewOffersAuto(t *testing.T) {
	onMachine(t, 20, 4)
	for typed, want := range map[bool]units.Size{true: 20 * units.GiB, false: 4 * units.GiB} {
		s := newSetup((&cli.Env{Stderr: new(strings.Builder)}), pflag.NewFlagSet("init", pflag.ContinueOnError))
		q := &interviewer{setup: s, typed: typed, lines: bufio.NewScanner(strings.NewReader("mem:\n\n"))}
		q.askFlag(t.Context(), "bucket", false)
		q.askFlag(t.Context(), "read-cache", false)
		if _, c, err := s.document(); err != nil || q.err != nil || c.Cache.ReadCache != want {
			t.Errorf("typed %v: %s, %v, %v", typed, c.Cache.ReadCache, err, q.err)
		}
	}
}
