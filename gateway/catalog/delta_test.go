package catalog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	mathrand "math/rand"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/quick"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stores open an empty store at the highest format level. reread reads it again from scratch.
var stores = map[string]func(testing.TB) (store Store, reread func() State){
	"file": func(t testing.TB) (Store, func() State) {
		dir := t.TempDir()
		f, err := OpenFile(dir)
		check(t, err)
		check(t, SetLevel(f, meta.SupportedLevel()))
		padCatalog(t, f)
		return Shared(f), func() State {
			text, err := os.ReadFile(filepath.Join(dir, fileName))
			check(t, err)
			s, err := Decode(text)
			check(t, err)
			return s
		}
	},
	"cluster": func(t testing.TB) (Store, func() State) {
		address := simnet.New(t).NewInterface().Address(simnet.ClusterPort)
		o := cluster.Options{
			Dir: t.TempDir(), Listen: address, Journal: uuid.New(), Level: meta.SupportedLevel(),
			Heartbeat: 400 * time.Millisecond, Lease: time.Minute, StallAfter: time.Minute, Logger: slog.New(slog.DiscardHandler),
		}
		check(t, cluster.Init(o, uuid.Nil))
		m, err := cluster.Open(o)
		check(t, err)
		t.Cleanup(func() { check(t, m.Close()) })
		for s := m.State(); s.Lease(m.ID()) == nil || s.Node(m.ID()).State != meta.Up; {
			s, err = m.Watch(t.Context(), s.Index)
			check(t, err)
		}
		return Shared(NewAgreed(m, o.Logger)), func() State { return NewAgreed(m, o.Logger).State() }
	},
}

func volumeID(n int) uuid.UUID { return uuid.NewSHA1(uuid.Nil, fmt.Append(nil, n)) }
func targetOf(n int) string    { return fmt.Sprint("iqn.2026-11.com.example:", n) }

func credentials(n int) *CHAP { return &CHAP{User: "u", Secret: fmt.Appendf(nil, "secret %08d", n)} }

func registered(key uint64) reservation.State {
	return reservation.State{Registrants: []reservation.Registrant{{Nexus: sample().Reservations[0].Registrants[0].Nexus, Key: key}}}
}

// provision adds a volume with one record of every kind.
func provision(s *State, n int) {
	id := volumeID(n)
	s.Volumes = append(s.Volumes, Volume{ID: id, Name: fmt.Sprint("v", n), SizeBytes: 1 << 30, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: "file:///b"})
	s.Targets = append(s.Targets, Target{Name: targetOf(n), LUNs: []LUN{{Volume: id}}, ACLs: []ACL{{Initiator: targetOf(-1), CHAP: credentials(n)}}})
	s.Schedules = append(s.Schedules, Schedule{Name: fmt.Sprint("s", n), Volumes: []uuid.UUID{id}, Every: time.Hour, Keep: 1})
	s.SetLabels(id, map[string]string{"n": fmt.Sprint(n)})
	s.SetReservations(id, registered(1))
	s.SetSnapshotInfo(SnapshotInfo{ID: volumeID(-n), Volume: id, Labels: s.Labels[id]})
}

func deprovision(s *State, n int) {
	id := volumeID(n)
	s.Volumes = slices.DeleteFunc(s.Volumes, func(v Volume) bool { return v.ID == id })
	name := targetOf(n)
	s.Targets = slices.DeleteFunc(s.Targets, func(t Target) bool { return t.Name == name })
	s.Unschedule(id)
	s.SetLabels(id, nil)
	s.SetReservations(id, reservation.State{})
	s.ForgetSnapshots(id)
}

func fill(t testing.TB, store Store, volumes int) {
	for len(store.State().Volumes) < volumes {
		_, err := store.Update(func(s *State) error {
			for range min(256, volumes-len(s.Volumes)) { // a larger update can outlast its deadline on a busy machine
				provision(s, len(s.Volumes))
			}
			return nil
		})
		check(t, err)
	}
}

