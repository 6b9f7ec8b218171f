package gateway_test

import (
	"testing"

	"github.com/isergate/isergate/gateway/internal/testsite"
)

func TestMain(m *testing.M) { testsite.Main(m) }
