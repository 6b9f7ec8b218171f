package homemap

import (
	"os"
	"path/filepath"
)

// compactMark is an empty file in the store's directory.
const compactMark = "COMPACT"

// CompactAtNextOpen is for a caller that has deleted most of the store. Badger frees that space only
// under further writes, and until then each start reads it.
func (s *Badger) CompactAtNextOpen() error {
	return os.WriteFile(filepath.Join(s.dir, compactMark), nil, 0o600)
}

// compactIfMarked needs room for a copy of the tables. It makes one attempt.
func (s *Badger) compactIfMarked() {
	if tables, _ := s.db.EstimateSize(nil); s.CheckSpace(int64(tables)) != nil || os.Remove(filepath.Join(s.dir, compactMark)) != nil {
		return
	}
	if err := s.db.Flatten(1); err != nil {
		s.o.Logger.Warn("cannot compact the home map store", "dir", s.dir, "err", err)
	}
}
