package volume

import "github.com/isergate/isergate/gateway/internal/invariants"

func init() { invariants.Enabled = true }
