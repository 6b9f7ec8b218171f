package tier

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// A start serves reads from the locator files of the disk and the pool until their indexes are loaded (T13).
const (
	locatorLevel = 8
	// minLocatedBytes is the size of a cache below which the indexes load about as quickly.
	minLocatedBytes = 4 << 30
	// locatorShare of the cache's size is more than new locators usually take.
	locatorShare    = 2048
	locatorInterval = 10 * time.Second
)

// locatorLoop renews each locator when it is due.
func (n *Node) locatorLoop() {
	if n.opt.DiskBytes < minLocatedBytes || awaitClosed(n.ctx, n.loader.done) != nil {
		return
	}
	for pause := locatorInterval; backoff.Sleep(n.ctx, pause) == nil; {
		pause = locatorInterval
		if err := n.renewLocators(); err != nil && n.ctx.Err() == nil {
			n.opt.Logger.Warn("read cache: cannot save a locator file; after a restart, reads may wait for the index", "err", err)
			pause = 60 * locatorInterval
		}
	}
}

func (n *Node) renewLocators() (err error) {
	lines, pool := n.disk.LocatorDue(), n.pool.LocatorDue()
	if !lines && !pool {
		return nil
	}
	if n.opt.FormatLevel() < locatorLevel || !n.disk.Up() || !n.hasRoomForLocators() {
		return nil
	}
	if lines {
		err = n.disk.SaveLocator(n.ctx)
	}
	if pool {
		err = errors.Join(err, n.pool.SaveLocator(n.ctx))
	}
	return err
}

// hasRoomForLocators leaves the space below which the disk would give up lines.
func (n *Node) hasRoomForLocators() bool {
	free, err := n.opt.FS.Free(filepath.Dir(n.opt.Path))
	return err != nil || free-n.opt.DiskBytes/locatorShare >= poolKeepsFree/5*3
}

// SaveLocators waits for the indexes, and writes both locators, whether or not they are due. It is meant for
// tests with a cache that is too small to do so itself.
func (n *Node) SaveLocators(ctx context.Context) error {
	if err := awaitClosed(ctx, n.loader.done); err != nil {
		return err
	}
	return errors.Join(n.disk.SaveLocator(ctx), n.pool.SaveLocator(ctx))
}
