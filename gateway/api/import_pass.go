package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/isergate/isergate/gateway/diskimage"
)

// BeginImport asks for a pass of an import. The pass creates the volume, resumes an interrupted pass,
// or updates the volume from the same source. It replaces a pass that is still running.
type BeginImport struct {
	// CreateVolume is as in ImportImage, but its name is ignored. Most settings apply only to a new volume.
	CreateVolume
	// Source names the disk, and DiskID is the identifier in its partition table. Both must be those of
	// the previous pass, and the disk must not have shrunk, unless NewSource is set.
	Source      string `json:"source"`
	DiskID      string `json:"disk_id,omitempty"`
	SourceBytes int64  `json:"source_bytes,omitempty"` // 0 if it is not known yet
	NewSource   bool   `json:"new_source,omitempty"`
	SectorSize  int32  `json:"sector_size,omitempty"`   // of the disk's GPT
	SourceInUse bool   `json:"source_in_use,omitempty"` // the disk may change while it is read
	// Plain asks for a new volume that keeps no snapshot and allows no later pass. It resumes an interrupted
	// plain import of that name, whatever its source was, and refuses a running one. It needs format level 8.
	Plain bool `json:"plain,omitempty"`
}

// ImportPass is a pass that has begun. ImportImage with the format diskimage.Delta completes it.
type ImportPass struct {
	Pass       string `json:"pass"`
	VolumeUUID string `json:"volume_uuid"`
	Resumed    bool   `json:"resumed,omitempty"` // it continues an interrupted plain import
}

// BlockDigests is the result of a diskimage.DigestsFunc.
type BlockDigests struct {
	Digests []byte `json:"digests,omitempty"`
	End     int64  `json:"end"`
}

// VolumeImport describes a volume that "volume import --update" can update.
type VolumeImport struct {
	Source     string `json:"source,omitempty"` // empty after a restore
	Unfinished bool   `json:"unfinished,omitempty"`
	// Snapshot holds the disk of the last finished pass, which the other fields describe.
	Snapshot    string    `json:"snapshot,omitempty"`
	Finished    time.Time `json:"finished,omitzero"`
	SourceInUse bool      `json:"source_in_use,omitempty"` // so the disk may be inconsistent
}

// UnfinishedImport describes a volume that has never held a whole disk. Volume.ObjectBytes says how
// much of it has been uploaded.
type UnfinishedImport struct {
	Source      string    `json:"source,omitempty"`
	Node        string    `json:"node"`                 // that receives the image, or did
	Interrupted time.Time `json:"interrupted,omitzero"` // absent while it runs, or that node is down
}

// ImportPassService is implemented by a Service that imports disks in passes.
type ImportPassService interface {
	// BeginImport makes the volume unusable until a pass has finished, or CancelImport has.
	BeginImport(ctx context.Context, name string, r BeginImport) (ImportPass, error)
	// ImportDigests describes the volume's blocks from an offset on.
	ImportDigests(ctx context.Context, name, pass string, offset int64) (BlockDigests, error)
	// CancelImport returns a volume to the last pass that has finished.
	CancelImport(ctx context.Context, name string) (Volume, error)
}

// ImportStepService is the owner's part of a pass that another node runs.
type ImportStepService interface {
	// StartPass is BeginImport for a volume that exists.
	StartPass(ctx context.Context, name string, r BeginImport) (ImportPass, error)
	// ApplyDelta applies records in order. It may be repeated.
	ApplyDelta(ctx context.Context, name, pass string, records []diskimage.DeltaRecord) error
}

// Limits of one ApplyDelta.
const (
	MaxDeltaRecords = 1024
	MaxDeltaBytes   = 8 << 20
)

// BeginImport implements ImportPassService.
func (c *Client) BeginImport(ctx context.Context, name string, r BeginImport) (ImportPass, error) {
	return call[ImportPass](ctx, c, http.MethodPost, volumePath(name)+"/import", r)
}

// ImportDigests implements ImportPassService.
func (c *Client) ImportDigests(ctx context.Context, name, pass string, offset int64) (BlockDigests, error) {
	return call[BlockDigests](ctx, c, http.MethodGet, fmt.Sprintf("%s/import/digests?pass=%s&offset=%d", volumePath(name), url.QueryEscape(pass), offset), nil)
}

