package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/verbs"
)

// verbsTrial bounds the login that finds out whether a target can be reached through an adapter.
const verbsTrial = 10 * time.Second

// chooseProvider decides whether an iSER benchmark uses an adapter, and records that in o and r.
// Unless the user chose a provider or one of its options, it does if a login through one succeeds.
func chooseProvider(ctx context.Context, c *cli.Env, o *initiator.Options, r *benchResult) error {
	r.Provider = config.ProviderIWARP
	if !o.ISER.Verbs && (o.ISER.SoftwareOnly || len(verbs.Links()) == 0) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, verbsTrial)
	defer cancel()
	_, link, err := verbs.Route(ctx, o.Portal)
	if err != nil && o.ISER.Verbs {
		return fmt.Errorf("%s: %w", r.URL, err)
	}
	if err == nil && !o.ISER.Verbs {
		o.ISER.Verbs = true
		var s *initiator.Session
		if s, err = initiator.Dial(ctx, *o); err == nil {
			s.Close()
		} else if _, refused := errors.AsType[*initiator.LoginError](err); refused {
			err = nil // the adapter works, and the run reports the refusal
		}
	}
	if o.ISER.Verbs = err == nil; err != nil {
		c.Note("using software iWARP instead of an RDMA adapter: %v", err)
		return nil
	}
	r.Provider, r.Device, r.Link, r.CRC = config.ProviderVerbs, link.Device, link.Type, false
	return nil
}
