package service

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

const shipped = "../../../../deploy/systemd"

func shippedUnit(dropIn string) Unit {
	u := readUnit([]string{shipped}, "")
	u.add(dropIn)
	return u
}

func TestShippedUnit(t *testing.T) {
	u := shippedUnit("")
	if u.value("User") != User || u.value("WorkingDirectory") != Home || !slices.Contains(u["ExecStart"], Config) {
		t.Errorf("the constants differ from the unit: %v", u)
	}
}

func TestWrites(t *testing.T) {
	for _, c := range []struct {
		dropIn, dir string
		want        bool
	}{
		{"", Home + "/journal", true},
		{"", Home + "2", false},
		{"", "/mnt/a", false},
		{"ReadWritePaths=/srv \\\n# comment\n  -/mnt/", "/mnt/a", true},
		{"ReadWritePaths='/mnt/a b'", "/mnt/a b/c", true},
		{"ReadWritePaths=/mnt/a b", "/mnt/a b", false},
		{"ReadWritePaths=/mnt/a\nReadWritePaths=", "/mnt/a", false},
		{"#ReadWritePaths=/mnt/a", "/mnt/a", false},
		{"[Unit]\nReadWritePaths=/mnt/a", "/mnt/a", false},
		{"ProtectSystem=full", "/mnt/a", true},
		{"ProtectSystem=full", "/etc/a", false},
		{"ProtectSystem=false", "/usr/a", true},
		{"ReadWritePaths=/home/a", "/home/a", false},
		{"ReadWritePaths=/home/a\nProtectHome=read-only", "/home/a", true},
		{"ProtectHome=read-only", "/home/a", false},
		{"ProtectHome=no", "/home/a", true},
		{"ReadWritePaths=/var/tmp/a", "/var/tmp/a", false},
		{"BindPaths=/srv/a:/mnt/a:rbind", "/mnt/a", true},
		{"BindPaths=/srv/a:/mnt/a", "/srv/a", false},
		{"RuntimeDirectory=%N", "/run/isergate", true},
	} {
		if got := shippedUnit("[Service]\n" + c.dropIn).writes(c.dir); got != c.want {
			t.Errorf("%q, %s: got %v", c.dropIn, c.dir, got)
		}
	}
}

func TestDropInPrecedence(t *testing.T) {
	first, second := t.TempDir(), t.TempDir()
	for path, value := range map[string]string{
		first + "/isergate.service.d/b.conf": "b", first + "/isergate.service.d/c.conf.new": "unfinished", first + "/isergate.service.d/own.conf": "own",
		second + "/isergate.service.d/b.conf": "replaced", second + "/isergate.service.d/a.conf": "a", second + "/isergate.service": "unit",
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("[Service]\nKey="+value), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if got := readUnit([]string{first, second}, first+"/isergate.service.d/own.conf")["Key"]; !slices.Equal(got, []string{"unit", "a", "b"}) {
		t.Errorf("got %q", got)
	}
	if got := readUnit([]string{first}, ""); got != nil {
		t.Errorf("drop-ins without a unit: %v", got)
	}
}

func FuzzUnit(f *testing.F) {
	f.Add("[Service]\nReadWritePaths=\"-/a b\" \\\n '/c\nBindPaths=:/:\\")
	f.Fuzz(func(t *testing.T, text string) {
		u := Unit{}
		u.add(text)
		for key, list := range u {
			if len(list) == 0 || slices.Contains(list, "") {
				t.Errorf("%s: %q", key, list)
			}
		}
		u.writes("/mnt/a")
	})
}
