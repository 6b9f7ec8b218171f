package volumelog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/isergate/isergate/objectstore"
)

const (
	// silence is twice the default interval of uploads, so a volume that is written steadily makes no
	// extra request.
	silence      = 10 * time.Second
	checkTimeout = 5 * time.Second
)

// checkAfterSilence ends a writer that has stored nothing for a while, if it has a successor.
//
// A writer normally learns of a takeover when a put meets the fence. A silent one may send that put
// days later, when an S3 store has begun to ignore its condition, and would overwrite the fence.
// If the read fails, the put goes ahead: uploads must not depend on downloads.
func (w *Writer) checkAfterSilence(ctx context.Context) error {
	began := time.Now()
	w.mu.Lock()
	silent := began.Sub(w.unrivalled) > silence
	w.mu.Unlock()
	if !silent || !strings.HasPrefix(w.b.URL(), "s3:") {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	next := LogKey(w.id, Position{Epoch: w.epoch + 1})
	_, err := w.b.GetRange(ctx, next, 0, make([]byte, 1)) // a Head of a missing key takes two requests
	if err == nil {
		return w.fail(fmt.Errorf("%w: %s exists", ErrFenced, next))
	}
	if errors.Is(err, objectstore.ErrNotFound) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.noteUnrivalledLocked(began)
	}
	return nil
}

func (w *Writer) noteUnrivalledLocked(at time.Time) {
	if at.After(w.unrivalled) {
		w.unrivalled = at
	}
}
