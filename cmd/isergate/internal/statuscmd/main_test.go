package statuscmd_test

import (
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/commands"
)

func TestMain(m *testing.M) { clitest.Main(m, commands.Run, commands.Tree) }
