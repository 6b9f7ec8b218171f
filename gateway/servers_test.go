package gateway

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

func TestTokenAsEditorsSaveIt(t *testing.T) {
	const token = "0123456789abcdef0123456789abcdef"
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("\ufeff"+token+"\r\n\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readToken(path); got != token || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

// Volumes already write to the bucket while the API's socket opens.
func TestPrivateSocketLeavesOtherModesAlone(t *testing.T) {
	dir := t.TempDir()
	wantMode := func(name string, want os.FileMode) {
		if info, err := os.Stat(dir + name); err != nil {
			t.Error(err)
		} else if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has mode %v, want %v", name, got, want)
		}
	}
	var others sync.WaitGroup
	defer others.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	others.Go(func() {
		for ctx.Err() == nil && !t.Failed() {
			err := os.Mkdir(dir+"/d", 0o700)
			wantMode("/d", 0o700)
			if err := errors.Join(err, os.Remove(dir+"/d")); err != nil {
				t.Error(err)
			}
		}
	})
	for i := 0; i < 1000 && !t.Failed(); i++ {
		l, err := listenSocket(dir + "/s")
		if err != nil {
			t.Fatal(err)
		}
		wantMode("/s", 0o600)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
