package stores

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admission"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore"
)

// copyRequest describes this site as the writer of a copy of one of its buckets.
func (a *Service) copyRequest(use admission.Use, source, remedy string) admission.Request {
	r := admission.Request{
		Use: use, Remedy: remedy, Watcher: &a.opt.Mirrors.Others,
		Sites: []uuid.UUID{a.opt.Identity().Site}, Source: a.opt.Buckets.Untapped(source), SourceURL: source,
	}
	for _, v := range a.opt.Catalog.State().Volumes {
		if v.Bucket == source {
			r.Volumes = append(r.Volumes, v.ID)
		}
	}
	return r
}

// checkUnshared refuses a new mirror that another site uses.
func (a *Service) checkUnshared(ctx context.Context, entry *catalog.Mirror) error {
	r := a.copyRequest(admission.Mirror, entry.Source, "use another bucket or prefix; "+
		"--force takes it over from a lost site, or shares it with a running site if at most one of them publishes for a standby")
	r.Role = a.opt.Catalog.State().Standby
	return a.admit(ctx, entry, r)
}

// admitRepoint refuses a destination that another site uses. The repoint reports a mistyped URL.
func (a *Service) admitRepoint(ctx context.Context, r api.RepointBucket) error {
	from, fromErr := objectstore.ParseURL(r.From)
	to, toErr := objectstore.ParseURL(r.To)
	if cmp.Or(fromErr, toErr) != nil || from == to || buckets.CheckExists(to) != nil || a.updates(to.String()) {
		return nil
	}
	entry := cmp.Or(new(a.opt.Catalog.State()).MirrorAt(to.String()), &catalog.Mirror{URL: to.String()})
	return a.admit(ctx, entry, a.copyRequest(admission.Copy, from.String(), admission.CopyRemedy))
}

// AdmitTakeOver refuses a former site's mirror while a running site updates it.
func (a *Service) AdmitTakeOver(ctx context.Context, entry *catalog.Mirror, remedy string) error {
	if a.updates(entry.URL) {
		return nil
	}
	return a.admit(ctx, entry, admission.Request{Use: admission.TakeOver, Remedy: remedy, Watcher: &a.opt.Mirrors.Others})
}

// updates reports whether a bucket is a mirror that this site keeps current.
func (a *Service) updates(url string) bool {
	own := new(a.opt.Catalog.State()).MirrorAt(url)
	return own != nil && a.opt.Mirrors.Duty(own) == mirror.Full
}

// admit runs the admission check with the credentials of entry.
func (a *Service) admit(ctx context.Context, entry *catalog.Mirror, r admission.Request) error {
	const perVolume = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, 2*mirrorProbeLimit+time.Duration(len(r.Volumes))*perVolume)
	defer cancel()
	b, err := a.opt.Buckets.OpenMirror(ctx, entry, false)
	if err == nil {
		defer b.Close()
		err = admission.Check(ctx, b, r)
	}
	if err == nil || admission.Refused(err) {
		return err
	}
	return api.Errorf(api.CodeUnavailable, "%s cannot be used: %s", entry.URL, mirrors.Redact(entry, buckets.Advised(err).Error()))
}

// AdmitRestore refuses a restore from the mirror of another site that is seen to run, and one that
// gets around a deletion delay. It tells a mirror's site of a restore that goes ahead.
func (a *Service) AdmitRestore(ctx context.Context, b objectstore.Bucket, url string, id uuid.UUID, force bool) error {
	if err := standby.CheckDelay(ctx, b, a.opt.Keys); err != nil {
		return err
	}
	if a.updates(url) {
		return nil
	}
	source, _ := mirror.SourceOf(ctx, b) // an error is no evidence, and the restore reports an outage
	if source == "" {
		return nil
	}
	if !force {
		const remedy = `it would lose its second copy of the volume. For a test, use "isergate lun map TARGET VOLUME@SNAPSHOT --from URL"; to restore anyway, add --force`
		if err := admission.Check(ctx, b, admission.Request{Use: admission.TakeOver, Remedy: remedy, Watcher: &a.opt.Mirrors.Others}); admission.Refused(err) {
			return fmt.Errorf("cannot restore: %w", err)
		}
	}
	if state := a.opt.Catalog.State(); state.KeepsMirrorRecords() {
		if err := mirror.AnnounceRestore(ctx, b, id); err != nil {
			a.opt.Logger.Warn("cannot announce the restore in the mirror; its site will notice it later", "uuid", id, "err", err)
		}
	}
	return ctx.Err()
}