// typicalChanges edit volume 7. Each differs from the last in x.
var typicalChanges = map[string]func(s *State, x int){
	"resize":  func(s *State, x int) { s.VolumeByID(volumeID(7)).SizeBytes += 512 },
	"pin":     func(s *State, x int) { s.VolumeByID(volumeID(7)).Pinned = x%2 == 0 },
	"label":   func(s *State, x int) { s.SetLabels(volumeID(7), map[string]string{"x": fmt.Sprint(x)}) },
	"reserve": func(s *State, x int) { s.SetReservations(volumeID(7), registered(uint64(x+2))) },
	"rotate": func(s *State, x int) {
		acl := &s.Target(targetOf(7)).ACLs[0]
		acl.CHAP, acl.Previous = credentials(x), acl.CHAP
	},
	"schedule": func(s *State, x int) { s.Schedule("s7").Keep = 2 + x%2 },
	"create and delete": func(s *State, x int) {
		if s.VolumeByID(volumeID(-1)) == nil {
			provision(s, -1)
		} else {
			deprovision(s, -1)
		}
	},
}

// Decoding, validating, sealing or encoding a record allocates, so allocations count that work.
// The allowance is for the logarithm of a search, and for Go's maps, which allocate in pieces.
func TestWorkPerChangeDoesNotGrow(t *testing.T) {
	testtier.System.Only(t)
	if testing.Short() {
		t.Skip("fills two large catalogues")
	}
	synctest.Test(t, countWorkPerChange) // where the leader's periodic work cannot fall into a measurement
}

func countWorkPerChange(t *testing.T) {
	const allowance = 200
	for kind, open := range stores {
		store, _ := open(t)
		small, entries, x := map[string]float64{}, map[string]int{}, 0
		for _, volumes := range []int{100, MaxVolumes - 1} {
			fill(t, store, volumes)
			for name, change := range typicalChanges {
				least := math.Inf(1) // a buffer or map may grow once, so the best attempt counts
				for try := 0; try < 20 && (try == 0 || volumes > 100 && least > small[name]+allowance); try++ {
					least = min(least, testing.AllocsPerRun(2, func() {
						x++
						_, err := store.Update(func(s *State) error { change(s, x); return nil })
						check(t, err)
					}))
				}
				if agreed, ok := store.(shared).store.(*Agreed); ok {
					bytes := entryBytes(t, agreed, func(s *State) { x++; change(s, x) })
					if volumes == 100 {
						entries[name] = bytes
					} else if t.Logf("%s: log entries of %d and %d bytes", name, entries[name], bytes); bytes > entries[name]*5/4 {
						t.Errorf("%s: the log entry grows with the number of volumes", name)
					}
				}
				if volumes == 100 {
					small[name] = least
				} else if t.Logf("%s, %s: %v and %v allocations", kind, name, small[name], least); least > small[name]+allowance {
					t.Errorf("%s, %s: the work grows with the number of volumes", kind, name)
				}
			}
			if n := testing.AllocsPerRun(1000, func() { s := store.State(); s.Volume("v7") }); n > 1 {
				t.Errorf("%s: reading %d volumes takes %v allocations", kind, volumes, n)
			}
		}
	}
}

// entryBytes returns the size of the Raft updates of two changes in a row.
func entryBytes(t *testing.T, a *Agreed, change func(*State)) (bytes int) {
	for range 2 {
		before := a.m.State()
		_, err := a.commit(func(s *State) error { change(s); return nil })
		check(t, err)
		u, err := before.Diff(a.m.State())
		check(t, err)
		text, err := json.Marshal(u)
		check(t, err)
		bytes += len(text)
	}
	return bytes
}

func BenchmarkUpdate(b *testing.B) {
	for kind, open := range stores {
		store, _ := open(b)
		for _, volumes := range []int{100, MaxVolumes - 1} {
			fill(b, store, volumes)
			for name, change := range typicalChanges {
				b.Run(fmt.Sprint(kind, "/", volumes, "/", name), func(b *testing.B) {
					b.ReportAllocs()
					for x := 0; b.Loop(); x++ {
						_, err := store.Update(func(s *State) error { change(s, x); return nil })
						check(b, err)
					}
				})
			}
		}
	}
}

