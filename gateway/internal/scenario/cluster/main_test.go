// Package cluster tests whole clusters through failovers, slow or full disks, and lost nodes.
package cluster

import (
	"testing"

	"github.com/isergate/isergate/gateway/internal/testsite"
)

func TestMain(m *testing.M) { testsite.Main(m) }
