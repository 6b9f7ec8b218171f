package volumelog

import (
	"bytes"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

var testMaster = MasterKey{1}

func testKeys(id uuid.UUID, encrypt bool) *Keys { return NewKeys(id, NewKeyRing(testMaster), encrypt) }

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// attach3 opens the first epoch of a volume in format 3.
func attach3(t testing.TB, b *memBucket, id uuid.UUID, compress, encrypt bool) *owner {
	w, _, err := Attach(ctx, b, id, want(1, 1, 0), Replay{Keys: testKeys(id, encrypt)})
	noError(t, err)
	w.SetEncoding(Encoding{Format: Format3, Compress: compress})
	return &owner{w, newImage(t, b, id), "a"}
}

func eachEncoding(t *testing.T, test func(t *testing.T, b *memBucket, o *owner)) {
	for i, name := range []string{"plain", "compressed", "encrypted", "both"} {
		t.Run(name, func(t *testing.T) {
			b := newMemBucket()
			test(t, b, attach3(t, b, uuid.New(), i&1 != 0, i&2 != 0))
		})
	}
}

// finishNext completes the writer's next object, with one LSN.
func (o *owner) finishNext(b *Builder, change func(*Header)) (*Header, []byte) {
	p, lsn, _ := o.Stored()
	h := o.Header(p.Seq)
	h.FirstLSN, h.LastLSN = lsn+1, lsn+1
	if change != nil {
		change(&h)
	}
	body, err := b.Finish(&h)
	noError(o.img.t, err)
	return &h, body
}

// buildNext builds the writer's next object from adjacent extents at offset 0.
func (o *owner) buildNext(b *Builder, extents ...[]byte) (*Header, []byte) {
	_, lsn, _ := o.Stored()
	noError(o.img.t, b.Reset(len(extents), len(slices.Concat(extents...))))
	for _, data := range extents {
		noError(o.img.t, b.AppendData(lsn+1, uint64(b.Payload()), data))
	}
	return o.finishNext(b, nil)
}

func (o *owner) putData(data []byte) (*Header, []byte) {
	h, body := o.buildNext(new(Builder), data)
	noError(o.img.t, o.Put(ctx, h.Seq, body))
	noError(o.img.t, o.img.replay().Apply(h))
	return h, body
}

func textBytes(n int) []byte { return bytes.Repeat([]byte("MARKER, "), n/8) }

// mixedBytes returns runs of zeros, text and random bytes.
func mixedBytes(r *rand.Rand) (data []byte) {
	for range 1 + r.IntN(3) {
		n := sector * (1 + r.IntN(1<<r.IntN(10)))
		data = append(data, [][]byte{make([]byte, n), textBytes(n), randomBytes(r, n)}[r.IntN(3)]...)
	}
	return data
}

func TestEncodedRoundTrip(t *testing.T) {
	eachEncoding(t, func(t *testing.T, b *memBucket, o *owner) {
		r, builder := newRand(t, 1), new(Builder)
		reader := Reader{Keys: testKeys(o.id, false), Tables: NewTableCache(500)}
		for range 30 {
			extents := [][]byte{mixedBytes(r), mixedBytes(r), mixedBytes(r), mixedBytes(r)}
			built, body := o.buildNext(builder, extents...)
			if builder.CRC32C() != crc32.Checksum(body, format.Castagnoli) {
				t.Fatal("wrong checksum of the object")
			}
			noError(t, o.Put(ctx, built.Seq, body))
			noError(t, VerifyData(ctx, b, o.id, built.Position()))
			h, payload, err := reader.ReadObject(ctx, b, o.id, built.Position())
			noError(t, err)
			noError(t, builder.Reset(1, len(payload)))
			noError(t, builder.AppendData(1, 0, payload))
			if !builder.Matches(h, reader.Keys) {
				t.Fatal("the payload does not match its header")
			}
			var got []byte
			for _, e := range h.Extents {
				data := make([]byte, e.Length)
				if first, off := h.Location(e).Frame(); e.Kind == ExtentData {
					n := format.FrameCount(off + len(data))
					frames, err := reader.ReadFrames(ctx, b, o.id, h.Location(e), first, n, make([]byte, n*FrameBytes))
					noError(t, err)
					copy(data, frames[off:])
				}
				got = append(got[:e.Offset:len(got)], data...)
			}
			if !bytes.Equal(got, slices.Concat(extents...)) {
				t.Fatalf("object %d reads back differently", h.Seq)
			}
		}
	})
}

func TestCompressionSkipsZerosAndRandomData(t *testing.T) {
	o, random := attach3(t, newMemBucket(), uuid.New(), true, false), randomBytes(newRand(t, 1), FramePayload)
	h, _ := o.putData(slices.Concat(random, make([]byte, minZeroRun), random))
	if len(h.Extents) != 3 || h.PayloadBytes != 2*FramePayload || h.Features != 0 || estimateOf(random).startSkew > randomSkew {
		t.Errorf("extents %+v, features %#x", h.Extents, h.Features)
	}
}

func TestRetryBuildsTheSameObject(t *testing.T) {
	eachEncoding(t, func(t *testing.T, _ *memBucket, o *owner) {
		_, first := o.object(2, 2, 9)
		o.puts(1) // moves the watermark
		o.SetEncoding(Encoding{Compress: !o.encoding.Compress})
		if _, again := o.object(2, 2, 9); !bytes.Equal(first, again) {
			t.Error("the retry differs")
		}
		noError(t, o.Put(ctx, 2, first))
	})
}

// Two copies of a bucket share the data key and write at the same positions.
func TestCopiesOfABucketUseDifferentKeystreams(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	noError(t, testKeys(id, true).Create(ctx, b, nil))
	other := newMemBucket()
	other.set(keyRecordKey(id, 1), b.body(keyRecordKey(id, 1)))
	seen := map[string]bool{}
	for _, b := range []*memBucket{b, other} {
		o := attach3(t, b, id, false, true)
		for range 2 {
			_, body := o.putData(textBytes(2 * FramePayload))
			for frame := range slices.Chunk(body[HeaderBlock:], MaxFrameBytes) {
				seen[string(frame[format.EncryptedPrefix:][:32])] = true
			}
		}
	}
	if len(seen) != 8 {
		t.Errorf("8 equal frames have %d ciphertexts", len(seen))
	}
}

func TestChangedFramesAreRefused(t *testing.T) {
	eachEncoding(t, func(t *testing.T, b *memBucket, o *owner) {
		h, body := o.putData(textBytes(sector))
		_, other := o.putData(textBytes(sector))
		changed := [][]byte{slices.Concat(body[:HeaderBlock], other[HeaderBlock:])}
		for i := HeaderBlock; i < len(body); i++ {
			flipped := bytes.Clone(body)
			flipped[i] ^= 1
			changed = append(changed, flipped, body[:max(i, HeaderBlock+1)])
		}
		buf := make([]byte, MaxFrameBytes)
		for _, bad := range changed {
			b.set(LogKey(o.id, h.Position()), bad)
			_, err := Reader{Keys: o.keys}.ReadFrames(ctx, b, o.id, format.PayloadStart(h), 0, 1, buf)
			wantErr(t, err, objectstore.ErrCorrupt)
			_, err = VerifyObject(bytes.Clone(bad))
			wantErr(t, err, objectstore.ErrCorrupt)
		}
	})
}

func TestStaleFrameTableIsReplaced(t *testing.T) {
	b := newMemBucket()
	o, r := attach3(t, b, uuid.New(), true, false), Reader{Tables: NewTableCache(1 << 20)}
	h, _ := o.putData(textBytes(3 * FramePayload))
	for _, h.FrameLengths = range [][]uint32{{9, 9}, {9, 9, 9}, {60000, 60000, 60000}} {
		r.Tables.Add(h)
		got, err := r.ReadFrames(ctx, b, o.id, format.PayloadStart(h), 2, 1, make([]byte, FrameBytes))
		if err != nil || !bytes.Equal(got, textBytes(FramePayload)) {
			t.Errorf("table %v: %d bytes, %v", h.FrameLengths, len(got), err)
		}
	}
}

// FuzzDecodeFrames also seals its input as a compressed frame, to reach the decompressor.
func FuzzDecodeFrames(f *testing.F) {
	f.Add(appendEncoded(compressor, nil, textBytes(FramePayload)))
	f.Add(compressor.EncodeAll(textBytes(3*FramePayload), nil))
	key := format.NewDataKey(make([]byte, format.KeyBytes))
	f.Fuzz(func(t *testing.T, b []byte) {
		sum := format.NewFrameSum(uuid.Nil, Position{})
		sealed := append(le.AppendUint32(nil, uint32(len(b)|format.CodecZstd<<24)), b...)
		for _, wire := range [][]byte{b, le.AppendUint64(sealed, sum.Of(0, sealed))} {
			for _, flags := range []uint16{format.LocationCompressed, format.LocationEncrypted, format.LocationCompressed | format.LocationEncrypted} {
				frames := Frames{loc: Location{HeaderBlocks: flags}, buf: make([]byte, 2*MaxFrameBytes), key: key}
				frames.split(copy(frames.buf, wire), 2, nil)
				payload, err := frames.join(frames.buf)
				checkError(t, err)
				if len(payload) > 2*FramePayload || len(payload) > 0 && frames.loc.Encrypted() {
					t.Fatalf("flags %#x: accepted %d bytes", flags, len(payload))
				}
			}
		}
	})
}
