package cache

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// withFormat3 makes the volumes of a tierRig compressed, and encrypted if ring is not nil.
func withFormat3(ring *volumelog.KeyRing) func(*Options) {
	return func(o *Options) { o.FormatLevel, o.MasterKeys = volumelog.Format3, ring }
}

func testRing() *volumelog.KeyRing { return volumelog.NewKeyRing(volumelog.MasterKey{1}) }

// inEachEncoding runs a test in fake time, with the options for each way of storing frames.
func inEachEncoding(t *testing.T, test func(t *testing.T, encoding func(*Options))) {
	for name, encoding := range map[string]func(*Options){
		"plain": func(*Options) {}, "compressed": withFormat3(nil), "encrypted": withFormat3(testRing()),
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, encoding) }) })
	}
}

func writeBytes(tb testing.TB, v *Volume, off int64, data []byte) {
	l, err := v.Reserve(tb.Context(), off, int64(len(data)))
	if err == nil {
		for _, b := range l.Buffers() {
			data = data[copy(b, data):]
		}
		err = l.Commit(tb.Context(), false)
	}
	if err != nil {
		tb.Fatal(err)
	}
}

// upload writes data as one object, and returns that object's header.
func (r *tierRig) upload(off int64, data []byte) *volumelog.Header {
	copy(r.image[off:], data)
	writeBytes(r.t, r.v, off, data)
	succeed(r.t, r.v.Wait(r.t.Context(), Object))
	p := r.v.home.At().Position
	p.Seq--
	h, err := volumelog.ReadHeader(r.t.Context(), r.w.bucket, r.v.id, p)
	succeed(r.t, err)
	return h
}

// bucketContent returns all objects by key.
func (r *tierRig) bucketContent() map[string]string {
	synctest.Wait()
	infos, err := r.w.bucket.List(r.t.Context(), "", "", 1000)
	succeed(r.t, err)
	all := map[string]string{}
	for _, o := range infos {
		body, err := r.w.bucket.Get(r.t.Context(), o.Key, o.Size)
		succeed(r.t, err)
		all[o.Key] = string(body)
	}
	return all
}

const plaintextMarker = "PLAINTEXT-MARKER"

func markedData(n int) []byte { return bytes.Repeat([]byte(plaintextMarker), n/len(plaintextMarker)) }

func TestCompressionWaitsForTheFormatLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 128 << 10
		r := newTierRig(t, 1<<20, nil)
		r.v.SetCompression(true)
		if h := r.upload(0, markedData(n)); h.Format != 0 || h.ObjectBytes() < n {
			t.Errorf("at level 2: format %d, %d bytes", h.Format, h.ObjectBytes())
		}
		if r.e.RaiseFormatLevel(formatLevel9+1) == nil {
			t.Error("an unknown level was accepted")
		}
		succeed(t, r.e.RaiseFormatLevel(volumelog.Format3))
		succeed(t, r.e.RaiseFormatLevel(volumelog.Format2))
		if h := r.upload(n, markedData(n)); h.ObjectBytes() > n/16 {
			t.Errorf("text takes %d bytes", h.ObjectBytes())
		}
		if h := r.upload(n/2, make([]byte, n)); h.PayloadBytes != 0 {
			t.Errorf("zeros take %d bytes", h.PayloadBytes)
		}
		r.v.SetCompression(false)
		if h := r.upload(2*n, markedData(n)); h.Format != volumelog.Format3 || h.ObjectBytes() < n {
			t.Errorf("without compression: format %d, %d bytes", h.Format, h.ObjectBytes())
		}
		r.wantLocal("after destage")
		r.chill()
		r.read(0, 1<<20)
	})
}

func TestEncryptedObjectsHoldNoPlaintext(t *testing.T) {
	inEachEncoding(t, func(t *testing.T, encoding func(*Options)) {
		r := newTierRig(t, 1<<20, encoding)
		r.upload(0, markedData(128<<10))
		r.v.SetCompression(false)
		r.upload(128<<10, markedData(128<<10))
		succeed(t, r.e.Drain(t.Context()))
		found := false
		for _, body := range r.bucketContent() {
			found = found || strings.Contains(body, plaintextMarker)
		}
		if encrypted := r.e.opt.MasterKeys != nil; found == encrypted {
			t.Errorf("encrypted: %t, marker found: %t", encrypted, found)
		}
		r.chill()
		r.read(0, 1<<20)
	})
}

func TestSwappedFramesAreAReadError(t *testing.T) {
	inEachEncoding(t, func(t *testing.T, encoding func(*Options)) {
		const frame = volumelog.FramePayload
		r := newTierRig(t, 1<<20, encoding)
		writeBytes(t, r.v, 0, markedData(2*frame))
		h := r.upload(2*frame, markedData(frame))
		key := volumelog.LogKey(r.v.id, h.Position())
		body := []byte(r.bucketContent()[key])
		frames := body[volumelog.HeaderBlock:]
		n := len(frames) / 3
		copy(frames, slices.Concat(frames[n:2*n], frames[:n]))
		succeed(t, r.w.bucket.Delete(t.Context(), key))
		succeed(t, r.w.bucket.PutIfAbsent(t.Context(), key, body))
		r.chill()
		for _, off := range []int64{0, frame} {
			if _, err := r.v.Read(t.Context(), off, 4096); !errors.Is(err, ErrUnreadable) {
				t.Errorf("read at %d: %v", off, err)
			}
		}
		r.read(2*frame, frame)
	})
}

// A replica fills its cache from its journal, but only if that holds the object's plaintext.
func TestFollowedObjectsAreCached(t *testing.T) {
	inEachEncoding(t, func(t *testing.T, encoding func(*Options)) {
		data := slices.Concat(markedData(64<<10), make([]byte, 32<<10), markedData(4096))
		owner := newTierRig(t, 1<<20, encoding)
		h := owner.upload(0, data)
		o, err := home.NewObject(h)
		succeed(t, err)
		for _, same := range []bool{true, false} {
			w := newWorld()
			for key, body := range owner.bucketContent() {
				if strings.Contains(key, "/keys/") {
					succeed(t, w.bucket.PutIfAbsent(t.Context(), key, []byte(body)))
				}
			}
			replica := &tierRig{t: t, w: w, tune: encoding}
			replica.open()
			v := create(t, replica.e, replica.config(1, 1<<20))
			writeBytes(t, v, 0, data)
			synctest.Wait()
			v.admitFollowed(t.Context(), o)
			v.tier.AwaitFills(t.Context())
			if n := v.CacheStatus().ResidentBytes; (n > 0) != same {
				t.Errorf("same data: %t, cached bytes: %d", same, n)
			}
			succeed(t, replica.e.Close(t.Context()))
			data[0]++
		}
	})
}
