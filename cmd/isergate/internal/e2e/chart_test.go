package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

func TestLinuxChartRefusesWrongValues(t *testing.T) {
	testtier.Lab.Only(t)
	helm := strings.TrimSpace(must(t, repoRoot+"/.ci/kubernetes")) + "/bin/helm"
	args := []string{"template", chart, "--set", "api={https://gw:8443},image.repository=registry:5000/csi", "--set"}
	for _, right := range []string{"purgeAfter=0", "purgeAfter=1h30m", "image.tag=1", "node.nodeSelector.rack=a"} {
		must(t, helm, append(args, right)...)
	}
	for _, wrong := range []string{"prefx=a-", "purgeAfter=7", "api={gw:8443}", "node.transport=rdma", "image.repository=r/csi:1", "storageClasses[0].params.ack=local"} {
		if out, err := exec.Command(helm, append(args, wrong)...).CombinedOutput(); err == nil || !strings.Contains(string(out), "schema") {
			t.Errorf("%s: %v\n%.500s", wrong, err, out)
		}
	}
}
