package disks

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/isergate/isergate/gateway/config"
)

func TestMounts(t *testing.T) {
	// In these texts, @ is the test's directory. The root file system is device 1.
	const (
		disk    = "2 / @/mnt xfs"
		sandbox = "1 @/mnt/data @/mnt/data ext4"
		fstab   = "UUID=1 / ext4 defaults 0 1\nUUID=2 @/mnt/ xfs nofail 0 2"
	)
	for _, c := range []struct {
		name, settings, recorded, fstab string
		mounted                         []string
		used                            bool
		refusal, warning                string
	}{
		{name: "nothing expected"},
		{name: "new disk", recorded: "@/mnt", fstab: fstab, mounted: []string{disk}},
		{name: "not mounted", recorded: "# note\r\n@/mnt/\r\n", refusal: "remove its line from @/c.mounts"},
		{name: "old copy below the mount point", recorded: "@/mnt", fstab: fstab, used: true, refusal: "@/mnt, which is not mounted"},
		{name: "only in fstab", fstab: fstab, refusal: "remove its line from @/fstab"},
		{name: "only in fstab and in use", fstab: fstab, used: true, warning: "not mounted"},
		{name: "bound onto itself in fstab", fstab: "@/mnt/data/ @/mnt/data none bind,noexec", mounted: []string{sandbox}},
		{name: "commented out", recorded: "#@/mnt", fstab: "#UUID=2 @/mnt xfs defaults"},
		{name: "another directory", settings: "data_dir: @/mnt2", fstab: fstab},
		{name: "a disk that is no longer used", settings: "data_dir: @/mnt2", recorded: "@/mnt", mounted: []string{disk}},
		{name: "typo", recorded: "@/mtn", refusal: "correct or remove that line"},
		{name: "trailing comment", recorded: "@/mnt # data", refusal: "correct or remove that line"},
		{name: "through a link", settings: "data_dir: @/link/data", recorded: "@/mnt", refusal: "not mounted"},
		{name: "link in the file", recorded: "@/link", refusal: "not mounted"},
		{name: "space in fstab", settings: "data_dir: @/a b/data", fstab: `x @/a\040b xfs`, refusal: "not mounted"},
		{name: "systemd without the disk", recorded: "@/mnt", mounted: []string{sandbox}, refusal: "not mounted"},
		{name: "systemd without the disk at data_dir", recorded: "@/mnt/data", mounted: []string{sandbox}, refusal: "not mounted"},
		{name: "systemd with the disk", recorded: "@/mnt", mounted: []string{disk, "2 /data @/mnt/data xfs"}},
		{name: "bound from the same disk", recorded: "@/mnt", mounted: []string{"1 /srv @/mnt ext4"}},
		{name: "container's volume", recorded: "@/mnt", mounted: []string{"2 /volumes/a @/mnt/data xfs"}},
		{name: "failed automount", recorded: "@/mnt", mounted: []string{"3 / @/mnt autofs"}, refusal: "not mounted"},
		{name: "first journal", settings: "data_dir: @/d, cache: {journal_dir: @/mnt}", fstab: fstab, refusal: "cache.journal_dir: @/mnt belongs"},
		{name: "read cache", settings: "data_dir: @/d, cache: {read_cache_dir: @/mnt}", recorded: "@/mnt", refusal: "cache.read_cache_dir"},
		{name: "relative path", recorded: "mnt", refusal: "absolute path"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv(tmpfsAsDiskEnv, "1")
			dir := resolve(t.TempDir())
			expand := strings.NewReplacer("@", dir).Replace
			put := func(name, text string) error {
				return os.WriteFile(filepath.Join(dir, name), []byte(expand(text)), 0o600)
			}
			if c.settings == "" {
				c.settings = "data_dir: @/mnt/data"
			}
			err := errors.Join(os.Mkdir(dir+"/mnt", 0o700), os.Symlink("mnt", dir+"/link"), put("c", "{api: {socket: /s}, "+c.settings+"}"), put("fstab", c.fstab))
			if c.recorded != "" {
				err = errors.Join(err, put("c.mounts", c.recorded))
			}
			if c.used {
				err = errors.Join(err, os.Mkdir(dir+"/mnt/data", 0o700), put("mnt/data/catalog", ""))
			}
			cfg, loadErr := config.Load(dir+"/c", config.Flags{})
			if err != nil || loadErr != nil {
				t.Fatal(err, loadErr)
			}
			r, err := check(&cfg, machineWith(dir+"/fstab", expand(strings.Join(c.mounted, "\n"))))
			if refused := err != nil; refused != (c.refusal != "") || refused && !strings.Contains(err.Error(), expand(c.refusal)) {
				t.Errorf("got %v, want %q", err, c.refusal)
			}
			if warned := len(r.Warnings) > 0; warned != (c.warning != "") || warned && !strings.Contains(r.Warnings[0].Text, c.warning) {
				t.Errorf("got %+v, want %q", r.Warnings, c.warning)
			}
		})
	}
}

// machineWith takes a mount from each line: device, root, mount point and type.
func machineWith(fstab, mounts string) machine {
	var table mountTable
	for line := range strings.Lines("1 / / ext4\n" + mounts) {
		f := strings.Fields(line)
		table = append(table, &mountinfo.Info{Major: int(f[0][0]), Root: f[1], Mountpoint: f[2], FSType: f[3]})
	}
	return machine{fstab, func() (mountTable, error) { return table, nil }}
}

func TestMountsFileText(t *testing.T) {
	c := &config.Config{DataDir: "/absent/a/data", Cache: config.Cache{JournalDir: "/absent/a/journal", ReadCacheDir: "/absent/b"}}
	for mounts, want := range map[string]string{
		"": "", "2 / /absent/a xfs": "/absent/a\n", "2 / /absent xfs\n3 / /absent/b xfs": "/absent\n/absent/b\n",
	} {
		if got := string(machineWith("", mounts).mountsFileText(c)); got != mountsHeader+want {
			t.Errorf("with %q: %q", mounts, got)
		}
	}
}

func TestMountsFileOfALinkedConfiguration(t *testing.T) {
	dir := resolve(t.TempDir())
	err := errors.Join(os.WriteFile(dir+"/c", []byte("data_dir: /d"), 0o600), os.WriteFile(dir+"/c.mounts", nil, 0o600), os.Symlink("c", dir+"/link"))
	cfg, loadErr := config.Load(dir+"/link", config.Flags{})
	if err != nil || loadErr != nil || cfg.MountsFile() != dir+"/c.mounts" {
		t.Errorf("found %q: %v, %v", cfg.MountsFile(), err, loadErr)
	}
}

func FuzzMountPoints(f *testing.F) {
	f.Add("# note\n/mnt/a b/\n")
	f.Add("UUID=1 /mnt/a\\040b xfs defaults 0 2\n/swap none swap sw\n")
	f.Fuzz(func(t *testing.T, text string) {
		points, _ := parseMountsFile(text)
		for _, point := range append(points, parseFstab(text)...) {
			if !filepath.IsAbs(point) || point != filepath.Clean(point) {
				t.Errorf("mount point %q", point)
			}
		}
	})
}
