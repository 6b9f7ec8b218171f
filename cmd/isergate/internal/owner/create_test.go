package owner

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

var stranger = User{7001, 7002}

func needRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

func TestCreateAsCoversEveryThread(t *testing.T) {
	needRoot(t)
	dir := t.TempDir() // only root can enter it
	var started, done sync.WaitGroup
	switched := make(chan struct{})
	create := func(name string, want User) {
		err := os.WriteFile(filepath.Join(dir, name), nil, 0o600)
		if got, _ := Of(filepath.Join(dir, name)); err != nil || got != want {
			t.Errorf("file %s belongs to %v, want %v: %v", name, got, want, err)
		}
	}
	for i := range 8 {
		started.Add(1)
		done.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			started.Done()
			<-switched
			create(strconv.Itoa(i), stranger)
		})
	}
	started.Wait()
	restore, err := CreateAs(stranger, dir)
	close(switched)
	done.Wait()
	restore()
	if err != nil {
		t.Fatal(err)
	}
	create("restored", Self())
}

func TestForeign(t *testing.T) {
	needRoot(t)
	dir := t.TempDir()
	err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chown(dir, stranger.UID, stranger.GID),
		os.Mkdir(dir+"/lost+found", 0o700), os.WriteFile(dir+"/README", nil, 0o644), os.Symlink("/absent", dir+"/link"),
		os.Mkdir(dir+"/maps", 0o700), os.Chown(dir+"/maps", stranger.UID, stranger.GID))
	var before, after string
	err = errors.Join(err, stranger.Examine(func() { before = stranger.Foreign(dir) }),
		os.WriteFile(dir+"/maps/1", nil, 0o600), stranger.Examine(func() { after = stranger.Foreign(dir) }))
	if err != nil || before != "" || after != dir+"/maps/1" {
		t.Errorf("found %q and then %q: %v", before, after, err)
	}
	if err := unix.Access(after, unix.R_OK); err != nil {
		t.Errorf("Examine has changed the caller's rights: %v", err)
	}
}
