package volumecmd

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// encryptFlag is --encrypt of a new volume. If it is omitted, the site decides.
type encryptFlag struct {
	flags *pflag.FlagSet
	on    *bool
}

func addEncryptFlag(flags *pflag.FlagSet) encryptFlag {
	const usage = "encrypt the data in the bucket, or with --encrypt=false do not; needs a master key, and cannot be changed later (default: encryption.default)"
	return encryptFlag{flags, flags.Bool("encrypt", false, usage)}
}

func (f encryptFlag) declined() bool { return f.flags.Changed("encrypt") && !*f.on }

// apply opts out only where that is needed, because older gateways refuse the field.
func (f encryptFlag) apply(ctx context.Context, node *api.Client, r *api.CreateVolume) {
	if r.Encrypt = *f.on; f.declined() {
		s, _ := node.Status(ctx) // a scoped token can neither ask nor opt out; checkEncryption warns
		r.Unencrypted = s.EncryptsByDefault
	}
}

// checkEncryption warns if a new volume's encryption is probably not what the user wants.
func checkEncryption(ctx context.Context, c *cli.Env, node *api.Client, v api.Volume, f encryptFlag) {
	if !f.declined() {
		warnIfPlain(ctx, c, node, v, `That cannot be changed later: create it anew with --encrypt, or pass --encrypt=false if you mean it`)
	} else if v.Encoding.Encrypted {
		c.Warn("volume %s is encrypted despite --encrypt=false, which affects neither an existing volume nor one of a scoped token", v.Name)
	}
}

const keepsEncryption = "It keeps the encryption of its source: to encrypt the data, export it and import it with --encrypt"

// warnIfPlain warns of an unencrypted volume at a site that uses encryption.
func warnIfPlain(ctx context.Context, c *cli.Env, node *api.Client, v api.Volume, advice string) {
	if v.Encoding.Encrypted {
		return
	}
	switch s, _ := node.Status(ctx); { // the volume exists, with or without the warning
	case s.EncryptsByDefault:
		c.Warn("volume %s is not encrypted, although this site encrypts by default. %s", v.Name, advice)
	case s.EncryptedVolumes > 0:
		c.Warn("volume %s is not encrypted, unlike %s, and encryption.default is off. %s", v.Name, units.Count(s.EncryptedVolumes, "other volume"), advice)
	}
}
