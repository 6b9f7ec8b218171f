package gateway

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/meter"
)

// meterSaveEvery bounds the counts that a crash loses.
const meterSaveEvery = 10 * time.Minute

func (n *Node) meterPath() string { return filepath.Join(n.cfg.DataDir, "meter.json.gz") }

// openMeter returns the saved meter, or else a new one. Lost counts must not fail a start.
func (n *Node) openMeter() *meter.Meter {
	data, err := os.ReadFile(n.meterPath())
	if errors.Is(err, fs.ErrNotExist) {
		_, err := os.Stat(n.clusterDir())
		return meter.New(err == nil || len(n.catalog.State().Volumes) > 0)
	}
	var m *meter.Meter
	if err == nil {
		m, err = meter.Decode(data)
	}
	if err != nil {
		n.events.Emit("warning", "meter_reset", uuid.Nil, "cannot read "+n.meterPath()+": "+err.Error()+"; this node's counts for the cost estimate start again")
		return meter.New(true)
	}
	return m
}

// keepMeter prunes the counts of deleted volumes, and saves the meter.
func (n *Node) keepMeter(ctx context.Context) error {
	state := n.catalog.State()
	listed := make(map[uuid.UUID]bool, len(state.Volumes))
	for _, v := range state.Volumes {
		listed[v.ID] = true
	}
	outdated := n.fleet.Ready() != nil
	n.buckets.Meter.Prune(func(id uuid.UUID) bool { return outdated || listed[id] })
	return n.saveMeter(ctx)
}

// saveMeter replaces the meter's file. If ctx ends first, the write continues.
func (n *Node) saveMeter(ctx context.Context) error {
	select {
	case n.savingMeter <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-n.savingMeter }()
		data, err := n.buckets.Meter.Encode()
		if err == nil {
			err = vfs.Replace(vfs.OS(), n.meterPath(), ".new", 0o600, func(f vfs.File) error {
				_, err := f.WriteAt(data, 0)
				return err
			})
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
