package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/backoff"
)

// moveWait is how long after the discovery of journal damage reads wait for the volume to move to a
// good copy. That takes about 5 s. Hosts give a command 30 s, and a forwarder may need 10 s afterwards.
const moveWait = 15 * time.Second

// AwaitsSuccessor reports whether err says that a failure of this node's disk has stopped its copy,
// while another node has all of the data. Hosts then wait for that node, as after a crash.
func (v *Volume) AwaitsSuccessor(err error) bool {
	return cache.IsDiskFailure(err) && !errors.Is(err, cache.ErrUnreadable) && v.Copy.Redundant()
}

// awaitGoodCopy takes the error of a read. If that has met damage in this node's journal, it waits for
// the volume to move, and returns cache.ErrStandby. Without a good copy, the read fails with err.
func (v *Volume) awaitGoodCopy(ctx context.Context, engine *cache.Volume, err error) error {
	if !errors.Is(err, cache.ErrUnreadable) || !cache.IsDiskFailure(err) {
		return err
	}
	for pause := backoff.New(10*time.Millisecond, 100*time.Millisecond); v.Copy.Redundant(); {
		switch since, damage := engine.JournalDamage(); {
		case engine.Serving() != nil || !v.Copy.Owned(ctx):
			return cache.ErrStandby
		case damage == nil:
			return fmt.Errorf("%w: the data has been uploaded meanwhile", cache.ErrBusy)
		case time.Since(since) > moveWait:
			return err
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
	return err
}
