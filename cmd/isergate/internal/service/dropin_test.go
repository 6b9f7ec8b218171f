package service

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

var awkwardDirs = []string{"/mnt/ssd/isergate", "/mnt/a b", "/mnt/100%n", `/mnt/it's "x"`, `/mnt/back\slash\`, "/mnt/$HOME;#", "/mnt/größe", "/home/a:b c", "/var/tmp/a"}

func FuzzDropIn(f *testing.F) {
	for _, dir := range append(awkwardDirs, "/mnt/a\nUser=root", "/mnt/\xff", Home+"/a") {
		f.Add(dir)
	}
	f.Fuzz(func(t *testing.T, dir string) {
		dir = filepath.Join("/", dir)
		text, err := shippedUnit("").dropIn([]string{dir}, Limits{})
		if err != nil || strings.Contains(dir, ":/") { // lists takes that for a bind mount
			return
		}
		if u := shippedUnit(text); !u.writes(dir) || u.value("User") != User {
			t.Errorf("%q is not granted by:\n%s", dir, text)
		}
	})
}

func TestDropInFollowsLinks(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("/usr/share", link); err != nil {
		t.Fatal(err)
	}
	if text, _ := shippedUnit("").dropIn([]string{link + "/new"}, Limits{}); !strings.Contains(text, "RequiresMountsFor=/usr/share/new\n") || !strings.Contains(text, "ReadWritePaths=-/usr/share/new\n") {
		t.Error(text)
	}
	if text, err := shippedUnit("").dropIn([]string{Home, Home + "/journal"}, Limits{}); text != "" || err != nil {
		t.Errorf("the default directories: %q, %v", text, err)
	}
}

func TestSystemdReadsTheDropIn(t *testing.T) {
	testtier.System.Only(t)
	testtier.System.Need(t, "systemd-analyze")
	text, err := shippedUnit("").dropIn(awkwardDirs, Limits{})
	unit := filepath.Join(t.TempDir(), "sample.service")
	if err := errors.Join(err, os.WriteFile(unit, []byte(text+"ExecStart=/bin/true\n"), 0o644)); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("systemd-analyze", "verify", "--man=no", unit)
	cmd.Env = append(os.Environ(), "SYSTEMD_LOG_LEVEL=debug") // which prints the settings
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range awkwardDirs {
		for _, want := range []string{"RequiresMountsFor: " + dir + " (", " -" + dir} {
			if !strings.Contains(string(out), want) {
				t.Errorf("no %q", want)
			}
		}
	}
	if want := "BindPaths: -/home/a:b c:/home/a:b c:rbind"; !strings.Contains(string(out), want) || t.Failed() {
		t.Errorf("want %q in:\n%s", want, out)
	}
}
