package iwarp_test

import (
	"testing"

	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/iwarp"
)

func TestProvider(t *testing.T) {
	p, err := iwarp.New(iwarp.Options{})
	if err != nil {
		t.Fatal(err)
	}
	rdmatest.Suite(t, p, "127.0.0.1", rdmatest.LongRead)
}
