package scsi

import "context"

// caching is what initiators are told about the cache.
type caching struct {
	writeCache  bool // WCE of the caching mode page
	dpoFUA      bool // DPOFUA of the mode parameter header
	volatile    bool // V_SUP of the extended INQUIRY page
	nonVolatile bool // NV_SUP of the extended INQUIRY page
}

// cachingFacts derives from the contract all that SCSI says about caching; nothing
// else may.
//
//   - WCE is set exactly when a plain write may be acknowledged below the flush level.
//   - V_SUP is set when acknowledged data may be gone after a fault that a flush (or a
//     power cut, with ack=memory) would have to survive.
//   - NV_SUP is set when acknowledged data is at its level, but in a journal rather
//     than in its home. It is never set together with WCE: some initiators then stop
//     flushing.
//   - FUA is always honoured, so DPOFUA is always set.
func cachingFacts(c Contract) caching {
	wce := c.WriteCache()
	volatile := wce || c.Ack <= LevelMemory
	return caching{
		writeCache:  wce,
		dpoFUA:      true,
		volatile:    volatile,
		nonVolatile: !volatile && c.Ack < LevelObject,
	}
}

// CacheTracker remembers what initiators were told about the write cache. An initiator that was
// told WCE=0 sends no flushes, and a unit attention does not make it read the bit again.
// Methods may be called concurrently.
type CacheTracker interface {
	// WriteThrough reports whether the initiator may believe that WCE is 0. Its writes are then
	// treated as if they had FUA set. It is called for every write and must not wait.
	WriteThrough(n Nexus) bool
	// Told durably records that the initiator has read or set WCE.
	Told(ctx context.Context, n Nexus, enabled bool) error
}

func (c *call) writeThrough() bool {
	t := c.unit.opt.CacheTracker
	return t != nil && t.WriteThrough(c.nexus)
}

// toldWriteCache ends a successful command from which the initiator learns WCE.
func (c *call) toldWriteCache(ctx context.Context, res Result, enabled bool) Result {
	t := c.unit.opt.CacheTracker
	if t == nil {
		return res
	}
	if err := t.Told(ctx, c.nexus, enabled); err != nil {
		if !enabled {
			return c.failErr(ctx, err)
		}
		// Failing the command would be worse: Linux then assumes that there is no write cache.
		c.unit.opt.Logger.Warn("cannot record that an initiator knows of the write cache; its writes wait for the flush level",
			"initiator", c.nexus.InitiatorName, "err", err)
	}
	return res
}
