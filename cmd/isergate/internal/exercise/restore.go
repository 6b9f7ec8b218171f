package exercise

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/initiator"
)

// checkMirror waits for a mirror's copy, and runs the recovery check on it.
func (r *run) checkMirror(ctx context.Context, m api.VolumeMirror) (string, error) {
	if m.State == api.MirrorUnmirrored {
		return "", notTested("the mirror has replaced the bucket")
	}
	if _, err := r.node.WaitMirror(ctx, m.Name, api.WaitMirror{Volumes: []string{r.volume.UUID}, TimeoutSeconds: requestTimeout.Seconds()}); err != nil {
		return "", err
	}
	recovery, err := r.node.CheckRecovery(ctx, r.volume.UUID)
	if err != nil && api.ReasonOf(err) != api.ReasonRouteNotFound {
		return "", err
	}
	for _, c := range recovery.Checks {
		switch {
		case c.Mirror != m.Name:
		case c.Result == api.RecoveryProved:
			return fmt.Sprintf("opened the copy and compared %s", units.Count(c.Compared, "sector")), nil
		case c.Result == api.RecoveryFailed:
			return "", errors.New(c.Detail)
		default:
			return "", notTested("the recovery check is " + c.Result + ": " + c.Detail)
		}
	}
	return "", notTested("the gateway ran no recovery check on it")
}

// fenceHost detaches the volume under a session, whose next write must fail. The restore would show
// if it took effect all the same.
func (r *run) fenceHost(ctx context.Context) (string, error) {
	u, err := r.login(ctx, *r.working)
	if err != nil {
		return "", err
	}
	defer u.close()
	if err := r.detach(ctx, r.scratch, r.volume.UUID); err != nil {
		return "", err
	}
	if err := r.disk.beginWrite(block); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	switch err := u.LUN.Write(ctx, 0, bytes.Repeat([]byte{0xff}, block), true); {
	case err == nil:
		return "", errors.New("a write succeeded after its host was detached")
	case !errors.As(err, new(*initiator.StatusError)):
		return "", err
	}
	return "a write of the detached host was refused", nil
}

// restore deletes the volume, which drops its journal records, map and cached data, and brings it back.
func (r *run) restore(ctx context.Context) (string, error) {
	if err := r.upload(ctx); err != nil { // unlike the deletion, this can be interrupted
		return "", err
	}
	if err := r.deleteVolume(ctx, r.volume.UUID, api.DeleteVolume{}); err != nil {
		return "", err
	}
	start := time.Now()
	if _, err := r.restoreVolume(ctx, api.RestoreVolume{From: r.volume.Bucket, Volume: r.volume.UUID}); err != nil {
		return "", err
	}
	took := time.Since(start)
	if err := r.attach(ctx); err != nil {
		return "", err
	}
	u, err := r.login(ctx, *r.working)
	if err != nil {
		return "", err
	}
	defer u.close()
	read, err := u.compare(ctx)
	if err != nil {
		return "", fmt.Errorf("the bucket does not return what was written: %w", err)
	}
	data, _ := r.disk.content()
	r.report.RestoreMBps = float64(data) / 1e6 / read.Elapsed.Seconds()
	return fmt.Sprintf("served from the bucket alone after %v; all %s match, read at %.1f MB/s", took.Round(time.Millisecond), units.Size(data).Human(), r.report.RestoreMBps), nil
}

func (r *run) restoreVolume(ctx context.Context, request api.RestoreVolume) (v api.Volume, err error) {
	err = change(ctx, func(ctx context.Context) error {
		restored, err := r.node.RestoreVolume(ctx, request)
		v = restored.Volume
		return err
	})
	return v, err
}
