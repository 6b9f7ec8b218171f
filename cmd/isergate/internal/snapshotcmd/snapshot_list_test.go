package snapshotcmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestListFailuresAreGroupedByCause(t *testing.T) {
	var failures listFailures
	for i, name := range []string{"db", "web1", "web2", "web3"} {
		failures.add(api.Volume{Name: name, UUID: "id-" + name}, fmt.Errorf("the owner of volume %s is unreachable from port %d", name, 4000+i))
	}
	failures.add(api.Volume{Name: "new", UUID: "id-new"}, api.Errorf(api.CodeConflict, "volume id-new is not open yet"))
	lines := strings.Split(failures.err().Error(), "\n")
	if len(lines) != 2 || !strings.Contains(lines[0], "4 volumes (db, web1, web2, ...)") || !strings.Contains(lines[1], "of volume new:") {
		t.Errorf("%q", lines)
	}
}
