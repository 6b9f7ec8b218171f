package mirror

import (
	"context"
	"slices"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// checkLayers returns errResync if body is a manifest that shares a layer of an earlier epoch, and the
// mirror lacks that. A former owner may have stored it after the last sync, unseen by this node's tap.
func (s *stream) checkLayers(ctx context.Context, body []byte) error {
	m, _ := volumelog.DecodeManifest(body) // nil for other objects
	if m == nil || !m.Summed {
		return nil
	}
	for _, l := range m.Layers {
		s.m.mu.Lock()
		known := l.Volume != s.id || l.Epoch == s.epoch || slices.Contains(s.layers, l.Attempt)
		s.m.mu.Unlock()
		if known {
			continue
		}
		found, err := s.m.pair.HasLayer(ctx, l)
		if err != nil {
			return err
		}
		s.change(func() { s.layers, s.stale = append(s.layers, l.Attempt), s.stale || !found })
		if !found {
			return errResync
		}
	}
	return nil
}
