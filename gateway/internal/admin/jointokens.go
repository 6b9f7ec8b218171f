package admin

import (
	"context"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// The default and the longest lifetimes of a join token, and of one that hands out keys.
const (
	tokenValid, maxTokenValid       = time.Hour, 30 * 24 * time.Hour
	keyTokenValid, maxKeyTokenValid = 10 * time.Minute, time.Hour
)

// NewToken implements api.Service.
func (a *Service) NewToken(ctx context.Context, r api.NewToken) (api.Token, error) {
	if err := a.inCluster(); err != nil {
		return api.Token{}, err
	}
	valid := tokenValid
	if r.ValidSeconds != 0 {
		valid = time.Duration(r.ValidSeconds * float64(time.Second))
	} else if r.Keys {
		valid = keyTokenValid
	}
	switch {
	case r.Keys && !api.CallerOf(ctx).Socket: // whoever can use the socket can read the keys anyway
		return api.Token{}, api.Errorf(api.CodeForbidden, "permission denied: only a node's own socket issues a token that hands out keys: run the command on a node, without --api")
	case r.Keys && (r.Reusable || valid < time.Second || valid > maxKeyTokenValid):
		return api.Token{}, rules.Invalid("a token that hands out keys works once, and its lifetime must be 1 second to 1 hour")
	case valid < time.Second || valid > maxTokenValid:
		return api.Token{}, rules.Invalid("the token lifetime must be 1 second to 30 days, not %s", valid)
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	out, err := api.Token{Expires: time.Now().Add(valid).UTC()}, error(nil)
	if r.Keys {
		out.Token, err = a.opt.Member.Raft.NewSetupToken(ctx, valid, a.opt.HandOut)
	} else {
		out.Token, err = a.opt.Member.Raft.NewToken(ctx, valid, r.Reusable)
	}
	if err != nil {
		return api.Token{}, member.Explain(err)
	}
	return out, nil
}
