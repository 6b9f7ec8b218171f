// Package simulation runs random commands and faults against whole sites. See gateway/TESTING.md.
package simulation

import (
	"testing"

	"github.com/isergate/isergate/gateway/internal/testsite"
)

func TestMain(m *testing.M) { testsite.Main(m) }
