package volumelog

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"io/fs"
	"os"
	"slices"
	"testing"

	"github.com/google/uuid"
)

// The fixture is a bucket in format 3, with one unencrypted and one encrypted volume. It pins the
// stored bytes and the key derivation, so it must never be regenerated to make a change pass.
const goldenPath = "testdata/format3.zip"

var goldenVolumes = map[uuid.UUID]bool{{1}: false, {2}: true} // whether encrypted

// goldenData has a compressible frame, zeros, and a short incompressible frame.
func goldenData() []byte {
	data := slices.Concat(textBytes(FramePayload), make([]byte, minZeroRun))
	for i := range sector / sha256.Size {
		sum := sha256.Sum256([]byte{byte(i)})
		data = append(data, sum[:]...)
	}
	return data
}

// writeGoldenVolume stores goldenData, a snapshot, a checkpoint, and a relocation of the last sector.
func writeGoldenVolume(t *testing.T, bucket *memBucket, id uuid.UUID, encrypt bool) {
	o, data, b := attach3(t, bucket, id, true, encrypt), goldenData(), new(Builder)
	o.putData(data)
	s := Snapshot{ID: uuid.UUID{9}, Name: "golden", LSN: 2, SizeBytes: int64(testAttributes.SizeBytes), Position: Position{Epoch: 1, Seq: 2}}
	table := &SnapshotTable{Snapshots: []Snapshot{s}}
	_, err := o.WriteMap(ctx, Checkpoint{Position: s.Position, LSN: 1}, o.img.sorted(), MapOptions{Snapshot: s.ID})
	noError(t, err)
	noError(t, b.Reset(0, 0))
	_, body := o.finishNext(b, func(h *Header) { h.Snapshots = table })
	noError(t, o.Put(ctx, 2, body))
	_, err = o.WriteMap(ctx, Checkpoint{Position: Position{Epoch: 1, Seq: 3}, LSN: 2}, o.img.sorted(), MapOptions{Snapshots: table})
	noError(t, err)
	noError(t, b.Reset(1, sector))
	noError(t, b.Relocate(o.img.entries[uint64(len(data)/sector-1)], data[len(data)-sector:]))
	_, body = o.finishNext(b, func(h *Header) { h.Records = []Record{{Type: RecordOptional | 7, Data: []byte("ignored")}} })
	noError(t, o.Put(ctx, 3, body))
}

func recordGolden(t *testing.T) {
	b := newMemBucket()
	for id, encrypt := range goldenVolumes {
		writeGoldenVolume(t, b, id, encrypt)
	}
	saveGolden(t, goldenPath, b)
}

func saveGolden(t *testing.T, path string, b *memBucket) {
	var out bytes.Buffer
	z := zip.NewWriter(&out)
	for _, key := range b.keys("") {
		f, err := z.Create(key)
		noError(t, err)
		_, err = f.Write(b.body(key))
		noError(t, err)
	}
	noError(t, z.Close())
	noError(t, os.WriteFile(path, out.Bytes(), 0o644))
}

func goldenBucket(t testing.TB) *memBucket { return loadGolden(t, goldenPath) }

func loadGolden(t testing.TB, path string) *memBucket {
	z, err := zip.OpenReader(path)
	noError(t, err)
	defer z.Close()
	b := newMemBucket()
	for _, f := range z.File {
		body, err := fs.ReadFile(z, f.Name)
		noError(t, err)
		b.set(f.Name, body)
	}
	return b
}

// addGolden seeds a fuzz target with the fixture's objects in one directory.
func addGolden(f *testing.F, dir string) {
	for _, b := range []*memBucket{goldenBucket(f), loadGolden(f, goldenLevel4)} {
		for _, key := range b.keys(dir) {
			f.Add(b.body(key))
		}
	}
}

func TestGoldenFormat3(t *testing.T) {
	if os.Getenv("ISERGATE_RECORD") == "format3" {
		recordGolden(t)
	}
	b := goldenBucket(t)
	for id, encrypted := range goldenVolumes {
		r := Reader{Keys: testKeys(id, false)}
		v, err := r.Inspect(ctx, b, id, true)
		if err != nil || v.Err != nil || len(v.Damaged) > 0 || v.Format != Format3 || v.Authenticated != encrypted {
			t.Fatalf("%+v: %v", v, err)
		}
		img := newImage(t, b, id)
		replay := img.replay()
		replay.Keys = r.Keys
		replay.Apply = func(h *Header) error {
			if old := img.entries[h.Extents[0].Offset/sector]; h.Stored != 3 || !slices.Equal(h.Sources, []Location{old.Location}) {
				t.Errorf("watermark %d, sources %v, entry %+v", h.Stored, h.Sources, old)
			}
			return img.replay().Apply(h)
		}
		_, state, err := Restore(ctx, b, id, NewIdentity(uuid.New()), replay)
		noError(t, err)
		_, err = state.Snapshots.Find("golden")
		noError(t, err)
		got := make([]byte, len(goldenData()))
		for _, e := range img.entries {
			if first, off := e.Location.Frame(); e.Kind == ExtentData {
				frame, err := r.ReadFrames(ctx, b, id, e.Location, first, 1, make([]byte, FrameBytes))
				noError(t, err)
				copy(got[e.Offset:][:e.Length], frame[off:])
			}
		}
		if state.LSN != 3 || !bytes.Equal(got, goldenData()) {
			t.Errorf("volume %v: wrong content at LSN %d", id, state.LSN)
		}
	}
}
