// Package sites tests mirrors, standby sites, restores and rebuilds on whole gateways.
package sites

import (
	"testing"

	"github.com/isergate/isergate/gateway/internal/testsite"
)

func TestMain(m *testing.M) { testsite.Main(m) }
