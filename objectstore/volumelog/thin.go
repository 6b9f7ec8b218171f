package volumelog

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// An object that snapshots keep alive cannot be compacted, because their maps never change. It is
// thinned instead: replaced by an object under another key, which holds only the sectors that are
// still needed, and an index of their places in the original. See "Thinning" in DESIGN.md.

// thinTag marks the sequence number in the header of a thinned object. The other bits are random, so
// its frames pass for those of no other object.
const thinTag = 1 << 63

// thinKey returns the key of a thinned version of the object at p. It serves the checkpoint at root
// and all that follows, so a later version has a greater key.
func thinKey(id uuid.UUID, p, root Position, tag uint64) string {
	return fmt.Sprintf("%s.%016x.%016x.%016x", LogKey(id, p), root.Epoch, root.Seq, tag)
}

// parseThin reads the part of a thinKey that follows the log's prefix.
func parseThin(name string) (p Position, tag uint64, ok bool) {
	const positionLength = 2*format.HexDigits + 1
	if len(name) != positionLength+3*(1+format.HexDigits) || name[positionLength] != '.' {
		return Position{}, 0, false
	}
	p, isPosition := parsePosition(name[:positionLength])
	tag, isTag := format.ParseHex(name[len(name)-format.HexDigits:])
	return p, tag, isPosition && isTag && p.Seq > 0 && tag&thinTag != 0
}

func isThin(id uuid.UUID, key string) bool {
	_, _, ok := parseThin(strings.TrimPrefix(key, logPrefix(id)))
	return ok
}

// thinObject is a thinned object. It has the format of a data object, whose extents address the
// original's payload instead of the volume.
type thinObject struct {
	id       uuid.UUID
	key      string
	original Position
	position Position // in its header
	header   *Header  // nil until it is read
}

func newThinObject(id uuid.UUID, key string) *thinObject {
	p, tag, _ := parseThin(strings.TrimPrefix(key, logPrefix(id)))
	return &thinObject{id: id, key: key, original: p, position: Position{Epoch: p.Epoch, Seq: tag}}
}

// in returns b with the object at the log key of the position in its header.
func (t *thinObject) in(b objectstore.Bucket) objectstore.Bucket {
	return aliased{b, LogKey(t.id, t.position), t.key}
}

type aliased struct {
	objectstore.Bucket
	alias, key string
}

func (a aliased) resolve(key string) string {
	if key == a.alias {
		return a.key
	}
	return key
}

func (a aliased) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	return a.Bucket.Get(ctx, a.resolve(key), limit)
}

func (a aliased) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	return a.Bucket.GetRange(ctx, a.resolve(key), off, into)
}

func (t *thinObject) accept(h *Header) error {
	var end, payload uint64
	for _, x := range h.Extents {
		if x.Kind == ExtentSame || x.Offset < end || x.Kind == ExtentData && x.Payload != payload {
			return corruptf("%s has an invalid index", t.key)
		}
		end, payload = x.Offset+x.Length, payload+format.PayloadBytes(x.Kind, x.Length, 0)
	}
	if h.Kind != KindData || h.LastLSN != t.original.Seq {
		return corruptf("%s is not a version of object %v", t.key, t.original)
	}
	t.header = h
	return nil
}

func (t *thinObject) readHeader(ctx context.Context, b objectstore.Bucket, keys *Keys, size int64) error {
	h, err := readHeader(ctx, t.in(b), t.id, t.position, size)
	if err == nil {
		err = keys.authenticateHeader(ctx, b, h)
	}
	if err != nil {
		return about("read", t.key, err)
	}
	return t.accept(h)
}

// read reads and verifies the whole object. It returns no payload of an encrypted one without keys.
func (t *thinObject) read(ctx context.Context, b objectstore.Bucket, keys *Keys) (payload []byte, err error) {
	err = certain(func() error {
		var h *Header
		if h, payload, err = (Reader{Keys: keys}).readObjectOnce(ctx, t.in(b), t.id, t.position); err != nil {
			return about("read", t.key, err)
		}
		return t.accept(h)
	})
	return payload, err
}

// keptBytes returns how much of the original's payload the object has.
func (t *thinObject) keptBytes() (n int64) {
	for _, x := range t.header.Extents {
		n += int64(x.Length)
	}
	return n
}

// extents returns those that overlap a range of the original's payload.
func (t *thinObject) extents(from, to uint64) []Extent {
	all := t.header.Extents
	all = all[sort.Search(len(all), func(i int) bool { return all[i].Offset+all[i].Length > from }):]
	return all[:sort.Search(len(all), func(i int) bool { return all[i].Offset >= to })]
}

