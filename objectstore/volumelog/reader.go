package volumelog

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Reader reads the payload of objects in any encoding. The zero Reader cannot decrypt. The id that
// its methods take is that of the volume which holds the object; see SnapshotTable.Resolve.
type Reader struct {
	Keys   *Keys
	Tables *TableCache // optional
}

// Fetch reads n frames of the object of loc, from frame first on, into buf, which has at least
// n*MaxFrameBytes. It takes one request, and one more to look up a frame table that is not cached.
func (r Reader) Fetch(ctx context.Context, b objectstore.Bucket, id uuid.UUID, loc Location, first, n int, buf []byte) (f *Frames, err error) {
	if first < 0 || n <= 0 || first > format.MaxFrames-n || len(buf) < n*format.FrameStride(loc) {
		return nil, invalidf("frames %d to %d in a buffer of %d bytes", first, first+n, len(buf))
	}
	f = &Frames{id: id, loc: loc, first: first, buf: buf, tables: r.Tables}
	if loc.Encrypted() {
		if f.key, err = r.Keys.of(ctx, b, id); err != nil {
			return nil, err
		}
	}
	off, size := int64(first)*int64(format.FrameStride(loc)), int64(n*format.FrameStride(loc))
	object := objectID{id, loc.Position()}
	var lengths []uint32
	if loc.Compressed() {
		if lengths = r.Tables.cached(object).lengths; lengths == nil && first > 0 {
			if lengths, err = r.Tables.load(ctx, b, id, loc); err != nil {
				return nil, err
			}
		}
	}
	if lengths != nil {
		if n = min(n, len(lengths)-first); n <= 0 {
			r.Tables.forget(object)
			return nil, corruptf("%s has no frame %d", LogKey(id, loc.Position()), first)
		}
		off, lengths = format.TotalBytes(lengths[:first]), lengths[first:first+n]
		size = format.TotalBytes(lengths)
	}
	got, err := b.GetRange(ctx, LogKey(id, loc.Position()), format.PayloadOffset(loc)+off, buf[:size])
	if err != nil {
		return nil, err
	}
	if lengths != nil && int64(got) < size {
		r.Tables.forget(object)
		return nil, corruptf("%s ends before frame %d does", LogKey(id, loc.Position()), first+n-1)
	}
	f.split(got, n, lengths)
	return f, nil
}

// ReadFrames is like the function ReadFrames. It allocates for a compressed or encrypted object
// unless into has n*MaxFrameBytes.
func (r Reader) ReadFrames(ctx context.Context, b objectstore.Bucket, id uuid.UUID, loc Location, first, n int, into []byte) (payload []byte, err error) {
	if n > len(into)/FrameBytes {
		return nil, invalidf("buffer of %d bytes for %d frames", len(into), n)
	}
	buf := into
	if n > len(buf)/format.FrameStride(loc) {
		buf = make([]byte, n*format.FrameStride(loc))
	}
	err = certainOf(func() error {
		f, err := r.Fetch(ctx, b, id, loc, first, n, buf)
		if err != nil {
			return about("read", LogKey(id, loc.Position()), err)
		}
		payload, err = f.join(into)
		return err
	}, objectstore.ErrCorrupt, objectstore.ErrNotFound)
	return payload, err
}

// ReadObject reads and verifies the whole object at p with one request.
func (r Reader) ReadObject(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) (h *Header, payload []byte, err error) {
	err = certain(func() error {
		if h, payload, err = r.readObjectOnce(ctx, b, id, p); err == nil && h.KeyID != 0 {
			_, err = r.Keys.of(ctx, b, id)
		}
		return err
	})
	return h, payload, err
}

// readObjectOnce returns no payload of an encrypted object if the reader has no keys.
func (r Reader) readObjectOnce(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) (*Header, []byte, error) {
	key := LogKey(id, p)
	body, err := b.Get(ctx, key, MaxHeader+format.MaxFrames*MaxFrameBytes)
	if errors.Is(err, objectstore.ErrTooLarge) {
		return nil, nil, corruptf("%s is larger than any object", key)
	} else if err != nil {
		return nil, nil, about("read", key, err)
	}
	h, err := format.VerifyStored(body)
	if short, ok := err.(ErrShort); ok {
		err = corruptf("%s ends inside of its header of %d bytes", key, short.Need)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", key, err)
	}
	if h.Volume != id || h.Position() != p {
		return nil, nil, corruptf("%s holds object %v of volume %v", key, h.Position(), h.Volume)
	}
	if err := r.Keys.authenticateHeader(ctx, b, h); err != nil {
		return nil, nil, err
	}
	if h.KeyID != 0 && r.Keys == nil {
		return h, nil, nil
	}
	payload, err := decodePayload(h, body, r.Keys.loaded()[id])
	return h, payload, err
}

// verifyObject returns the kind of an intact object, or 0 if it has been collected.
func (r Reader) verifyObject(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) (kind Kind, err error) {
	err = certain(func() error {
		h, _, err := r.readObjectOnce(ctx, b, id, p)
		if err == nil {
			kind = h.Kind
		} else if errors.Is(err, objectstore.ErrNotFound) {
			return nil
		}
		return err
	})
	return kind, err
}

// VerifyData is like the function VerifyData. With keys it also authenticates the object.
func (r Reader) VerifyData(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) error {
	b = steady(b)
	err := certain(func() error {
		h, _, err := r.readObjectOnce(ctx, b, id, p)
		if errors.Is(err, objectstore.ErrNotFound) || err == nil && h.Kind != KindData {
			return corruptf("%s is missing", LogKey(id, p))
		}
		return err
	})
	return orThinned(ctx, b, id, p, err, func(t *thinObject, _ objectstore.Info) error {
		_, err := t.read(ctx, b, r.Keys)
		if errors.Is(err, objectstore.ErrNotFound) {
			return corruptf("%s is missing", t.key)
		}
		return err
	})
}

// ReadFrames reads n frames of the object of loc from frame first on with one
// request and verifies them. into has at least n*FrameBytes; the result is a part of it. It is
// shorter than n*FramePayload only at the end of the object: the caller compares with what it
// needs. Damage Is objectstore.ErrCorrupt; a missing object is objectstore.ErrNotFound. The store has been asked several times then: loc
// names what must be there.
func ReadFrames(ctx context.Context, b objectstore.Bucket, id uuid.UUID, loc Location, first, n int, into []byte) (payload []byte, err error) {
	return Reader{}.ReadFrames(ctx, b, id, loc, first, n, into)
}

// VerifyObject checks a whole object: header, every frame, and that nothing is
// missing or left over. body is undefined afterwards. Of an encrypted object it checks the CRC
// of all stored bytes, which finds damage but not forgery.
func VerifyObject(body []byte) (*Header, error) {
	h, err := format.VerifyStored(body)
	if err == nil && h.KeyID == 0 {
		_, err = decodePayload(h, body, nil)
	}
	if err != nil {
		return nil, err
	}
	return h, nil
}
