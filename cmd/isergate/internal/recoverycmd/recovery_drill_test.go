package recoverycmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
)

func TestDrillCountsTheTrash(t *testing.T) {
	var out strings.Builder
	printDrill(&out, gateway.DrillResult{Volumes: []gateway.DrilledVolume{
		{Name: "db"}, {Name: "db.a.deleted-1", Trashed: true}, {Name: "db.b.deleted-2", Trashed: true, Error: "damaged"},
	}})
	if text := out.String(); strings.Contains(text, ".deleted-") || !strings.Contains(text, "1 volume,") || !strings.Contains(text, "2 entries, 1 restorable") {
		t.Error(text)
	}
}
