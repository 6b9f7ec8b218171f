package volumelog

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// rateSamples bounds the headers that ReadHistoryLog reads.
const rateSamples = 256

// HistoryLog describes the log objects of a volume's history.
type HistoryLog struct {
	Objects, Bytes int64
	Writes         []HistoryWrite // in log order
	Sampled        bool           // each of the Writes is an estimate for several objects
}

// HistoryWrite is an amount of written data, before compression, and its time.
type HistoryWrite struct {
	Time  time.Time
	Bytes int64
}

// ReadHistoryLog lists the log from the oldest anchor of t up to before end, and reads the start of
// a bounded number of headers. These are not verified, so the result is only fit for display.
func ReadHistoryLog(ctx context.Context, b objectstore.Bucket, id uuid.UUID, t *SnapshotTable, end Position) (log HistoryLog, err error) {
	b = steady(b)
	objects, err := listHistory(ctx, b, id, t.Anchors(), end)
	if err != nil || len(objects) == 0 {
		return log, err
	}
	for _, o := range objects {
		log.Objects, log.Bytes = log.Objects+1, log.Bytes+o.size
	}
	objects = slices.DeleteFunc(objects, func(o listedObject) bool { return o.size <= HeaderBlock })
	stride := max(1, (len(objects)+rateSamples-1)/rateSamples)
	runs := slices.Collect(slices.Chunk(objects, stride))
	log.Writes, log.Sampled = make([]HistoryWrite, len(runs)), stride > 1
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(2 * fetchWindow)
	for i, run := range runs {
		reads.Go(func() (err error) {
			log.Writes[i], err = sampleWrites(ctx, b, id, run)
			return err
		})
	}
	err = reads.Wait()
	log.Writes = slices.DeleteFunc(log.Writes, func(w HistoryWrite) bool { return w.Bytes == 0 })
	return log, err
}

// listHistory divides a long log at anchors, to list its parts in parallel.
func listHistory(ctx context.Context, b objectstore.Bucket, id uuid.UUID, anchors []Snapshot, end Position) ([]listedObject, error) {
	var windows []Window
	for _, a := range anchors {
		if n := len(windows) - 1; n >= 0 {
			if from := windows[n].From; from.Epoch == a.Position.Epoch && a.Position.Seq-from.Seq < 4*request.ListMax {
				continue
			}
			windows[n].To = a.Position
		}
		windows = append(windows, Window{From: a.Position, To: end})
	}
	parts := make([][]listedObject, len(windows))
	lists, ctx := errgroup.WithContext(ctx)
	lists.SetLimit(fetchWindow)
	for i, w := range windows {
		lists.Go(func() error {
			return eachKeyIn(ctx, b, id, w, func(o objectstore.Info) {
				if p, ok := parsePosition(strings.TrimPrefix(o.Key, logPrefix(id))); ok {
					parts[i] = append(parts[i], listedObject{p, o.Size})
				}
			})
		})
	}
	err := lists.Wait()
	return slices.Concat(parts...), err
}

// sampleWrites estimates the writes in a run of objects from the one that holds its middle byte.
func sampleWrites(ctx context.Context, b objectstore.Bucket, id uuid.UUID, run []listedObject) (HistoryWrite, error) {
	var total int64
	for _, o := range run {
		total += o.size
	}
	for before := run[0].size; 2*before < total; before += run[0].size {
		run = run[1:]
	}
	head := make([]byte, format.ExtendedFixed)
	switch _, err := b.GetRange(ctx, LogKey(id, run[0].pos), 0, head); {
	case unreadable(err), errors.Is(err, objectstore.ErrArchived):
		return HistoryWrite{}, nil
	case err != nil:
		return HistoryWrite{}, about("read", LogKey(id, run[0].pos), err)
	case string(head[:len(format.MagicLog)]) != format.MagicLog, Features(le.Uint64(head[format.FeaturesAt:]))&FeatureRelocation != 0:
		return HistoryWrite{}, nil
	}
	payload := min(le.Uint64(head[136:]), MaxPayload)
	return HistoryWrite{format.DecodeTime(le.Uint64(head[112:])), int64(float64(payload) * (float64(total) / float64(run[0].size)))}, nil
}
