package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// sample is a package whose tests reach the file "input" in different ways.
const sample = `package sample

import ("os"; "os/exec"; "path/filepath"; "testing"; "time")

func must(err error) { if err != nil { panic(err) } }
func read(name string) { if b, _ := os.ReadFile(name); string(b) != "good" { panic("bad input") } }

func init() {
	switch os.Getenv("CASE") {
	case "InitReads": read("input")
	case "InitStarts": exec.Command("/bin/sh", "-c", ":").Run()
	case "InitLists":
		names, _ := filepath.Glob("testdata/*")
		for _, name := range names { read(name) }
	}
}

func Test(t *testing.T) {
	switch os.Getenv("CASE") {
	case "Reads": t.TempDir(); read("input")
	case "ChangesDirectory": t.Chdir("testdata"); read("../input")
	case "Starts": must(exec.Command("/bin/sh", "-c", "grep -q good input").Run())
	case "NeverWaits": must(exec.Command("/bin/sh", "-c", ":").Start())
	case "SearchesPath": exec.LookPath("absent")
	case "SearchesTools": dir, _ := os.UserCacheDir(); os.Stat(dir + "/isergate/absent")
	case "EditedMeanwhile": os.Stat("input"); must(os.Chtimes("input", time.Now(), time.Now()))
	}
}
`

func TestGoCachesOnlyWhatItCanCheck(t *testing.T) {
	wrapper := filepath.Join(t.TempDir(), "testcache")
	if out, err := exec.Command("go", "build", "-ldflags=-w", "-o", wrapper, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v: %s", err, out)
	}
	for _, c := range []struct {
		name   string
		cached bool
		input  string // a change to this file must fail the test
	}{
		{"Reads", true, "input"},
		{"ChangesDirectory", true, "input"},
		{"InitLists", true, "testdata/new"},
		{"InitReads", false, ""},
		{"InitStarts", false, ""},
		{"Starts", false, "input"},
		{"NeverWaits", false, ""},
		{"SearchesPath", false, ""},
		{"SearchesTools", false, ""},
		{"EditedMeanwhile", false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			writeOld(t, dir, map[string]string{
				"go.mod": "module sample\ngo 1.26\n", "sample_test.go": sample, "input": "good", "testdata/old": "good",
			})
			goTest := func() (string, error) {
				cmd := exec.Command("go", "test", "-vet=off", "-exec", wrapper+" "+c.name, ".")
				cmd.Dir = dir
				cmd.Env = append(cmd.Environ(), "CASE="+c.name, "TMPDIR="+t.TempDir())
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			for run, want := range []bool{false, c.cached} {
				if out, err := goTest(); err != nil || strings.Contains(out, "(cached)") != want {
					t.Fatalf("run %d: want a pass with cached=%v: %v: %s", run+1, want, err, out)
				}
			}
			if c.input == "" {
				return
			}
			writeOld(t, dir, map[string]string{c.input: "bad"})
			if out, err := goTest(); err == nil || !strings.Contains(out, "panic") {
				t.Errorf("the change to %s did not fail the test: %s", c.input, out)
			}
		})
	}
}

// writeOld writes files, and gives the whole directory one old date: new files are never cached.
func writeOld(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	old := time.Unix(1e9, 0)
	if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chtimes(path, old, old) }); err != nil {
		t.Fatal(err)
	}
}
