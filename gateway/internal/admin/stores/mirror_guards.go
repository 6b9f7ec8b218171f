package stores

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/internal/mirror"
	"github.com/isergate/isergate/objectstore"
)

// checkUnshared refuses a new mirror to which a running site copies another bucket.
func (a *Service) checkUnshared(ctx context.Context, entry *catalog.Mirror) error {
	ctx, cancel := context.WithTimeout(ctx, 2*mirrorProbeLimit)
	defer cancel()
	var source string
	var running bool
	b, err := a.opt.Buckets.OpenMirror(ctx, entry, false)
	if err == nil {
		defer b.Close()
		source, err = mirror.SourceOf(ctx, b)
	}
	if source != "" && source != entry.Source {
		// This site would take the other's claim for a promotion, whether or not that site runs.
		role := a.opt.Catalog.State().Standby
		if term, by, err := standby.NewestClaim(ctx, b); err == nil && role.Role == catalog.Publishing && term >= role.Term && by != role.Claim {
			return rules.Conflict("%s is the mirror of %.300q, whose site publishes there for a standby, as this one would: use another bucket or prefix",
				entry.URL, source).Because(api.ReasonMirrorInUse)
		}
		running, err = a.opt.Mirrors.Others.Running(ctx, b, mirror.HeartbeatPrefix)
	}
	switch {
	case running:
		return rules.Conflict("%s is the mirror of %.300q, and a running site still writes to it: use another bucket or prefix; "+
			"--force shares it, which works only if at most one of the sites publishes for a standby", entry.URL, source).Because(api.ReasonMirrorInUse)
	case err != nil && !errors.Is(err, objectstore.ErrCorrupt):
		return api.Errorf(api.CodeUnavailable, "%s cannot be used: %s", entry.URL, mirrors.Redact(entry, buckets.Advised(err).Error()))
	}
	return nil
}

// AdmitRestore refuses a restore from the mirror of another site that is seen to run, and one that
// gets around a deletion delay. It tells a mirror's site of a restore that goes ahead.
func (a *Service) AdmitRestore(ctx context.Context, b objectstore.Bucket, url string, id uuid.UUID, force bool) error {
	if err := standby.CheckDelay(ctx, b, a.opt.Keys); err != nil {
		return err
	}
	state := a.opt.Catalog.State()
	if own := state.MirrorAt(url); own != nil && a.opt.Mirrors.Duty(own) == mirror.Full {
		return nil
	}
	source, _ := mirror.SourceOf(ctx, b) // an error is no evidence, and the restore reports an outage
	if source == "" {
		return nil
	}
	if !force {
		if running, _ := a.opt.Mirrors.Others.Running(ctx, b, mirror.HeartbeatPrefix); running {
			return rules.Conflict("cannot restore from %s: it is the mirror of %.300q, whose site is still running and would lose its second copy of the volume: "+
				`for a test, use "isergate lun map TARGET VOLUME@SNAPSHOT --from URL"; to restore anyway, add --force`, url, source).Because(api.ReasonMirrorInUse)
		}
	}
	if state.KeepsMirrorRecords() {
		if err := mirror.AnnounceRestore(ctx, b, id); err != nil {
			a.opt.Logger.Warn("cannot announce the restore in the mirror; its site will notice it later", "uuid", id, "err", err)
		}
	}
	return ctx.Err()
}
