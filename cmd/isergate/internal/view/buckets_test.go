package view

import (
	"testing"

	"github.com/isergate/isergate/gateway"
)

// An inspection that takes long says how far it is.
func TestInspectionTellsProgress(t *testing.T) {
	var read gateway.ReadSoFar
	read.Reads.Store(1)
	read.Bytes.Store(3 << 20)
	if text := Inspected(&read); text != "inspect: 1 read from the bucket so far, 3 MiB" {
		t.Error(text)
	}
}
