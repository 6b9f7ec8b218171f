package admin

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/backoff"
)

// failoverWait is for how long an import or export waits for its volume to be served again.
const failoverWait = time.Minute

// ReadChunk implements api.ChunkService.
func (a *Service) ReadChunk(ctx context.Context, name string, off int64) (diskimage.Chunk, error) {
	v, err := a.exportable(name)
	if err != nil {
		return diskimage.Chunk{}, err
	}
	return volume.ReadChunk(ctx, v.Medium(), off)
}

// WriteChunk implements api.ChunkService.
func (a *Service) WriteChunk(ctx context.Context, name string, c diskimage.Chunk) error {
	v, err := a.volumeByName(name)
	if err != nil {
		return err
	}
	return v.WriteChunk(ctx, c)
}

type chunkOwner interface {
	api.Service
	api.ChunkService
	api.SnapshotService
}

// ownerLink keeps a connection to a volume's owner, and follows the volume to the next one.
type ownerLink struct {
	a      *Service
	volume string

	mu      sync.Mutex // guards what follows
	owner   chunkOwner
	release func()
}

// do retries f without limit under back-pressure, and for failoverWait while no owner is ready.
func (l *ownerLink) do(ctx context.Context, f func(chunkOwner) error) error {
	pause := backoff.New(10*time.Millisecond, time.Second)
	for since := time.Now(); ; {
		owner, err := l.connect()
		if err != nil {
			return err
		}
		err = f(owner)
		switch code := api.CodeOf(err); {
		case code == api.CodeTimeout:
			since = time.Now()
		case code == api.CodeNotFound && strings.HasPrefix(err.Error(), "no such call"):
			return conflict("the volume's owner runs an older release: upgrade it first").Because(api.ReasonUpgradeIncomplete)
		case time.Since(since) > failoverWait, api.ReasonOf(err) == api.ReasonSnapshotNotFound,
			api.ReasonOf(err) == api.ReasonBucketFull, api.ReasonOf(err) == api.ReasonNoDiskSpace:
			return err
		case code == api.CodeUnavailable, code == api.CodeNotFound, code == api.CodeConflict && api.ReasonOf(err) == api.ReasonInProgress:
			l.close() // the owner has changed, or has not applied the catalogue yet
		default:
			return err
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
}

func (l *ownerLink) connect() (chunkOwner, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.owner == nil {
		owner, release, err := router{l.a}.Owner(l.volume)
		if err != nil {
			return nil, err
		}
		l.owner, l.release = owner.(chunkOwner), release
	}
	return l.owner, nil
}

func (l *ownerLink) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.owner != nil {
		l.release()
		l.owner = nil
	}
}
