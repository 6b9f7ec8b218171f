package cache

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// formatLevel4 is the highest format level. Levels 2 and 3 are also the versions of the object format.
const formatLevel4 = 4

// FormatLevel returns the level of the stored formats that the engine may write.
func (e *Engine) FormatLevel() int { return int(e.formatLevel.Load()) }

// RaiseFormatLevel lets all volumes write the formats of a level from now on. A lower level than
// the current one has no effect. The caller persists the level, and passes it in Options next time.
func (e *Engine) RaiseFormatLevel(level int) error {
	if err := checkFormatLevel(level); err != nil {
		return err
	}
	e.mu.Lock()
	e.formatLevel.Store(int32(max(level, e.FormatLevel())))
	e.mu.Unlock()
	for _, v := range e.all() {
		v.destage.wake()
	}
	return nil
}

func checkFormatLevel(level int) error {
	if level < volumelog.Format2 || level > formatLevel4 {
		return fmt.Errorf("format level %d: this version supports %d to %d", level, volumelog.Format2, formatLevel4)
	}
	return nil
}

// EncodingStatus says how a volume stores its objects.
type EncodingStatus struct {
	Compress  bool // takes effect at format level 3
	Encrypted bool
	MasterKey string // ID of the master key that wraps the data key; empty if this node does not know
	Locked    bool   // this node cannot unwrap the data key
}

// Encoding returns a snapshot. It does no I/O.
func (v *Volume) Encoding() EncodingStatus {
	s := EncodingStatus{Compress: v.compresses(), Encrypted: v.keys.Encrypted(), Locked: v.locked() != nil}
	if s.Locked || v.home.writer.Load() != nil { // otherwise another owner may have rotated it since
		s.MasterKey = v.keys.MasterKey()
	}
	return s
}

// SetCompression switches compression and zero detection for new objects.
func (v *Volume) SetCompression(on bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.cfg.Compress != on {
		v.cfg.Compress = on
		v.destage.policyChanged()
	}
}

func (v *Volume) compresses() bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.cfg.Compress
}

// storedCompression reports whether the previous owner of a restored volume compressed it. Without
// a readable record the answer is yes, which is the default for new volumes.
func (v *Volume) storedCompression(ctx context.Context, w *volumelog.Writer) bool {
	if w.Format() < volumelog.Format3 && v.e.FormatLevel() < volumelog.Format3 {
		return false
	}
	r, _ := volumelog.ReadSettings(ctx, v.bucket(), v.id)
	return r == nil || r.Compress
}

// objectHeader returns the header with which to build object seq.
func (v *Volume) objectHeader(w *volumelog.Writer, seq uint64) volumelog.Header {
	w.SetEncoding(volumelog.Encoding{Format: min(v.e.FormatLevel(), volumelog.Format3), Compress: v.compresses()})
	return w.Header(seq)
}

// objectVolume returns the volume that holds the objects of an epoch. Object keys, checksums,
// encryption keys and cached frames all follow from it.
func (v *Volume) objectVolume(epoch uint64) uuid.UUID {
	if a := v.snaps.ancestry.Load(); a != nil {
		return a.table.Resolve(v.id, epoch)
	}
	return v.id
}

func (v *Volume) reader() volumelog.Reader {
	return volumelog.Reader{Keys: v.keys, Tables: v.e.frameTables}
}

// readFrames reads n frames from the bucket, starting with the one that holds loc.
func (v *Volume) readFrames(ctx context.Context, loc volumelog.Location, n int, into []byte) ([]byte, error) {
	first, _ := loc.Frame()
	return v.reader().ReadFrames(ctx, v.bucket(), v.objectVolume(loc.Epoch), loc, first, n, into)
}
