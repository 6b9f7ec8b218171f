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
	for _, wrong := range []string{"prefx=a-", "node.trimInterval=0", "purgeAfter=7", "api={gw:8443}", "node.transport=rdma", "snapshots.metadata=true", "snapshots.metadata.caCert=ca.pem", "image.repository=r/csi:1", "storageClasses[0].params.ack=local"} {
		if out, err := exec.Command(helm, append(args, wrong)...).CombinedOutput(); err == nil || !strings.Contains(string(out), "schema") {
			t.Errorf("%s: %v\n%.500s", wrong, err, out)
		}
	}
	for wrong, want := range map[string]string{
		"snapshots.enabled=false,snapshots.groups=true":                        "need snapshots.enabled",
		"snapshots.enabled=false,snapshots.metadata.enabled=true":              "need snapshots.enabled",
		"snapshots.metadata.enabled=true,snapshots.metadata.tlsSecretName=own": "or neither",
		"snapshots.metadata.enabled=true,sidecars.snapshotMetadata=null":       "--reset-then-reuse-values",
	} {
		if out, err := exec.Command(helm, append(args, wrong)...).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v\n%.500s", wrong, err, out)
		}
	}
}

func TestLinuxChartSettings(t *testing.T) {
	testtier.Lab.Only(t)
	helm := strings.TrimSpace(must(t, repoRoot+"/.ci/kubernetes")) + "/bin/helm"
	const newFlags = "--trim-interval --configure-multipath --metrics-listen "
	for _, c := range []struct{ values, present, absent string }{
		{"logLevel=info", "runAsUser startupProbe /healthz/leader-election", "scc:privileged is-default-class"},
		// By default, and after an upgrade that reuses values, the chart needs no further CRD.
		{"snapshots.default=true", "CSIVolumeGroupSnapshot=false", "groupsnapshot.storage cbt.storage tokenreviews"},
		{"snapshots.groups=null,snapshots.metadata=null,sidecars.snapshotMetadata=null", "CSIVolumeGroupSnapshot=false", "groupsnapshot.storage cbt.storage"},
		{"snapshots.groups=true", "CSIVolumeGroupSnapshot=true --resync-period VolumeGroupSnapshotClass", "cbt.storage is-default-class"},
		{"snapshots.metadata.enabled=true,snapshots.metadata.tlsSecretName=own,snapshots.metadata.caCert=-----BEGIN CERTIFICATE-----",
			`"own" LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t csi-snapshot-metadata:`, "kubernetes.io/tls groupsnapshot.storage"},
		{"openshift=true", "scc:privileged runAsNonRoot serviceAccount:", "runAsUser runAsGroup"},
		{"node.configureMultipath=false,node.trimInterval=0s", "--configure-multipath=false --trim-interval=0s", ""},
		{"image.tag=0.3.0", "/healthz/leader-election", newFlags + `"probe"`},
		// What "helm upgrade --reuse-values" makes of an installation of 0.3.0.
		{"probes=null,openshift=null,snapshots.default=null,controller.metricsPort=null,node.trimInterval=null,node.configureMultipath=null",
			"runAsUser", newFlags + "Probe"},
	} {
		out := must(t, helm, "template", chart, "--kube-version", "1.31.0", "--set", "api={https://gw:8443},image.repository=r,"+c.values)
		mentions(t, out, strings.Fields(c.present)...)
		for _, text := range strings.Fields(c.absent) {
			if strings.Contains(out, text) {
				t.Errorf("with %s, the chart has %s", c.values, text)
			}
		}
	}
}
