package demo

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func writeFile(t *testing.T, path string, size int) string {
	data := make([]byte, size)
	rand.Read(data)
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, data, 0o600))
	return path
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func TestForeignFilesStay(t *testing.T) {
	path := t.TempDir()
	foreign := writeFile(t, filepath.Join(path, dataName, "index.html"), 1)
	for range 2 { // the first attempt must not mark the directory
		_, err := claim(path)
		failsWith(t, err, "not the demo's")
	}
	d, err := claim(t.TempDir())
	check(t, err)
	defer d.release()
	notes := writeFile(t, filepath.Join(d.path, "notes"), 1)
	check(t, d.remove())
	if !exists(foreign) || !exists(notes) || exists(d.data()) {
		t.Errorf("foreign file: %t, notes: %t, data: %t", exists(foreign), exists(notes), exists(d.data()))
	}
}

func TestOneDemoAtATime(t *testing.T) {
	first, err := claim(filepath.Join(t.TempDir(), "new"))
	check(t, err)
	journal := writeFile(t, filepath.Join(first.data(), "journal"), 1)
	_, err = claim(first.path)
	if failsWith(t, err, "already running"); !exists(journal) {
		t.Fatal("a running demo has lost its data")
	}
	first.release() // as after a crash
	second, err := claim(first.path)
	check(t, err)
	defer second.release()
	if exists(journal) {
		t.Error("the former demo's data remains")
	}
}

func TestLongPathIsRefused(t *testing.T) {
	_, err := claim(filepath.Join(t.TempDir(), strings.Repeat("x", 90)))
	failsWith(t, err, "shorter one with --dir")
}

func TestSpaceIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, ended := t.TempDir(), make(chan error, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		log := writeFile(t, filepath.Join(dir, "node1.log"), logLimit+1)
		go func() { ended <- limitSpace(ctx, dir, 4*mib) }()
		synctest.Wait()
		if info, err := os.Stat(log); err != nil || info.Size() > 0 || len(ended) > 0 {
			t.Fatalf("the log was not emptied: %v", err)
		}
		writeFile(t, filepath.Join(dir, "node1", "raft.log"), logLimit+1) // data, despite its name
		failsWith(t, <-ended, "limit of 4 MiB")
	})
}
