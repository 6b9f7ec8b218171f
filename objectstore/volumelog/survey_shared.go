package volumelog

import (
	"context"
	"slices"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// spareSummedLayers keeps dead summed layers that another epoch may share (R15). They may go if the
// collector wrote both retained checkpoints, and has no successor after it has listed them.
func (c *Collector) spareSummedLayers(ctx context.Context, s *Survey) error {
	var parts []*StoredObject
	for i := range s.Objects {
		if o := &s.Objects[i]; o.Dead && o.Role == RolePart && attemptOf(o.Key).Version() == format.SummedVersion {
			parts = append(parts, o)
		}
	}
	if len(parts) > 0 && s.Retained[0].Epoch == c.w.epoch {
		if successor, err := laterEpoch(ctx, c.b, c.w.id, c.w.epoch); successor == 0 || err != nil {
			return err
		}
	}
	for _, o := range parts {
		o.Dead = false
	}
	return nil
}

// trustOldLayers spares a new owner the download of a large map before its first deletion. Reading a
// layer back protects the older checkpoints, so it is left to the scrub where those are gone already.
// The same holds for the layers of an ancestor, which every state of a clone has needed.
func (c *Collector) trustOldLayers(s *Survey) {
	oldest := slices.IndexFunc(s.Objects, func(o StoredObject) bool { return o.Role == RoleManifest && o.Key == checkpointKey(c.w.id, o.Position) })
	if s.Retained == nil || !s.Retained[0].Summed || oldest < 0 {
		return
	}
	for _, l := range s.Retained[0].Layers {
		ofSnapshot := slices.ContainsFunc(s.Retained[0].Snapshots.All(), func(s Snapshot) bool { return s.Position == l.Position })
		outlivedItsManifest := l.Epoch < c.w.epoch && l.Before(s.Objects[oldest].Position) && !ofSnapshot
		if _, read := c.intact[l.Attempt]; !read && (l.Volume != c.w.id || outlivedItsManifest) {
			c.intact[l.Attempt] = true
		}
	}
}
