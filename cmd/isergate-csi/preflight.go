package main

import (
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const preflightTimeout = 30 * time.Second

// preflight logs whether each address accepts the token for volumes with the prefix. It stops
// nothing: a gateway may be down, and the token can be replaced without a restart.
func (s *clientSource) preflight(ctx context.Context, prefix string) {
	s.mu.Lock()
	options := s.options
	s.mu.Unlock()
	for _, address := range s.addresses {
		go func() {
			if p, err := checkAccess(ctx, address, options, prefix); err == nil {
				s.log.Info("gateway check passed", "api", address, "token", p.Name, "scope", p.Scope.Prefix)
			} else if ctx.Err() == nil {
				s.log.Error("gateway check failed", "api", address, "err", err)
			}
		}()
	}
}

func checkAccess(ctx context.Context, address string, options api.ClientOptions, prefix string) (api.Principal, error) {
	ctx, cancel := context.WithTimeout(ctx, preflightTimeout)
	defer cancel()
	client, err := api.NewFailoverClient([]string{address}, options)
	if err != nil {
		return api.Principal{}, err
	}
	defer client.Close()
	p, err := client.WhoAmI(ctx)
	switch {
	case err != nil:
	case !p.Role.Includes(api.RoleOperator):
		err = fmt.Errorf("token %s has the role %s: create one with --role operator", p.Name, p.Role)
	case !p.Scope.Includes(prefix):
		err = fmt.Errorf("the prefix %q is outside the scope of token %s: set it to %q", prefix, p.Name, p.Scope.Prefix)
	}
	return p, err
}
