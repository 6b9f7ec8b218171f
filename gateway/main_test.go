package gateway

import (
	"os"
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400) // simulated sites have small heaps and make much garbage
	}
	m.Run()
}
