package volumelog

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// DefaultUploadAhead is the UploadAhead assumed for an epoch without a settings record.
const DefaultUploadAhead = 32

// Settings is the configuration that a volume's owner keeps beside the log for a later restore.
type Settings struct {
	// Name replaces the name in the object headers, which follows a rename only later.
	Name string `json:"name,omitempty"`
	// The persistence policy. This package does not interpret it.
	Ack           string        `json:"ack"`
	Flush         string        `json:"flush"`
	OnUnmet       string        `json:"on_unmet"`
	RecoveryPoint time.Duration `json:"recovery_point_ns,omitempty"`
	// UploadAhead is the writer's promise for the whole epoch: it does not upload an object more
	// than this many positions beyond the first one that is not stored.
	UploadAhead uint64 `json:"upload_ahead"`
	// Compress says whether the owner compresses new objects.
	Compress bool `json:"compress,omitempty"`
}

// SettingsRecord is one stored revision of a volume's Settings.
type SettingsRecord struct {
	Settings
	Volume   uuid.UUID `json:"volume"`
	Epoch    uint64    `json:"epoch"`
	Revision uint64    `json:"revision"`
	Time     time.Time `json:"time"`
	// Outdated reports that a later owner recorded no settings, and may have used different ones.
	Outdated bool `json:"-"`
}

func settingsPrefix(id uuid.UUID) string { return volumePrefix(id) + "settings/" }

// PutSettings stores s as the newest settings of the writer's epoch. It returns ErrFenced if a
// later epoch exists. After any other error the caller retries; the last call always wins.
func (w *Writer) PutSettings(ctx context.Context, s Settings) error {
	if err := w.Err(); err != nil {
		return err
	}
	// A successor that appears after this check supersedes the record with its own.
	if err := w.checkNoSuccessor(ctx); err != nil {
		return err
	}
	r := SettingsRecord{Settings: s, Volume: w.id, Epoch: w.epoch, Revision: w.revision.Add(1), Time: time.Now().UTC()}
	body, err := encodeRecord(magicSettings, r)
	if err != nil {
		return err
	}
	key := settingsPrefix(w.id) + Position{Epoch: r.Epoch, Seq: r.Revision}.Path()
	if err := putOnce(ctx, w.b, key, body); errors.Is(err, errTaken) {
		return w.PutSettings(ctx, s) // left by an epoch whose log was lost: take the next revision
	} else if err != nil {
		return about("put", key, err)
	}
	return nil
}

// ReadSettings returns the newest settings of a volume, or nil if none were recorded. A corrupt
// record is an error; an older one is never returned in its place.
func ReadSettings(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*SettingsRecord, error) {
	b = steady(b)
	r, err := newestSettings(ctx, b, id, "")
	if r == nil {
		return nil, err
	}
	if r, err = skipLostEpochs(ctx, b, r); err != nil {
		return nil, err
	}
	later, err := nextOpen(ctx, b, id, r.Epoch)
	if err != nil && !unreadable(err) {
		return nil, err
	}
	r.Outdated = later != nil || err != nil
	return r, nil
}

// skipLostEpochs returns r, unless the log of its epoch is missing, as in an incomplete copy, and
// the volume has since continued in a lower epoch. Then it returns that epoch's record.
func skipLostEpochs(ctx context.Context, b objectstore.Bucket, r *SettingsRecord) (*SettingsRecord, error) {
	if _, err := b.Head(ctx, LogKey(r.Volume, Position{Epoch: r.Epoch})); err == nil {
		return r, nil
	}
	highest, err := (&walker{b: b, id: r.Volume}).highestEpoch(ctx)
	if err != nil || r.Epoch <= highest {
		return r, err
	}
	current, err := newestSettings(ctx, b, r.Volume, epochDir(highest))
	if current != nil && current.Time.After(r.Time) {
		return current, nil
	}
	return r, err
}

// newestSettings reads the last record below dir, which is empty or an epochDir.
func newestSettings(ctx context.Context, b objectstore.Bucket, id uuid.UUID, dir string) (*SettingsRecord, error) {
	all, err := listPositions(ctx, b, settingsPrefix(id), dir, "")
	if err != nil || len(all) == 0 {
		return nil, err
	}
	p := all[len(all)-1]
	key := settingsPrefix(id) + p.Path()
	var r SettingsRecord
	if err := readRecord(ctx, b, key, magicSettings, &r); err != nil {
		return nil, err
	}
	if r.Volume != id || p != (Position{Epoch: r.Epoch, Seq: r.Revision}) {
		return nil, corruptf("%s holds settings %d/%d of volume %v", key, r.Epoch, r.Revision, r.Volume)
	}
	return &r, nil
}