// randomChange may make the catalogue invalid.
func randomChange(r *rand.Rand, s *State) {
	n := r.IntN(8)
	v, t := s.VolumeByID(volumeID(n)), s.Target(targetOf(n))
	switch kind := r.IntN(14); {
	case v == nil && kind > 2, kind == 0:
		provision(s, n)
	case kind == 1:
		deprovision(s, n)
	case kind == 2 && r.IntN(2) == 0:
		s.Targets = slices.DeleteFunc(s.Targets, func(t Target) bool { return t.Name == targetOf(n) })
	case kind == 2:
		s.SetReservations(volumeID(n), registered(1+r.Uint64N(3)))
	case kind == 3:
		v.Name = fmt.Sprint("v", r.IntN(16))
	case kind == 4:
		v.Pinned, v.SizeBytes = !v.Pinned, v.SizeBytes+256*r.Int64N(3)
	case kind == 5:
		v.CacheNotice = []*CacheNotice{nil, {}}[r.IntN(2)]
	case kind == 6:
		s.SetLabels(v.ID, []map[string]string{nil, {"a": "b"}, {"a": "<c>"}}[r.IntN(3)])
	case kind == 7 && t != nil:
		t.ACLs[0].Previous = []*CHAP{nil, credentials(r.IntN(2))}[r.IntN(2)]
	case kind == 8 && t != nil:
		t.LUNs = append(t.LUNs[r.IntN(2):], LUN{Number: uint16(r.IntN(4)), Volume: volumeID(r.IntN(8))})
	case kind == 9:
		v.Identity = volumeID(100 + r.IntN(2))
	case kind == 10:
		name := fmt.Sprint("t", n)
		s.Tokens = slices.DeleteFunc(s.Tokens, func(t Token) bool { return t.Name == name })
		s.Tokens = append(s.Tokens, make([]Token, r.IntN(2))...)
		if t := s.Token(""); t != nil {
			t.Name, t.Hash = name, fmt.Sprint(r.Int())
		}
	case kind == 11 && s.Schedule(fmt.Sprint("s", n)) != nil:
		s.Schedule(fmt.Sprint("s", n)).Keep = r.IntN(4)
	case kind == 12:
		s.SetReservations(v.ID, reservation.State{})
	case kind == 13:
		slices.Reverse(s.Volumes)
	}
}

