// Package volumes tests volumes, snapshots, hosts and tokens on whole gateways.
package volumes

import (
	"testing"

	"github.com/isergate/isergate/gateway/internal/testsite"
)

func TestMain(m *testing.M) { testsite.Main(m) }
