package exercise

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/objectstore/backoff"
)

const cleanupRemedy = "correct the cause and repeat the exercise, which removes what is left"

// traces are what a site has of one run.
type traces struct {
	volume string // UUID
	target string // empty before the attachment
}

func (r *run) findTraces(ctx context.Context) (map[scratch]traces, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	volumes, err := r.node.ListVolumes(ctx, api.VolumeFilter{Labels: api.Selector{label}})
	if err != nil {
		return nil, err
	}
	found := map[scratch]traces{}
	for _, v := range volumes {
		if s, ok := parseName(v.Name); ok && v.Labels[label] == v.Name {
			found[s] = traces{volume: v.UUID}
		}
	}
	targets, err := r.node.Targets(ctx)
	for _, t := range targets {
		if s, volume, ok := parseHost(t.Host); ok {
			found[s] = traces{volume, t.Name}
		}
	}
	return found, err
}

// removeLeftovers cleans up after the runs that are known to have ended.
func (r *run) removeLeftovers(ctx context.Context) {
	const check = "earlier run"
	found, err := r.findTraces(ctx)
	if err != nil {
		r.record(check, NotTested, err.Error(), "")
	}
	for s := range found {
		release, locked := s.lock()
		if !locked && backoff.Sleep(ctx, 2*time.Second) == nil { // a killed process may still be exiting
			release, locked = s.lock()
		}
		if !locked {
			r.record(check, doctor.Warning, "another exercise is using "+s.name()+", which lowers the rates", "run one at a time to measure")
		} else if !s.local() && r.site.Time.Before(s.expiry()) {
			r.record(check, doctor.Warning, "an exercise on another machine may be using "+s.name(),
				"if it was killed, repeat the exercise there, or anywhere after "+s.expiry().Format(time.RFC3339))
		} else if detail, err := r.remove(ctx, s); err != nil {
			r.record(check, doctor.Warning, err.Error(), cleanupRemedy)
		} else {
			r.record(check, doctor.OK, detail, "")
		}
		release()
	}
}

// remove deletes whatever the site has of a run, at whichever point that has ended.
func (r *run) remove(ctx context.Context, s scratch) (detail string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	found, err := r.findTraces(ctx)
	t, exists := found[s]
	if err == nil && !exists {
		return "nothing to remove", nil
	}
	if err == nil {
		detail, err = r.purge(ctx, s, t.volume)
	}
	if err != nil {
		r.remains("volume %s, its objects and its target", s.name())
		return "", fmt.Errorf("cannot remove volume %s: %w", s.name(), err)
	}
	if t.target != "" {
		if err := r.deleteTarget(ctx, t.target); err != nil {
			r.remains("target %s", t.target)
			return "", fmt.Errorf("%s, but cannot remove target %s: %w", detail, t.target, err)
		}
	}
	return detail, nil
}

func (r *run) purge(ctx context.Context, s scratch, id string) (string, error) {
	v, err := r.node.Volume(ctx, id)
	if api.CodeOf(err) == api.CodeNotFound {
		if v, err = r.reclaim(ctx, s, id); api.CodeOf(err) == api.CodeNotFound {
			r.remains(`whatever "isergate bucket inspect" lists of volume %s, for "isergate bucket purge"`, id)
			return s.name() + " is already deleted and not restorable", nil
		}
	}
	if err == nil {
		err = ignoreNotFound(r.detach(ctx, s, id)) // the gateway may have resumed an earlier purge
	}
	if err != nil {
		return "", err
	}
	if v.Name != s.name() {
		r.remains("volume %s, which somebody has renamed", v.Name)
		return "kept volume " + v.Name, nil
	}
	if err := r.deleteVolume(ctx, id, api.DeleteVolume{Purge: true}); err != nil {
		return "", err
	}
	r.noteRetention(ctx, v)
	return "purged " + s.name(), nil
}

// reclaim brings back the volume of a run that ended between the deletion and the restore, because a
// gateway purges only what it has. It spares one that somebody has renamed.
func (r *run) reclaim(ctx context.Context, s scratch, id string) (api.Volume, error) {
	status, err := r.node.Status(ctx)
	if err != nil {
		return api.Volume{}, err
	}
	stored, err := r.node.Restorable(ctx, status.Bucket.URL)
	for _, request := range stored {
		if request.Volume == id && request.As == s.name() {
			request.AllowLoss = true // damage may be why the run failed
			return r.restoreVolume(ctx, request)
		}
	}
	return api.Volume{}, cmp.Or[error](err, api.Errorf(api.CodeNotFound, "volume %s is not in the bucket", id))
}

func (r *run) deleteVolume(ctx context.Context, id string, how api.DeleteVolume) error {
	return change(ctx, func(ctx context.Context) error { return ignoreNotFound(r.node.DeleteVolume(ctx, id, how)) })
}

func (r *run) deleteTarget(ctx context.Context, name string) error {
	return ignoreNotFound(change(ctx, func(ctx context.Context) error {
		t, err := r.node.Target(ctx, name)
		if err != nil {
			return err
		}
		if len(t.LUNs) > 0 {
			return fmt.Errorf("volume %s is attached to it", t.LUNs[0].Volume)
		}
		return r.node.DeleteTarget(ctx, name)
	}))
}

func ignoreNotFound(err error) error {
	if api.CodeOf(err) == api.CodeNotFound {
		return nil
	}
	return err
}

// noteRetention says what outlasts the purge of a volume.
func (r *run) noteRetention(ctx context.Context, v api.Volume) {
	r.remains("tombstones of a few KiB under volumes/%s/ in the bucket; those of a restored volume do not expire", v.UUID)
	for _, f := range r.report.Checks {
		if f.Check == "retention" && !strings.HasPrefix(f.Detail, "no versioning") {
			r.remains(`any deleted objects that the store keeps: see the check "retention"`)
		}
	}
	mirrors, err := r.node.Mirrors(ctx)
	if err != nil {
		r.remains("the copy in any mirror, until its delay for deletions has passed")
	}
	for _, m := range mirrors {
		if m.Source == v.Bucket {
			r.remains("the copy in mirror %s, for %v", m.Name, time.Duration(m.DeleteAfterSeconds)*time.Second)
		}
	}
}

func (r *run) remains(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.report.Remains, text) {
		r.report.Remains = append(r.report.Remains, text)
	}
}
