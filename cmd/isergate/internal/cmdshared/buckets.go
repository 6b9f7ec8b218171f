package cmdshared

import (
	"errors"
	"fmt"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

// CheckAuthenticated reports the encrypted volumes that an inspection had no key for.
func CheckAuthenticated(c *cli.Env, volumes []api.BucketVolume, keysGiven, verify bool) (err error) {
	for _, v := range volumes {
		switch {
		case !v.Encrypted || v.Authenticated:
		case keysGiven:
			err = errors.Join(err, fmt.Errorf("volume %s needs master key %s, which is not among the given keys", v.UUID, v.MasterKey))
		case verify:
			c.Warn("volume %s is encrypted, so only checksums were verified: pass --key-file to authenticate it", v.UUID)
		}
	}
	return err
}
