package cache

import (
	"fmt"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Format levels. Levels 2 and 3 are also the versions of the object format.
const (
	formatLevel4 = 4
	formatLevel5 = 5
	formatLevel6 = 6
	formatLevel8 = 8
	formatLevel9 = 9
)

// FormatLevel returns the level of the stored formats that the engine may write.
func (e *Engine) FormatLevel() int { return int(e.node.FormatLevel.Load()) }

// RaiseFormatLevel lets all volumes write the formats of a level from now on. A lower level than
// the current one has no effect. The caller persists the level, and passes it in Options next time.
func (e *Engine) RaiseFormatLevel(level int) error {
	if err := checkFormatLevel(level); err != nil {
		return err
	}
	e.mu.Lock()
	e.node.FormatLevel.Store(int32(max(level, e.FormatLevel())))
	e.mu.Unlock()
	for _, v := range e.all() {
		v.destage.Wake()
	}
	return nil
}

func checkFormatLevel(level int) error {
	if level < volumelog.Format2 || level > formatLevel9 {
		return fmt.Errorf("format level %d: this version supports %d to %d", level, volumelog.Format2, formatLevel9)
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
	s := EncodingStatus{Compress: v.destage.Settings().Compress, Encrypted: v.home.Keys.Encrypted(), Locked: v.home.Locked() != nil}
	if s.Locked || v.home.Writer() != nil { // otherwise another owner may have rotated it since
		s.MasterKey = v.home.Keys.MasterKey()
	}
	return s
}

// SetCompression switches compression and zero detection for new objects.
func (v *Volume) SetCompression(on bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.cfg.Compress = on
	v.destage.ChangeSettings(func(s *destage.Settings) { s.Compress = on })
}

// storedCompression reports whether the previous owner of a restored volume compressed it. Without
// a readable record the answer is yes, which is the default for new volumes.
func (v *Volume) storedCompression(w *volumelog.Writer, stored storedSettings) bool {
	if w.Format() < volumelog.Format3 && v.e.FormatLevel() < volumelog.Format3 {
		return false
	}
	r, _ := stored()
	return r == nil || r.Compress
}
