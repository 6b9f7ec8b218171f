package verbs

import (
	"slices"
	"testing"
	"testing/fstest"
)

func TestReadLinks(t *testing.T) {
	sys := fstest.MapFS{}
	for name, text := range map[string]string{
		"mlx4_0/node_type": "1: CA", "siw0/node_type": "4: RNIC", "siw0/ports/1/link_layer": "Ethernet",
		"mlx4_0/ports/1/link_layer": "InfiniBand", "mlx4_0/ports/1/state": "2: INIT",
		"mlx4_0/ports/2/link_layer": "Ethernet", "mlx4_0/ports/2/state": "4: ACTIVE", "mlx4_0/ports/2/rate": "40 Gb/sec (4X QDR)",
	} {
		sys[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	want := []Link{{"mlx4_0", 1, InfiniBand, false, ""}, {"mlx4_0", 2, RoCE, true, "40 Gb/sec (4X QDR)"}, {"siw0", 1, IWARP, false, ""}}
	if got := readLinks(sys); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
