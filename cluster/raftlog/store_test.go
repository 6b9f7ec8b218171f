package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

func create(t testing.TB) (*Store, string) {
	path := filepath.Join(t.TempDir(), "log")
	s, err := Create(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s, path
}

func entries(from, to uint64) (logs []*raft.Log) {
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 1 + i/10, Type: raft.LogCommand, Data: fmt.Appendf(nil, "entry %d", i), AppendedAt: time.Unix(int64(i), 5)})
	}
	return logs
}

// content is all that a store holds, for comparison.
func content(t testing.TB, s *Store) string {
	var b bytes.Buffer
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	for i := first; i != 0 && i <= last; i++ {
		var l raft.Log
		if err := s.GetLog(i, &l); err != nil || l.Index != i {
			t.Fatalf("entry %d: %v, %v", i, l.Index, err)
		}
		fmt.Fprintln(&b, l.Index, l.Term, l.Type, string(l.Data), l.AppendedAt.UnixNano())
	}
	for _, key := range []string{"a", "b", "c"} {
		value, err := s.Get([]byte(key))
		fmt.Fprintln(&b, key, value, err)
	}
	return b.String()
}

// TestAgainstModel does what Raft does to a log, and compares it with a map, also after it was opened again, and with an image of the file at any moment.
func TestAgainstModel(t *testing.T) {
	for seed := range uint64(3) {
		r := rand.New(rand.NewPCG(seed, 0))
		s, path := create(t)
		model := map[uint64]*raft.Log{}
		var first, last uint64
		for step := range 100 {
			switch op := r.IntN(10); {
			case op < 5:
				if last == 0 {
					first = 1 + r.Uint64N(100)
					last = first - 1
				}
				logs := entries(last+1, last+1+r.Uint64N(20))
				if err := s.StoreLogs(logs); err != nil {
					t.Fatal(err)
				}
				for _, l := range logs {
					model[l.Index] = l
				}
				last = logs[len(logs)-1].Index
			case op < 7 && last != 0:
				from, to := first, first+r.Uint64N(last-first+1)
				if r.IntN(3) == 0 {
					from, to = last-r.Uint64N(last-first+1), last
				}
				if err := s.DeleteRange(from, to); err != nil {
					t.Fatal(err)
				}
				for i := from; i <= to; i++ {
					delete(model, i)
				}
				if from == first {
					first = to + 1
				} else {
					last = from - 1
				}
				if len(model) == 0 {
					first, last = 0, 0
				}
			case op < 9:
				if err := s.Set([]byte{"abc"[r.IntN(3)]}, fmt.Append(nil, step)); err != nil {
					t.Fatal(err)
				}
			default:
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
				var err error
				if s, err = Open(path); err != nil {
					t.Fatal(err)
				}
			}
			got1, _ := s.FirstIndex()
			got2, _ := s.LastIndex()
			if got1 != first || got2 != last {
				t.Fatalf("seed %d, step %d: entries %d to %d, want %d to %d", seed, step, got1, got2, first, last)
			}
			for i, want := range model {
				var l raft.Log
				if err := s.GetLog(i, &l); err != nil || l.Term != want.Term || !bytes.Equal(l.Data, want.Data) || !l.AppendedAt.Equal(want.AppendedAt) {
					t.Fatalf("seed %d, step %d, entry %d: %+v, %v", seed, step, i, l, err)
				}
			}
			for _, i := range []uint64{0, first - 1, last + 1} {
				if err := s.GetLog(i, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
					t.Fatalf("seed %d, step %d: entry %d: %v", seed, step, i, err)
				}
			}
			if r.IntN(10) == 0 {
				image, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				other := path + ".image"
				if err := os.WriteFile(other, image, 0o600); err != nil {
					t.Fatal(err)
				}
				crashed, err := Open(other)
				if err != nil {
					t.Fatal(err)
				}
				if got, want := content(t, crashed), content(t, s); got != want {
					t.Fatalf("seed %d, step %d: the file holds %s, not %s", seed, step, got, want)
				}
				crashed.Close()
			}
		}
		s.Close()
	}
}

func TestRefusals(t *testing.T) {
	s, path := create(t)
	if err := s.StoreLogs(entries(5, 10)); err != nil {
		t.Fatal(err)
	}
	if s.StoreLogs(entries(12, 13)) == nil || s.StoreLogs(entries(10, 11)) == nil || s.DeleteRange(6, 8) == nil {
		t.Error("the log has a gap")
	}
	if err := s.StoreLogs(entries(11, 11)); err != nil {
		t.Errorf("a refusal was taken for a failure: %v", err)
	}
	if _, err := s.GetUint64([]byte("x")); err == nil || err.Error() != "not found" {
		t.Errorf("Raft does not know %v", err)
	}
	if err := s.SetUint64([]byte("x"), 7); err != nil {
		t.Fatal(err)
	}
	if v, err := s.GetUint64([]byte("x")); v != 7 || err != nil {
		t.Error(v, err)
	}
	if _, err := Open(path); err == nil {
		t.Error("the log was opened twice")
	}
	if _, err := Open(path + "x"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a log that is not there: %v", err)
	}
	s.Close()
	s.Close()
	if _, err := Create(path); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a log was overwritten: %v", err)
	}
}

