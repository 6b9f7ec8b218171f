package charts

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// partBytes is the size at which ChartFile adds no more frames.
const partBytes = 1 << 20

// Peer is another node's Store.
type Peer interface {
	ChartFiles(ctx context.Context) (map[string]int64, error)
	ChartFile(ctx context.Context, name string, offset int64) ([]byte, error)
}

// ChartFiles returns the size of each file.
func (s *Store) ChartFiles(context.Context) (map[string]int64, error) {
	files, _ := s.snapshot()
	sizes := make(map[string]int64, len(files))
	for id := range files {
		sizes[id.String()] = files.size(id)
	}
	return sizes, nil
}

// ChartFile returns whole frames, from the one at offset on.
func (s *Store) ChartFile(_ context.Context, name string, offset int64) ([]byte, error) {
	files, _ := s.snapshot()
	id, ok := parseName(name)
	end := offset
	for _, f := range files[id] {
		if f.offset == end && end-offset < partBytes {
			end = f.end()
		}
	}
	if !ok || end == offset {
		return nil, api.Errorf(api.CodeNotFound, "chart file %q has no frame at offset %d", name, offset)
	}
	return s.read(id, offset, end)
}

// CopyFrom fetches the frames that a peer has and this node lacks, whichever node wrote them.
func (s *Store) CopyFrom(ctx context.Context, peer Peer) error {
	sizes, err := peer.ChartFiles(ctx)
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		if id, ok := parseName(name); ok && id.current(time.Now().Unix()) && ctx.Err() == nil {
			err = cmp.Or(err, s.copyFile(ctx, peer, id, sizes[name]))
		}
	}
	return err
}

func (s *Store) copyFile(ctx context.Context, peer Peer, id fileID, size int64) error {
	for s.files.size(id) < size {
		data, err := peer.ChartFile(ctx, id.String(), s.files.size(id))
		if err == nil {
			err = s.extend(id, data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
