package api

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/isergate/isergate/gateway/diskimage"
)

// PieceService is implemented by a Service that exports a fragmented volume object by object.
type PieceService interface {
	// ExportPieces is ExportImage for a receiver that takes the data in any order. An older gateway
	// answers with CodeInvalid.
	ExportPieces(ctx context.Context, name string, read func(diskimage.Pieces) error) error
	// ReadPieces is the owner's part. It examines a range from off on, and returns its end. If the range
	// is fragmented, emit gets all of its data; otherwise it is not called.
	ReadPieces(ctx context.Context, name string, off int64, emit func(diskimage.Chunk) error) (end int64, err error)
}

// pieceBuffer gathers small pieces into large reads and writes.
const pieceBuffer = 256 << 10

// ExportPieces implements PieceService.
func (c *Client) ExportPieces(ctx context.Context, name string, read func(diskimage.Pieces) error) error {
	body, err := c.send(ctx, http.MethodGet, volumePath(name)+"/image?format="+diskimage.Unordered, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	pieces, err := diskimage.ReadUnordered(bufio.NewReaderSize(body, pieceBuffer))
	if err != nil {
		return err
	}
	return read(pieces)
}

func exportPieces(s PieceService, c request, w http.ResponseWriter) error {
	began := false
	err := s.ExportPieces(c.ctx, c.args[0], func(p diskimage.Pieces) error {
		began = true
		w.Header().Set("Content-Type", octetStream)
		w.Header().Set("Cache-Control", "no-store")
		out := bufio.NewWriterSize(w, pieceBuffer)
		return cmp.Or(diskimage.WriteUnordered(c.ctx, out, p), out.Flush())
	})
	if began && err != nil {
		return interrupted{err}
	}
	return err
}

// piecesFrom prefixes the offset of readChunk to ask for pieces. An older node refuses it.
const piecesFrom = "pieces-"

// ReadPieces implements PieceService.
func (c *Client) ReadPieces(ctx context.Context, name string, off int64, emit func(diskimage.Chunk) error) (int64, error) {
	body, err := c.send(ctx, http.MethodGet, fmt.Sprintf("%s/chunk?offset=%s%d", volumePath(name), piecesFrom, off), nil)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	for in := bufio.NewReaderSize(body, pieceBuffer); ; {
		chunk, err := diskimage.ReadChunk(in)
		if err != nil {
			return 0, c.unreached(err)
		}
		if len(chunk.Data) == 0 {
			return chunk.Offset, nil
		}
		if err := emit(chunk); err != nil {
			return 0, err
		}
	}
}

func readPieces(s PieceService, c request, w http.ResponseWriter, off int64) error {
	w.Header().Set("Content-Type", octetStream)
	out, began := bufio.NewWriterSize(w, pieceBuffer), false
	end, err := s.ReadPieces(c.ctx, c.args[0], off, func(c diskimage.Chunk) error {
		began = true
		return diskimage.WriteChunk(out, c)
	})
	if err == nil {
		_ = cmp.Or(diskimage.WriteChunk(out, diskimage.Chunk{Offset: end}), out.Flush()) // the peer has gone
	} else if began {
		return interrupted{err}
	}
	return err
}
