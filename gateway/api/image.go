package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/diskimage"
)

const octetStream = "application/octet-stream"

// ImportImage asks for a new volume with the content of a disk image.
type ImportImage struct {
	// Volume is as for CreateVolume. A size of 0 is the image's, and a block size of 0 that of its GPT.
	Volume CreateVolume
	Format string // diskimage.Raw, Qcow2 or Sparse; empty: raw or qcow2, as detected
	Length int64  // of the image in bytes; -1 if unknown, which only Sparse and Delta allow
	// Pass goes with the format diskimage.Delta, and is the result of BeginImport. A failure then keeps the volume.
	Pass string
	// Resumable makes a failure keep the volume, as after BeginImport with Plain. Below format level 8
	// it is ignored. A request for the name of such a volume resumes it, even without this field.
	Resumable bool
}

// ImageService is implemented by a Service that imports and exports disk images.
type ImageService interface {
	// ImportImage returns when the whole volume is in its bucket. Until then the volume cannot be
	// used, and a failure deletes it, unless the request has Pass or Resumable.
	ImportImage(ctx context.Context, r ImportImage, image io.Reader) (Volume, error)
	// ExportImage calls read with the content of a volume.
	ExportImage(ctx context.Context, name string, read func(diskimage.Source) error) error
}

// ChunkService is the owner's part of an import or export that another node runs.
type ChunkService interface {
	// ReadChunk is diskimage.Source.Next of a volume.
	ReadChunk(ctx context.Context, name string, off int64) (diskimage.Chunk, error)
	// WriteChunk writes to a volume that is being imported. A chunk without data grows it.
	WriteChunk(ctx context.Context, name string, c diskimage.Chunk) error
}

// parameters returns the request's fields by their names in the query, which are those in JSON.
func (r *ImportImage) parameters() map[string]reflect.Value {
	fields := map[string]reflect.Value{
		"format": reflect.ValueOf(&r.Format).Elem(), "pass": reflect.ValueOf(&r.Pass).Elem(), "resumable": reflect.ValueOf(&r.Resumable).Elem(),
	}
	for field, value := range reflect.ValueOf(&r.Volume).Elem().Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "name" {
			fields[name] = value
		}
	}
	return fields
}

func importQuery() string {
	return strings.Join(slices.Sorted(maps.Keys(new(ImportImage).parameters())), "&")
}

// ImportImage implements ImageService.
func (c *Client) ImportImage(ctx context.Context, r ImportImage, image io.Reader) (Volume, error) {
	query := url.Values{}
	for name, value := range r.parameters() {
		switch {
		case value.IsZero():
		case value.Kind() == reflect.String:
			query.Set(name, value.String())
		default:
			text, _ := json.Marshal(value.Interface()) // numbers, booleans and labels always encode
			query.Set(name, string(text))
		}
	}
	return call[Volume](ctx, c, http.MethodPut, volumePath(r.Volume.Name)+"/image?"+query.Encode(), upload{image, r.Length})
}

func importImage(s ImageService, c request, _ none) (Volume, error) {
	// A form would be stored as the disk, with its envelope or without its line breaks.
	if kind, _, _ := mime.ParseMediaType(c.http.Header.Get("Content-Type")); kind == "multipart/form-data" || kind == "application/x-www-form-urlencoded" {
		return Volume{}, Errorf(CodeInvalid, `the request is a form: send the image as %s, for example with "curl -T FILE"`, octetStream)
	}
	r, query := ImportImage{Volume: CreateVolume{Name: c.args[0]}, Length: c.http.ContentLength}, c.http.URL.Query()
	for name, field := range r.parameters() {
		switch {
		case !query.Has(name):
		case field.Kind() == reflect.String:
			field.SetString(query.Get(name))
		case json.Unmarshal([]byte(query.Get(name)), field.Addr().Interface()) != nil:
			return Volume{}, Errorf(CodeInvalid, "invalid value for %s: write it as in JSON", name)
		}
	}
	return s.ImportImage(c.ctx, r, c.body)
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
	if incremental := format == diskimage.Incremental || c.http.URL.Query().Has("since"); incremental {
		return exportChanges(s, c, w)
	}
	if p, ok := s.(PieceService); ok && format == diskimage.Unordered {
		return exportPieces(p, c, w)
	}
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
	if began && err != nil {
		return interrupted{err}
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
	offset, pieces := strings.CutPrefix(c.args[1], piecesFrom)
	off, err := strconv.ParseInt(offset, 10, 64)
	if p, ok := s.(PieceService); ok && pieces && err == nil {
		return readPieces(p, c, w, off)
	}
	if err != nil || pieces {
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
