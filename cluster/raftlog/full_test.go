package raftlog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"
)

// errResize is how bbolt reports a file that cannot grow: by the text alone.
var errResize = fmt.Errorf("file resize error: %s", syscall.ENOSPC.Error())

// The failed attempts have either had no effect, or all of it, as when only the last sync fails.
// A copy of the file during the wait stands for a crash.
func TestWriteWaitsForRoom(t *testing.T) {
	for _, tookEffect := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, path := create(t)
			s.WaitForRoom(t.Context())
			if err := s.StoreLogs(entries(1, 5)); err != nil {
				t.Fatal(err)
			}
			used, room := map[*bbolt.DB]bool{}, time.Now().Add(time.Minute)
			done := make(chan error, 1)
			go func() {
				done <- s.untilRoom(func() (err error) {
					if used[s.db] {
						t.Error("a write was repeated without reopening the file")
					}
					used[s.db] = true
					full := time.Now().Before(room)
					if tookEffect || !full {
						err = s.db.Update(func(tx *bbolt.Tx) error { return putValue(tx.Bucket(bucketValues), []byte("a"), []byte("new")) })
					}
					if full && len(used) > 1 {
						time.Sleep(20 * time.Second) // few attempts keep the test quick
					}
					if full {
						return errResize
					}
					return err
				})
			}()
			time.Sleep(30 * time.Second)
			synctest.Wait()
			if len(done) > 0 || s.Full() == nil {
				t.Fatalf("while the disk is full, %d writes have returned, and Full says %v", len(done), s.Full())
			}
			wantCopy(t, path, 5, tookEffect)
			if err := errors.Join(<-done, s.Full(), s.StoreLogs(entries(6, 8))); err != nil {
				t.Fatal(err)
			}
			wantCopy(t, path, 8, true)
		})
	}
}

// wantCopy opens a copy of a log, and checks its last entry and whether it has the value "a".
func wantCopy(t *testing.T, path string, last uint64, hasValue bool) {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	b, err := os.ReadFile(path)
	if err := errors.Join(err, os.WriteFile(to, b, 0o600)); err != nil {
		t.Fatal(err)
	}
	s, err := Open(to)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	got, _ := s.LastIndex()
	if _, err := s.Get([]byte("a")); got != last || (err == nil) != hasValue {
		t.Errorf("the copy ends at entry %d, want %d; its value: %v", got, last, err)
	}
}

func TestFullDiskIsFinalOnceTheWaitEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := create(t)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		s.WaitForRoom(ctx)
		err := s.update(func(_, _ *bbolt.Bucket) error { return syscall.EDQUOT })
		if !errors.Is(err, ErrFailed) || ctx.Err() == nil {
			t.Errorf("the write has returned %v, and its wait %v", err, ctx.Err())
		}
		if err := s.StoreLogs(entries(1, 1)); !errors.Is(err, ErrFailed) {
			t.Errorf("the next write: %v", err)
		}
	})
}
