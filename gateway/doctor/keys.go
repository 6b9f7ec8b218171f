package doctor

import (
	"context"
	"strings"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func checkKeys(ctx context.Context, c config.Encryption) []Finding {
	if c.KeyCommand == config.Redacted {
		return []Finding{{"encryption", Skipped, "the gateway does not reveal its key command", "pass its file with --config to run the command"}}
	}
	switch keys, err := masterkey.Read(ctx, c); {
	case err != nil:
		return []Finding{{"encryption", Failed, err.Error(), "correct encryption.key_file or encryption.key_command"}}
	case len(keys) > 0:
		return []Finding{{"encryption", OK, "master keys: " + strings.Join(volumelog.NewKeyRing(keys...).IDs(), ", "), ""}}
	}
	return nil
}
