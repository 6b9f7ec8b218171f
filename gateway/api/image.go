package api

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/isergate/isergate/gateway/diskimage"
)

const octetStream = "application/octet-stream"

// ImportImage asks for a new volume with the content of a disk image.
type ImportImage struct {
	// Volume is as for CreateVolume, without labels. A size of 0 is the image's.
	Volume CreateVolume
	Format string // diskimage.Raw, Qcow2 or Sparse; empty: raw or qcow2, as detected
	Length int64  // of the image in bytes; -1 if unknown, which only Sparse allows
}

// ImageService is implemented by a Service that imports and exports disk images.
type ImageService interface {
	// ImportImage returns when the whole volume is in its bucket. Until then the volume cannot be
	// used, and a failure deletes it.
	ImportImage(ctx context.Context, r ImportImage, image io.Reader) (Volume, error)
	// ExportImage calls read with the content of a volume.
	ExportImage(ctx context.Context, name string, read func(diskimage.Source) error) error
}

// ChunkService is the owner's part of an import or export that another node runs.
type ChunkService interface {
	// ReadChunk is diskimage.Source.Next of a volume.
	ReadChunk(ctx context.Context, name string, off int64) (diskimage.Chunk, error)
	// WriteChunk writes to a volume that is being imported.
	WriteChunk(ctx context.Context, name string, c diskimage.Chunk) error
}

// ImportImage implements ImageService.
func (c *Client) ImportImage(ctx context.Context, r ImportImage, image io.Reader) (Volume, error) {
	v, query := r.Volume, url.Values{}
	for name, value := range map[string]any{
		"format": r.Format, "size_bytes": v.SizeBytes, "block_size": v.BlockSize, "ack": v.Ack, "flush": v.Flush,
		"on_unmet": v.OnUnmet, "dirty_budget_bytes": v.DirtyBudgetBytes, "target": v.Target,
	} {
		if text := fmt.Sprint(value); text != "" && text != "0" {
			query.Set(name, text)
		}
	}
	if v.LUN != nil {
		query.Set("lun", strconv.Itoa(*v.LUN))
	}
	return call[Volume](ctx, c, http.MethodPut, volumePath(v.Name)+"/image?"+query.Encode(), upload{image, r.Length})
}

func importImage(s ImageService, c request, _ none) (_ Volume, err error) {
	query := c.http.URL.Query()
	number := func(name string, bits int) int64 {
		n, failed := strconv.ParseInt(cmp.Or(query.Get(name), "0"), 10, bits)
		if failed != nil {
			err = Errorf(CodeInvalid, "invalid value %q for %s: use a whole number", query.Get(name), name)
		}
		return n
	}
	v := CreateVolume{
		Name: c.args[0], SizeBytes: number("size_bytes", 64), BlockSize: int32(number("block_size", 32)),
		Ack: query.Get("ack"), Flush: query.Get("flush"), OnUnmet: query.Get("on_unmet"),
		DirtyBudgetBytes: number("dirty_budget_bytes", 64), Target: query.Get("target"),
	}
	if query.Get("lun") != "" {
		v.LUN = new(int(number("lun", 32)))
	}
	if err != nil {
		return Volume{}, err
	}
	return s.ImportImage(c.ctx, ImportImage{v, query.Get("format"), c.http.ContentLength}, c.body)
}

// ExportImage implements ImageService.
func (c *Client) ExportImage(ctx context.Context, name string, read func(diskimage.Source) error) error {
	body, err := c.send(ctx, http.MethodGet, volumePath(name)+"/image?format="+diskimage.Sparse, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	source, err := diskimage.ReadSparse(body)
	if err != nil {
		return err
	}
	return read(source)
}

func exportImage(s ImageService, c request, w http.ResponseWriter) error {
	format := cmp.Or(c.args[1], diskimage.Raw)
	if format != diskimage.Raw && format != diskimage.Sparse {
		return Errorf(CodeInvalid, "unknown format %q: use raw or sparse", format)
	}
	began := false
	err := s.ExportImage(c.ctx, c.args[0], func(source diskimage.Source) error {
		began = true
		w.Header().Set("Content-Type", octetStream)
		w.Header().Set("Cache-Control", "no-store")
		if format == diskimage.Sparse {
			return diskimage.WriteSparse(c.ctx, w, source)
		}
		w.Header().Set("Content-Length", strconv.FormatInt(source.Size(), 10))
		return diskimage.WriteRaw(c.ctx, w, source)
	})
	if began { // the reply is short, which tells the client; the list of operations has the error
		return nil
	}
	return err
}

// ReadChunk implements ChunkService.
func (c *Client) ReadChunk(ctx context.Context, name string, off int64) (diskimage.Chunk, error) {
	body, err := c.send(ctx, http.MethodGet, fmt.Sprintf("%s/chunk?offset=%d", volumePath(name), off), nil)
	if err != nil {
		return diskimage.Chunk{}, err
	}
	defer body.Close()
	chunk, err := diskimage.ReadChunk(body)
	if err != nil {
		return chunk, c.unreached(err)
	}
	_, _ = io.CopyN(io.Discard, body, 1) // reaching the end keeps the connection open
	return chunk, nil
}

func readChunk(s ChunkService, c request, w http.ResponseWriter) error {
	off, err := strconv.ParseInt(c.args[1], 10, 64)
	if err != nil {
		return Errorf(CodeInvalid, "invalid offset %q", c.args[1])
	}
	chunk, err := s.ReadChunk(c.ctx, c.args[0], off)
	if err == nil {
		w.Header().Set("Content-Type", octetStream)
		_ = diskimage.WriteChunk(w, chunk) // the peer has gone
	}
	return err
}

// WriteChunk implements ChunkService.
func (c *Client) WriteChunk(ctx context.Context, name string, chunk diskimage.Chunk) error {
	var b bytes.Buffer
	_ = diskimage.WriteChunk(&b, chunk) // a Buffer does not fail
	return only(call[none](ctx, c, http.MethodPut, volumePath(name)+"/chunk", upload{&b, int64(b.Len())}))
}

func writeChunk(s ChunkService, c request, w http.ResponseWriter) error {
	chunk, err := diskimage.ReadChunk(c.body)
	if err != nil {
		return Errorf(CodeInvalid, "%w", err)
	}
	if err = s.WriteChunk(c.ctx, c.args[0], chunk); err == nil {
		write(w, http.StatusOK, none{})
	}
	return err
}

// upload is a request body that is sent as it is.
type upload struct {
	io.Reader
	length int64
}

// uploadIdle is for how long the sender of a binary body may be silent.
const uploadIdle = 2 * time.Minute

type timedBody struct {
	io.Reader
	control *http.ResponseController
}

func (b timedBody) Read(p []byte) (int, error) {
	_ = b.control.SetReadDeadline(time.Now().Add(uploadIdle)) // a test's recorder has none
	n, err := b.Reader.Read(p)
	if err == nil || err == io.EOF {
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