// has reports whether the object has all of a range of the original's payload.
func (t *thinObject) has(from, to uint64) bool {
	for _, x := range t.extents(from, to) {
		if x.Offset > from {
			break
		}
		from = x.Offset + x.Length
	}
	return from >= to
}

// expand fills dst with the original's payload from an offset on, and with zeros where that is gone.
// payload is the object's own, from offset at on.
func (t *thinObject) expand(dst []byte, from uint64, payload []byte, at uint64) {
	clear(dst)
	for _, x := range t.extents(from, from+uint64(len(dst))) {
		if skip := max(from, x.Offset) - x.Offset; x.Kind == ExtentData {
			copy(dst[x.Offset+skip-from:], payload[x.Payload+skip-at:min(x.Payload+x.Length-at, uint64(len(payload)))])
		}
	}
}

// fetch returns frames of the original.
func (t *thinObject) fetch(ctx context.Context, b objectstore.Bucket, r Reader, first, n int, buf []byte) (*Frames, error) {
	from, to := uint64(first)*FramePayload, uint64(first+n)*FramePayload
	start, end := uint64(math.MaxUint64), uint64(0) // in its own payload
	for _, x := range t.extents(from, to) {
		if x.Kind == ExtentData {
			start, end = min(start, x.Payload+max(from, x.Offset)-x.Offset), x.Payload+min(x.Length, to-x.Offset)
		}
	}
	var payload []byte
	if start -= start % FramePayload; end > 0 {
		r.Tables.Add(t.header)
		frames := format.FrameCount(int(end - start))
		var err error
		payload, err = r.ReadFrames(ctx, t.in(b), t.id, format.PayloadStart(t.header), int(start/FramePayload), frames, make([]byte, frames*MaxFrameBytes))
		if err == nil && uint64(len(payload)) < end-start {
			err = corruptf("it is truncated")
		}
		if err != nil {
			return nil, about("read", t.key, err)
		}
	}
	t.expand(buf[:to-from], from, payload, start)
	return &Frames{thin: t, stored: slices.Collect(slices.Chunk(buf[:to-from], FramePayload))}, nil
}

// orThinned returns the result of reading the object at p, unless that was unreadable. Then it calls
// read with each thinned version until one is readable, oldest first, because that has the most data.
func orThinned(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position, result error, read func(*thinObject, objectstore.Info) error) error {
	for tried := ""; unreadable(result); { // a version may be replaced between its listing and its read
		versions, err := b.List(ctx, LogKey(id, p)+".", tried, request.ListMax)
		if err != nil {
			return about("list", LogKey(id, p), err)
		}
		if len(versions) == 0 {
			break
		}
		if tried = versions[0].Key; isThin(id, tried) {
			result = read(newThinObject(id, tried), versions[0])
		}
	}
	return result
}

// FetchData is Fetch that also finds an object which collection has thinned. The frames may then
// lack data that no map needs any more, so the caller must ask Frames.Has before it uses any.
func (r Reader) FetchData(ctx context.Context, b objectstore.Bucket, id uuid.UUID, loc Location, first, n int, buf []byte) (*Frames, error) {
	object := objectID{id, loc.Position()}
	if t := r.Tables.cached(object).thin; t != nil {
		if f, err := t.fetch(ctx, b, r, first, n, buf); !unreadable(err) {
			return f, err
		}
		r.Tables.forget(object)
	}
	f, err := r.Fetch(ctx, b, id, loc, first, n, buf)
	if err == nil && len(f.stored) == 0 { // a late fence may have taken its key
		err = corruptf("%s has no frame %d", LogKey(id, loc.Position()), first)
	}
	err = orThinned(ctx, b, id, loc.Position(), err, func(t *thinObject, o objectstore.Info) (err error) {
		if err = t.readHeader(ctx, b, r.Keys, o.Size); err == nil {
			r.Tables.add(object, objectTable{thin: t})
			f, err = t.fetch(ctx, b, r, first, n, buf)
		}
		return err
	})
	return f, err
}

// Thinned reports whether the frames come from a thinned object.
func (f *Frames) Thinned() bool { return f.thin != nil }

// Has reports whether the object still has n bytes of payload at loc.
func (f *Frames) Has(loc Location, n int) bool {
	from := uint64(loc.Sector) * sector
	return f.thin == nil || f.thin.has(from, from+uint64(n))
}
