package integrity

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// cursorLevel is the format level from which an unfinished scrub pass is kept in a file.
const cursorLevel = 5

// scrubCursor names the next step of the scrub.
type scrubCursor struct {
	Pass uint64             `json:"pass"`
	From volumelog.Position `json:"from"` // zero at the start of a pass
}

func (n *Node) cursorPath(id uuid.UUID) string { return filepath.Join(n.Dir, id.String()+".scrub") }

// loadCursor reports false unless a readable file records an unfinished pass.
func (n *Node) loadCursor(id uuid.UUID) (at scrubCursor, ok bool) {
	b, err := vfs.ReadFile(n.FS, n.cursorPath(id), 1<<10)
	ok = err == nil && json.Unmarshal(b, &at) == nil && !at.From.IsZero()
	return at, ok
}

func (n *Node) saveCursor(id uuid.UUID, at scrubCursor) error {
	if at.From.IsZero() {
		if err := n.FS.Remove(n.cursorPath(id)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := json.Marshal(at)
	if err := errors.Join(err, n.FS.MkdirAll(n.Dir, 0o700)); err != nil {
		return err
	}
	return vfs.WriteFile(n.FS, n.cursorPath(id), b, 0o600)
}
