package switchover

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admission"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/standby"
)

// A mirror copies the fences of a takeover, so whoever inherits it takes it from the former site.
// That is right only if the former site has lost its bucket too.

// checkMirrorsQuiet refuses a rebuild while the site's mirrors get heartbeats. The site is then idle
// and not lost, or the bucket is a copy that has the original's URL on another machine.
func (a *Service) checkMirrorsQuiet(ctx context.Context, r *standby.Record, url string) error {
	const remedy = `for a test use "isergate recovery drill"; otherwise stop the site, or add --force`
	carried := r.CarriedMirrors()
	refusals := make([]error, len(carried))
	fleet.ForAll(carried, len(carried), func(i int, m catalog.Mirror) {
		if m.Source != url {
			return // admitMirrors decides
		}
		if err := a.opt.AdmitTakeOver(ctx, &m, remedy); admission.Refused(err) { // a lost mirror stops no rebuild
			refusals[i] = err
		}
	})
	return cmp.Or(ctx.Err(), cmp.Or(refusals...))
}

// admitMirrors returns the former site's mirrors that this site may update, and names the others.
func (t *takeover) admitMirrors(ctx context.Context) (admitted []catalog.Mirror, warnings []string) {
	carried := t.site.CarriedMirrors()
	if len(carried) == 0 || t.planned() || t.hasFenced(ctx, carried[0].Source) {
		return carried, nil
	}
	fromCopy := t.rebuildsFromCopy(ctx)
	refusals := make([]error, len(carried))
	fleet.ForAll(carried, len(carried), func(i int, m catalog.Mirror) {
		switch {
		case fromCopy:
			refusals[i] = fmt.Errorf("it belongs to %s, and this site was rebuilt from a copy: add a mirror in a new bucket or prefix", api.ReadableURLs(m.Source))
		case m.URL == t.site.MovedTo:
			refusals[i] = errors.New("the former site has moved its volumes there")
		default:
			refusals[i] = t.opt.AdmitTakeOver(ctx, &m, `stop that site, and run "isergate mirror add --force"`)
		}
	})
	for i, m := range carried {
		if refusals[i] == nil {
			admitted = append(admitted, m)
		} else {
			warnings = append(warnings, fmt.Sprintf("mirror %s is left out: %v", m.Name, refusals[i]))
		}
	}
	return admitted, warnings
}

// hasFenced reports whether the takeover is in the former site's own bucket, which that site calls
// home. Under another URL, this takeover's claim shows that it is the same bucket.
func (t *takeover) hasFenced(ctx context.Context, home string) bool {
	if t.site.MovedTo != "" || t.site.MirrorOf != "" {
		return false
	} else if home == t.role.URL {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, redirectWait)
	defer cancel()
	b, err := t.opt.Buckets.OpenReadOnly(ctx, home)
	if err != nil {
		return false
	}
	defer b.Close()
	_, by, err := standby.NewestClaim(ctx, b)
	return err == nil && by == t.role.Claim
}

// rebuildsFromCopy is for a takeover that has not fenced the former site. A copy of a mirror has the
// mirror's record, but not its marker.
func (t *takeover) rebuildsFromCopy(ctx context.Context) bool {
	if t.role.Rebuild == uuid.Nil {
		return false
	}
	source, _ := mirror.SourceOf(ctx, t.bucket) // in doubt the mirrors are left out
	return t.site.MirrorOf == "" || source == ""
}
