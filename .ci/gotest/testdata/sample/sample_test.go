package sample

import "testing"

func TestPasses(t *testing.T) { t.Log("hidden") }

func TestFails(t *testing.T) { t.Error("shown") }

func TestPanics(*testing.T) {
	go panic("elsewhere")
	select {}
}