// TestDamage cuts the file and changes bits in it. It is refused then, or what was changed was in use by nobody. Only in the two pages that begin the file
// may damage look like a crash before the last write.
func TestDamage(t *testing.T) {
	s, path := create(t)
	for i := uint64(1); i < 400; i += 20 {
		if err := s.StoreLogs(entries(i, i+19)); err != nil {
			t.Fatal(err)
		}
	}
	before := content(t, s)
	if err := s.Set([]byte("a"), []byte("last")); err != nil {
		t.Fatal(err)
	}
	want := content(t, s)
	s.Close()
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	const page = 4096
	r := rand.New(rand.NewPCG(1, 0))
	counts := map[string]int{}
	for n := range 600 {
		bad, kind := bytes.Clone(good), "bit"
		at := r.IntN(min(len(bad), 20*page)) // where the log is
		switch {
		case n%3 == 0:
			bad, kind = bad[:at], "cut"
		case n%3 == 1:
			at = at/page*page + r.IntN(64) // headers
			fallthrough
		default:
			bad[at] ^= 1 << r.IntN(8)
		}
		damaged := fmt.Sprint(path, n)
		if err := os.WriteFile(damaged, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := Open(damaged)
		switch {
		case errors.Is(err, ErrDamaged):
			counts[kind+" found"]++
		case err != nil:
			t.Fatalf("%s at %d: %v", kind, at, err)
		default:
			if got := content(t, s); got != want && (got != before || at >= 2*page) {
				t.Fatalf("%s at %d: the log holds something else: %s", kind, at, got)
			}
			counts[kind+" harmless"]++
			s.Close()
		}
		os.Remove(damaged)
	}
	t.Log(counts)
	if counts["cut found"] == 0 || counts["bit found"] == 0 {
		t.Error("nothing was found")
	}
}

// TestDiskFails takes the file away under the store. The first write that fails is the last, and reading goes on.
func TestDiskFails(t *testing.T) {
	for name, fail := range map[string]func(*Store, string) error{
		"write":  func(s *Store, _ string) error { return s.file.Close() },
		"memory": func(_ *Store, path string) error { return os.Truncate(path, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			s, path := create(t)
			if err := s.StoreLogs(entries(1, 100)); err != nil {
				t.Fatal(err)
			}
			want := content(t, s)
			if err := fail(s, path); err != nil {
				t.Fatal(err)
			}
			if err := s.StoreLogs(entries(101, 101)); !errors.Is(err, ErrFailed) {
				t.Fatalf("a write that failed: %v", err)
			} else if name == "memory" && !strings.Contains(err.Error(), "a sector cannot be read") {
				t.Errorf("the error does not name the cause: %v", err)
			}
			if err := s.SetUint64([]byte("x"), 1); !errors.Is(err, ErrFailed) {
				t.Fatalf("a write after a failure: %v", err)
			}
			if got := content(t, s); got != want {
				t.Fatalf("it holds %s", got)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func FuzzEntry(f *testing.F) {
	key := indexKey(7)
	f.Add(encodeEntry(key, entries(7, 7)[0])[4:])
	f.Fuzz(func(t *testing.T, body []byte) {
		text := append(binary.BigEndian.AppendUint32(nil, sum(key, body)), body...)
		l, err := decodeEntry(key, text)
		if err != nil {
			return
		}
		if !bytes.Equal(encodeEntry(key, l), text) {
			t.Fatalf("%x is written as something else", text)
		}
	})
}

func TestVoteTakesTwoTransactions(t *testing.T) {
	s, path := create(t)
	transactions := func() (id int) {
		_ = s.db.View(func(tx *bbolt.Tx) error { id = tx.ID(); return nil })
		return id
	}
	before := transactions()
	for term := range uint64(2) { // for the same candidate, as Raft does it
		err := errors.Join(s.SetUint64([]byte("CurrentTerm"), term+1), s.SetUint64([]byte(keyVoteTerm), term+1),
			s.Set([]byte(keyVoteCandidate), []byte("a")), s.SetUint64([]byte("CurrentTerm"), term+1))
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := transactions() - before; got != 4 {
		t.Errorf("two votes took %d transactions", got)
	}
	// A crash within a vote must not attribute the new term to the old candidate.
	if err := errors.Join(s.SetUint64([]byte(keyVoteTerm), 3), s.Close()); err != nil {
		t.Fatal(err)
	}
	s, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	term, _ := s.GetUint64([]byte(keyVoteTerm))
	if candidate, _ := s.Get([]byte(keyVoteCandidate)); term != 2 || string(candidate) != "a" {
		t.Errorf("the stored vote is for %q in term %d", candidate, term)
	}
}
