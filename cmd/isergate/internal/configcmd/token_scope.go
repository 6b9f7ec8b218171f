package configcmd

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// restrictionFlags adds the flags of a token's scope and expiry. The result copies them.
func restrictionFlags(cmd *cobra.Command) func(*api.CreateAccessToken) error {
	var quota cli.SizeFlag
	flags := cmd.Flags()
	prefix := flags.String("prefix", "", "limit the token to the volumes whose names begin with this, such as k8s-")
	flags.Var(&quota, "quota", "limit on the sum of their sizes")
	volumes := flags.Int("max-volumes", 0, "limit on their number")
	hosts := flags.Int("max-hosts", 0, "limit on the number of hosts to which they are attached")
	pinning := flags.Bool("allow-pinning", false, "let a token with a prefix pin its volumes in the shared read cache")
	valid := cli.SecondsFlag(flags, "expires", "how long the token is valid, such as 90d (default: until it is revoked)")
	return func(r *api.CreateAccessToken) error {
		// An unset shell variable must not give a token more than was intended.
		if flags.Changed("prefix") && *prefix == "" || flags.Changed("quota") && quota.Size == 0 {
			return api.Errorf(api.CodeInvalid, "--prefix and --quota cannot be empty or 0: leave the flag out for no limit")
		}
		if flags.Changed("max-volumes") && *volumes == 0 || flags.Changed("max-hosts") && *hosts == 0 {
			return api.Errorf(api.CodeInvalid, "--max-volumes and --max-hosts cannot be 0: leave the flag out for no limit")
		}
		if quota.Size > 0 && quota.Size < 1<<20 {
			return api.Errorf(api.CodeInvalid, "a quota of %s holds no volume: add a unit, as in 20TiB", view.Size(int64(quota.Size)))
		}
		r.Scope = api.Scope{Prefix: *prefix, QuotaBytes: int64(quota.Size), AllowPinning: *pinning, MaxVolumes: *volumes, MaxHosts: *hosts}
		r.ValidSeconds = valid()
		return nil
	}
}

func expiryOf(t api.AccessToken) string {
	switch {
	case t.Expires == nil:
		return "never"
	case t.Expires.Before(time.Now()):
		return view.When(t.Expires) + " (expired)"
	}
	return view.When(t.Expires)
}

func quotaOf(s api.Scope) string {
	var limits []string
	if s.QuotaBytes > 0 {
		limits = append(limits, view.Size(s.QuotaBytes))
	}
	if s.MaxVolumes > 0 {
		limits = append(limits, units.Count(s.MaxVolumes, "volume"))
	}
	if s.MaxHosts > 0 {
		limits = append(limits, units.Count(s.MaxHosts, "host"))
	}
	return view.Dash(strings.Join(limits, ", "))
}

func creatorOf(t api.AccessToken) string {
	if t.OutlivesCreator {
		return t.CreatedBy + " (expires first)"
	}
	return view.Dash(t.CreatedBy)
}

func lastUseOf(t api.AccessToken) string {
	if t.LastUsed == nil {
		return "-"
	}
	return view.When(t.LastUsed)
}