func importDigests(s ImportPassService, c request, _ none) (BlockDigests, error) {
	offset, err := strconv.ParseInt(c.args[2], 10, 64)
	if err != nil {
		return BlockDigests{}, Errorf(CodeInvalid, "invalid offset %q", c.args[2])
	}
	return s.ImportDigests(c.ctx, c.args[0], c.args[1], offset)
}

// CancelImport implements ImportPassService.
func (c *Client) CancelImport(ctx context.Context, name string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodDelete, volumePath(name)+"/import", nil)
}

// StartPass implements ImportStepService.
func (c *Client) StartPass(ctx context.Context, name string, r BeginImport) (ImportPass, error) {
	return call[ImportPass](ctx, c, http.MethodPost, volumePath(name)+"/import/start", r)
}

// ApplyDelta implements ImportStepService.
func (c *Client) ApplyDelta(ctx context.Context, name, pass string, records []diskimage.DeltaRecord) error {
	var b bytes.Buffer
	for _, r := range records {
		_ = diskimage.WriteDeltaRecord(&b, r) // a Buffer does not fail
	}
	path := fmt.Sprintf("%s/import/delta?pass=%s&records=%d", volumePath(name), url.QueryEscape(pass), len(records))
	return only(call[none](ctx, c, http.MethodPut, path, upload{&b, int64(b.Len())}))
}

func applyDelta(s ImportStepService, c request, w http.ResponseWriter) error {
	n, err := strconv.Atoi(c.args[2])
	if err != nil || n < 1 || n > MaxDeltaRecords {
		return Errorf(CodeInvalid, "invalid number of records %q", c.args[2])
	}
	records := make([]diskimage.DeltaRecord, n)
	delta := diskimage.DeltaReader{From: io.LimitReader(c.body, 2*MaxDeltaBytes)}
	for i := range records {
		if records[i], err = delta.Next(); err != nil {
			return Errorf(CodeInvalid, "%w", err)
		}
	}
	if err = s.ApplyDelta(c.ctx, c.args[0], c.args[1], records); err == nil {
		write(w, http.StatusOK, none{})
	}
	return err
}

// SendPass completes a pass: it reads the whole disk, and sends the blocks that differ from the
// volume's. r is the CreateVolume of BeginImport. If sent is not nil, it is called with the size of each
// piece that has been sent. An error of the disk is a *SourceError.
func (c *Client) SendPass(ctx context.Context, p ImportPass, r CreateVolume, disk diskimage.Source, sent func(bytes int)) (Volume, error) {
	reading, stopReading := context.WithCancel(ctx)
	defer stopReading()
	body, w := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- diskimage.WriteDelta(reading, reportingWriter{w, sent}, markedSource{disk}, func(ctx context.Context, offset int64) ([]byte, int64, error) {
			d, err := c.ImportDigests(ctx, p.VolumeUUID, p.Pass, offset)
			return d.Digests, d.End, err
		})
		_ = w.Close()
	}()
	r.Name = p.VolumeUUID
	v, err := c.ImportImage(ctx, ImportImage{Volume: r, Format: diskimage.Delta, Length: -1, Pass: p.Pass}, body)
	stopReading()
	_ = body.Close()
	if cause := <-ended; err != nil && cause != nil && !errors.Is(cause, io.ErrClosedPipe) && !errors.Is(cause, context.Canceled) {
		return v, cause
	}
	return v, err
}

// SourceError is a failure to read the disk of SendPass.
type SourceError struct{ Err error }

func (e *SourceError) Error() string { return e.Err.Error() }
func (e *SourceError) Unwrap() error { return e.Err }

type markedSource struct{ diskimage.Source }

func (s markedSource) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	c, err := s.Source.Next(ctx, off)
	if err != nil {
		err = &SourceError{err}
	}
	return c, err
}

type reportingWriter struct {
	io.Writer
	report func(int)
}

func (w reportingWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if w.report != nil {
		w.report(n)
	}
	return n, err
}
