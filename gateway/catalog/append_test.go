package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/meta"
)

// padCatalog makes a catalogue large enough for changes to be appended.
func padCatalog(t testing.TB, f *File) {
	_, err := f.Update(func(s *State) error {
		s.Tokens = append(s.Tokens, Token{Name: "padding", Hash: strings.Repeat("0", minDocument)})
		return nil
	})
	check(t, err)
}

// appending returns a catalogue whose next changes are appended.
func appending(t testing.TB) *File {
	store, _ := stores["file"](t)
	for n := range 3 {
		_, err := store.Update(func(s *State) error { provision(s, n); return nil })
		check(t, err)
	}
	f := store.(shared).store.(*File)
	if f.current.length == f.current.document {
		t.Fatal("nothing was appended")
	}
	return f
}

func grow(s *State) error {
	s.Volumes[0].SizeBytes += 512
	return nil
}

func readCatalog(t testing.TB, path string) State {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	s, err := Decode(text)
	check(t, err)
	return s
}

// bytesPerChange includes the rewrites: both files are written whole once their changes are as
// large as their documents.
func bytesPerChange(t *testing.T, f *File, change func(*State, int)) int {
	const changes = 4
	bytes := 0
	for x := 0; x < changes; {
		before := bytes
		f.fs = vfs.Faulty(vfs.OS(), func(op vfs.Op, _ string, _ int64, size int) error {
			if op == vfs.OpWrite {
				bytes += size
			}
			return nil
		})
		_, err := f.commit(func(s *State) error { change(s, int(s.Revision)); return nil })
		check(t, err)
		if x++; f.current.length == f.current.document {
			if f.previous.length > f.previous.document && f.previous.length < 2*f.previous.document-4096 {
				t.Fatalf("a document of %d bytes was rewritten at %d", f.previous.document, f.previous.length)
			}
			bytes, x = before, x-1
		}
	}
	return 2 * bytes / changes
}

func TestBytesPerChangeDoNotGrow(t *testing.T) {
	if testing.Short() {
		t.Skip("fills a large catalogue")
	}
	f, small := appending(t), map[string]int{}
	for _, volumes := range []int{100, MaxVolumes - 1} {
		_, err := f.Update(func(s *State) error {
			for len(s.Volumes) < volumes {
				provision(s, len(s.Volumes))
			}
			return nil
		})
		check(t, err)
		for range 3 { // until both files have the large change behind them
			_, err = f.commit(grow)
			check(t, err)
		}
		for name, change := range typicalChanges {
			_, err = f.commit(grow) // each file also gets the change before
			check(t, err)
			if bytes := bytesPerChange(t, f, change); volumes == 100 {
				small[name] = bytes
			} else if t.Logf("%s: %d and %d bytes", name, small[name], bytes); bytes > small[name]*5/4 { // positions get more digits
				t.Errorf("%s: the bytes written grow with the number of volumes", name)
			}
		}
	}
}

func TestAppendKeepsPrevious(t *testing.T) {
	f, rewrites := appending(t), 0
	for rewrites < 4 {
		was := f.State()
		s, err := f.Update(grow)
		check(t, err)
		if canonical(readCatalog(t, filepath.Join(f.dir, fileName))) != canonical(s) || canonical(readCatalog(t, filepath.Join(f.dir, previousName))) != canonical(was) {
			t.Fatalf("revision %d: the files do not hold the last two states", s.Revision)
		}
		if f.current.length == f.current.document {
			rewrites++
		}
	}
}

func TestFailedAppendLeavesOldOrNew(t *testing.T) {
	for steps, done := 0, false; !done; steps++ {
		f := appending(t)
		old := f.State().Revision
		f.fs = crashAfter(steps)
		_, err := f.Update(grow)
		done, f.fs = err == nil, vfs.OS()
		got := readCatalog(t, filepath.Join(f.dir, fileName)).Revision
		if uncertain := errors.Is(err, ErrUncertain); (got == old+1) != done && !uncertain {
			t.Fatalf("step %d: revision %d after %d and %v", steps, got, old, err)
		} else if uncertain {
			f, err = OpenFile(f.dir)
			check(t, err)
		}
		if _, err := os.Stat(filepath.Join(f.dir, previousName)); err == nil && readCatalog(t, filepath.Join(f.dir, previousName)).Revision > old {
			t.Fatalf("step %d: the previous catalogue has the new change", steps)
		}
		for range 4 {
			s, err := f.Update(grow)
			check(t, err)
			if canonical(readCatalog(t, filepath.Join(f.dir, fileName))) != canonical(s) {
				t.Fatalf("step %d: a later change was not stored", steps)
			}
		}
	}
}

func TestAppendLeavesOtherFilesAlone(t *testing.T) {
	for name, meddle := range map[string]func(previous, backup string) error{
		"linked": os.Link,
		"moved":  os.Rename,
		"emptied": func(previous, backup string) error {
			return errors.Join(os.Rename(previous, backup), os.WriteFile(previous, nil, 0o600))
		},
	} {
		f, backup := appending(t), filepath.Join(t.TempDir(), "backup")
		check(t, meddle(filepath.Join(f.dir, previousName), backup))
		was := readCatalog(t, backup)
		s, err := f.Update(grow)
		check(t, err)
		if readCatalog(t, backup).Revision != was.Revision || canonical(readCatalog(t, filepath.Join(f.dir, fileName))) != canonical(s) {
			t.Errorf("%s: the backup has changed, or the catalogue has not", name)
		}
	}
}

// Damage to the last change must not bring back the state before it.
func TestDamagedChangeIsCorrupt(t *testing.T) {
	f := appending(t)
	text, err := os.ReadFile(filepath.Join(f.dir, fileName))
	check(t, err)
	for i := len(text) - (f.current.length - f.current.document); i < len(text); i++ {
		_, cut := Decode(text[:i])
		text[i] ^= 1
		_, flipped := Decode(text)
		text[i] ^= 1
		if !errors.Is(cut, ErrCorrupt) || !errors.Is(flipped, ErrCorrupt) {
			t.Fatalf("byte %d: %v, %v", i, cut, flipped)
		}
	}
}

func FuzzChanges(f *testing.F) {
	was := sample()
	was.Level = meta.LevelFormat4
	document, err := json.Marshal(was)
	check(f, err)
	d, err := apply(&was, func(s *State) error { provision(s, 1); return grow(s) })
	check(f, err)
	d.next.Revision++
	line, err := encodeChange(d)
	check(f, err)
	f.Add(line)
	f.Add(fmt.Appendf(nil, `{"state":{"revision":%d},"volumes":{"drop":[9],"put":[-1],"records":[{}]}}`, d.next.Revision))
	f.Fuzz(func(t *testing.T, lines []byte) {
		s, err := Decode(withHeader(withFormat4, slices.Concat(document, lines)))
		if err != nil {
			return
		}
		text, err := Encode(s)
		check(t, err)
		if back, err := Decode(text); err != nil || canonical(back) != canonical(s) {
			t.Fatalf("%v: %+v became %+v", err, s, back)
		}
	})
}
