package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// The host must register the identifier that each LUN reports, which for a snapshot is not its volume's.
func TestMultipathCommandsRegisterEachLUN(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	g.run("snapshot", "create", "v", "s", "--wait")
	g.run("lun", "map", target, "v@s")
	want := fmt.Sprintf("\nmultipath -a 3%s\nmultipath -a 3%s\nmultipathd reconfigure\n", g.show("v").NAA, g.snapshots("v")[0].NAA)
	if text := g.run("target", "connect", target, "--for", "multipath"); !strings.Contains(text, want) {
		t.Errorf("want %q in:\n%s", want, text)
	}
}

// The printed commands attach a disk, with CHAP, to a running libvirt guest.
func TestHypervisorPrintedCommands(t *testing.T) {
	t.Parallel()
	const secret = "0123456789abcdef"
	h := newVMHost(t, freeAddress(t))
	g := newGateway(t).start()
	g.run("volume", "create", "v", "--size", "8MiB", "--target", target, "--lun", "2")
	g.addCHAP(target, hypervisor, secret)
	defer h.run("virsh destroy vm || true")
	out := h.run("DOMAIN=vm CHAP_SECRET=" + secret + `
virsh define /dev/stdin <<'END'
<domain type='qemu'>
  <name>vm</name><memory unit='MiB'>64</memory><os><type arch='x86_64'>hvm</type></os><features><acpi/></features>
</domain>
END
virsh start vm
` + strings.ReplaceAll(g.run("target", "connect", target, "--for", "libvirt"), "vdX", "vdb") + `
virsh destroy vm
virsh start vm
virsh domblkinfo vm vdb`)
	if !strings.Contains(out, "8388608") {
		t.Errorf("the guest has no disk of 8 MiB:\n%s", out)
	}
}

// The Grafana panel "Volumes not served" counts the states in which a volume takes no commands.
func TestGrafanaCountsUnservedVolumes(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "promtool")
	queries := grafanaQueries(t)
	panel := queries[slices.IndexFunc(queries, func(q string) bool { return strings.Contains(q, "isergate_volume_state") })]
	unserved := map[string]int{
		"available": 0, "degraded": 0, "deleting": 0, "importing": 0,
		"opening": 1, "standby": 1, "fenced": 1, "failed": 1, "closed": 1, "locked": 1,
	}
	cases := []byte("tests:\n")
	for current, want := range unserved {
		cases = fmt.Appendf(cases, "- name: %s\n  interval: 1m\n  input_series:\n", current)
		for state := range unserved {
			value := 0
			if state == current {
				value = 1
			}
			cases = fmt.Appendf(cases, "  - {series: 'isergate_volume_state{job=\"isergate\",volume=\"v\",state=%q}', values: '%d'}\n", state, value)
		}
		cases = append(cases, "  promql_expr_test:\n"...)
		cases = fmt.Appendf(cases, "  - {expr: %q, exp_samples: [{labels: '{}', value: %d}]}\n", panel, want)
	}
	file := filepath.Join(t.TempDir(), "cases.yaml")
	if err := os.WriteFile(file, cases, 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, "promtool", "test", "rules", file)
}
