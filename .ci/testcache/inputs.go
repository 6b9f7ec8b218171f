package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// publishLog copies the log of a run's inputs to where Go reads it, unless Go would miss a change
// to one of them. The current directory is the package's.
func publishLog(from, to string, began time.Time) error {
	raw, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	root := moduleRoot(dir)
	cache, _ := os.UserCacheDir()
	tools := filepath.Join(cache, "isergate")

	// An initializer may list testdata and accept an empty result, so all of it is an input.
	_ = filepath.WalkDir(filepath.Join(dir, "testdata"), func(path string, _ fs.DirEntry, _ error) error {
		raw = fmt.Appendf(raw, "open %s\n", path)
		return nil
	})

	var log []byte
	for line := range strings.Lines(string(raw)) {
		op, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		switch op {
		case "getenv":
			if name == "PATH" {
				return errors.New("a test looked for a program")
			}
			if name == "TMPDIR" { // new in each run
				continue
			}
		case "chdir":
			dir = name
			continue
		case "open", "stat":
			if !filepath.IsAbs(name) {
				name = filepath.Join(dir, name)
			}
			if within(name, tools) {
				return fmt.Errorf("a test looked for %s", name)
			}
			if !within(name, root) { // Go ignores these too, but slowly
				continue
			}
			if changedSince(name, began) { // Go would record the state after the run
				return fmt.Errorf("%s changed during the run", name)
			}
		}
		log = fmt.Appendf(log, "%s %s\n", op, name)
	}
	if err := os.WriteFile(from, log, 0o600); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// moduleRoot returns the nearest directory at or above dir that has a go.mod.
func moduleRoot(dir string) string {
	if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil || dir == "/" {
		return dir
	}
	return moduleRoot(filepath.Dir(dir))
}

func within(path, dir string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// changedSince reports whether a file may have been written or removed after a time.
func changedSince(path string, t time.Time) bool {
	info, err := os.Stat(path)
	if err != nil {
		return path == "/" || changedSince(filepath.Dir(path), t)
	}
	return info.ModTime().After(t.Add(-time.Second)) // file systems round times down
}
