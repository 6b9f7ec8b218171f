package commands

import (
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, Run, Tree) }
