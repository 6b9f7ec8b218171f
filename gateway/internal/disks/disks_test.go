package disks

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
)

func TestOperatorChanges(t *testing.T) {
	for _, c := range []struct{ name, change, journalDir, want string }{
		{"restart", "", "disk", ""},
		{"directory missing", "mv disk away", "disk", "does not exist: mount"},
		{"empty mount point", "mv disk away; mkdir disk", "disk", "does not hold this node's journal"},
		{"mounted elsewhere", "mv disk other", "other", ""},
		{"disk of another node", "echo other >disk/owner", "disk", "another node"},
		{"new data directory", "rm -r data/*; echo other >disk/owner", "disk", "another node"},
		{"key removed", "", "", "journal is in"},
		{"moved back", "rm data/journal; mv disk/journal data", "", ""},
		{"not moved", "rm -r data/journal disk/*; mkdir data/journal", "disk", "still in the data directory"},
		{"moved", "rm data/journal disk/owner", "disk", ""},
		{"moved, then not mounted", "rm -r data/journal disk/*", "disk", "holds no journal"},
		{"disk replaced", "rm -r data/journal disk/*; mkdir disk/journal", "disk", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			sh := func(script string) string {
				out, err := exec.Command("sh", "-ec", script).CombinedOutput()
				if err != nil {
					t.Fatalf("%s: %v: %s", script, err, out)
				}
				return string(out)
			}
			cfg, node := &config.Config{DataDir: "data", Cache: config.Cache{JournalDir: "disk"}}, uuid.New()
			sh("mkdir data disk")
			if err := Claim(vfs.OS(), cfg, node); err != nil {
				t.Fatal(err)
			}
			before := sh("mkdir data/maps disk/journal\n" + c.change + "\nls -iR")
			cfg.Cache.JournalDir = c.journalDir
			err := Claim(vfs.OS(), cfg, node)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
			if after := sh("ls -iR"); err != nil && after != before {
				t.Errorf("a refusal changed\n%s\ninto\n%s", before, after)
			}
		})
	}
}

func TestChangedKeyKeepsTheJournal(t *testing.T) {
	for _, c := range []struct{ name, from, change, to, used, says string }{
		{"key added", "data", "", "b", "data", "data/journal to "},
		{"key changed", "a", "", "b", "a", "move everything"},
		{"key removed", "a", "", "data", "a", "replace the file"},
		{"new directory missing", "a", "rmdir b", "b", "a", "no effect"},
		{"directory used earlier", "a", "cp a/owner b", "b", "a", "no effect"},
		{"moved", "a", "mv a/* b", "b", "b", ""},
		{"copied", "a", "cp -r a/* b", "b", "b", ""},
		{"move out interrupted", "data", "mkdir b/journal", "b", "", "finish the move"},
		{"move interrupted", "a", "mkdir b/journal", "b", "", "does not hold"},
		{"only the owner file moved", "a", "mv a/owner b", "b", "", "does not hold"},
		{"old disk not mounted", "a", "rm -r a/*", "b", "", "does not hold"},
		{"old journal emptied", "a", "rm a/journal/*", "data", "", "journal is in"},
		{"old disk swapped", "a", "echo other >a/owner", "b", "", "does not hold"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			node := uuid.New()
			start := func(script, dir string) (config.Config, error) {
				err := errors.Join(exec.Command("sh", "-ec", script).Run(),
					os.WriteFile("c", []byte("{data_dir: data, api: {socket: /s}, cache: {journal_dir: "+dir+"}}"), 0o600))
				cfg, loadErr := config.Load("c", config.Flags{})
				if err != nil || loadErr != nil {
					t.Fatal(err, loadErr)
				}
				return cfg, Claim(vfs.OS(), &cfg, node)
			}
			if _, err := start("mkdir data a b", c.from); err != nil {
				t.Fatal(err)
			}
			cfg, err := start("mkdir data/maps "+c.from+"/journal; echo x >"+c.from+"/journal/000000\n"+c.change, c.to)
			used, says := filepath.Base(cmp.Or(cfg.Cache.JournalDir, cfg.DataDir)), strings.Join(cfg.Warnings(), "\n")
			if err != nil {
				used, says = "", err.Error()
			}
			if used != c.used || !strings.Contains(says, c.says) || c.says == "" && says != "" {
				t.Errorf("uses %q and says %q, want %q and %q", used, says, c.used, c.says)
			}
		})
	}
}

func TestClaimSurvivesPowerLoss(t *testing.T) {
	cfg, node := &config.Config{DataDir: "/data", Cache: config.Cache{JournalDir: "/disk"}}, uuid.New()
	mem, rng := vfs.NewMem(), rand.New(rand.NewPCG(1, 2))
	var images []*vfs.Mem
	crashing := vfs.Faulty(mem, func(vfs.Op, string, int64, int) error {
		for range 8 {
			images = append(images, mem.CrashClone(rng, vfs.CrashOptions{Survive: vfs.SurviveRandom}))
		}
		return nil
	})
	if err := errors.Join(mem.MkdirAll("/data", 0o700), mem.MkdirAll("/disk", 0o700), Claim(crashing, cfg, node)); err != nil {
		t.Fatal(err)
	}
	for i, image := range append(images, mem) {
		if err := Claim(image, cfg, node); err != nil {
			t.Fatalf("crash %d: %v", i, err)
		}
		image = image.CrashClone(rng, vfs.CrashOptions{Survive: vfs.SurviveNone})
		if err := image.Remove("/disk/owner"); err != nil || checkLayout(image, cfg) == nil {
			t.Fatalf("crash %d: an empty mount point is accepted (%v)", i, err)
		}
	}
}

func TestOpenExcludesOtherGateways(t *testing.T) {
	dir := t.TempDir()
	cfg, node := &config.Config{DataDir: t.TempDir(), Cache: config.Cache{JournalDir: dir, ReadCacheDir: dir}}, uuid.New()
	for range 2 {
		locks, err := Open(cfg, node)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(cfg, node); err == nil || !strings.Contains(err.Error(), "cannot lock") {
			t.Errorf("second open: %v", err)
		}
		inherited, err := unix.Dup(int(locks[0].Fd())) // as in a child between fork and exec
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(inherited)
		if err := locks.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