// canonical encodes a state without what may differ between stores.
func canonical(s State) string {
	s = s.Clone()
	s.Revision = 0
	s.Volumes = slices.SortedFunc(slices.Values(s.Volumes), func(a, b Volume) int { return strings.Compare(a.Name, b.Name) })
	s.Targets = slices.SortedFunc(slices.Values(s.Targets), func(a, b Target) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(s.Reservations, func(a, b Reservations) int { return bytes.Compare(a.Volume[:], b.Volume[:]) })
	slices.SortFunc(s.Schedules, func(a, b Schedule) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(s.Tokens, func(a, b Token) int { return strings.Compare(a.Name, b.Name) })
	for i, h := range s.LUNHistories {
		s.LUNHistories[i] = new(*h)
		s.LUNHistories[i].Revision = 0
	}
	return string(freeze(s))
}

// The stores handle only what has changed. The model copies, tracks and checks everything.
func TestStoresMatchAModel(t *testing.T) {
	for kind, open := range stores {
		store, reread := open(t)
		accepted := 0
		for seed := range uint64(300) {
			change := func(s *State) error {
				r := rand.New(rand.NewPCG(seed, 0))
				for range 1 + r.IntN(2) {
					randomChange(r, s)
				}
				return nil
			}
			was := store.State()
			want, names := was.Clone(), []string(nil)
			for _, target := range want.Targets {
				names = append(names, target.Name)
			}
			before := want.disks(names...)
			_ = change(&want)
			want.trackLUNs(before)
			invalid := want.Check()
			if invalid != nil {
				want = was
			} else {
				accepted++
			}
			got, err := store.Update(change)
			if (err == nil) != (invalid == nil) {
				t.Fatalf("%s, seed %d: %v, want %v", kind, seed, err, invalid)
			}
			for _, s := range []State{got, reread()} {
				if canonical(s) != canonical(want) {
					t.Fatalf("%s, seed %d:\n%s\nwant\n%s", kind, seed, canonical(s), canonical(want))
				}
			}
			checkIndex(t, &was, &got)
		}
		if accepted < 150 || accepted > 290 {
			t.Errorf("%s: %d of 300 changes were valid", kind, accepted)
		}
	}
}

// checkIndex compares the indexed lookups of s, and what Changed reports, with scans.
func checkIndex(t *testing.T, was, s *State) {
	plain := s.Clone()
	volumes, targets := s.Changed(was)
	for n := range 8 {
		id, name := volumeID(n), targetOf(n)
		ofVolume := func(s *State) string {
			v := s.VolumeByID(id)
			if v == nil {
				return ""
			}
			return string(freeze(State{Volumes: []Volume{*v, *s.Volume(v.Name)}})) + fmt.Sprint(s.Reserved(id))
		}
		ofTarget := func(s *State) string {
			if s.Target(name) == nil {
				return ""
			}
			return string(freeze(State{Targets: []Target{*s.Target(name)}})) + fmt.Sprint(s.disks(name))
		}
		if ofVolume(s) != ofVolume(&plain) || ofTarget(s) != ofTarget(&plain) || !slices.Equal(s.MappedAt(id), plain.MappedAt(id)) {
			t.Fatalf("the index is wrong about volume or target %d", n)
		}
		if ofVolume(s) != ofVolume(was) && !slices.Contains(volumes, id) || ofTarget(s) != ofTarget(was) && !slices.Contains(targets, name) {
			t.Fatalf("the change of volume or target %d is not in %v, %v", n, volumes, targets)
		}
	}
}

// Another node may delete a volume while this one labels or schedules it.
func TestRestoredVolumeInheritsNothing(t *testing.T) {
	store, reread := stores["cluster"](t)
	fill(t, store, 2)
	check(t, store.(shared).store.(*Agreed).m.Update(t.Context(), func(s *meta.State) error {
		meta.Delete(&s.Targets, targetOf(1))
		meta.Delete(&s.Volumes, volumeID(1))
		return nil
	}))
	for _, restore := range []bool{false, true} {
		s, err := store.Update(func(s *State) error {
			if restore {
				s.Volumes = append(s.Volumes, s.Volumes[0])
				s.Volumes[1].ID, s.Volumes[1].Name = volumeID(1), "restored"
			}
			return nil
		})
		check(t, err)
		if len(s.Labels) != 1 || len(s.Schedules) != 1 || len(s.SnapshotInfos) != 1 || canonical(s) != canonical(reread()) {
			t.Errorf("restored %v: %s", restore, canonical(s))
		}
	}
}

func TestModifiedSharedStatePanics(t *testing.T) {
	for kind, open := range stores {
		store, _ := open(t)
		fill(t, store, 1)
		private := store.(shared).store.State()
		private.Targets[0].ACLs[0].CHAP.Secret[0]++
		check(t, store.Close())
		store.State().Targets[0].ACLs[0].CHAP.Secret[0]++
		func() {
			defer func() {
				if p := recover(); !strings.Contains(fmt.Sprint(p), "a shared state was modified") {
					t.Errorf("%s: %v", kind, p)
				}
			}()
			_ = store.Close()
		}()
	}
}

// A field that its record's comparison overlooked would never be stored.
func TestComparisonsSeeEveryField(t *testing.T) {
	comparesAll(t, sameTarget)
	comparesAll(t, func(a, b *CHAP) bool { return a.Equal(b) })
	comparesAll(t, func(a, b *reservation.State) bool { return a.Equal(*b) })
	comparesAll(t, scheduleList.equal)
	comparesAll(t, snapshotInfoList.equal)
}

func comparesAll[T any](t *testing.T, equal func(a, b *T) bool) {
	for field := range reflect.TypeFor[T]().Fields() {
		for r := mathrand.New(mathrand.NewSource(1)); ; {
			var zero, other T
			value, _ := quick.Value(field.Type, r)
			if kind := value.Kind(); value.IsZero() || (kind == reflect.Slice || kind == reflect.Map) && value.Len() == 0 {
				continue
			}
			reflect.ValueOf(&other).Elem().FieldByIndex(field.Index).Set(value)
			if equal(&zero, &other) {
				t.Errorf("%T.%s is not compared", zero, field.Name)
			}
			break
		}
	}
}
