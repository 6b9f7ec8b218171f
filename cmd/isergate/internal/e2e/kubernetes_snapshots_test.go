package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"net"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

// metadataCRD stands in for the resource of external-snapshot-metadata, whose sidecar is not run.
const metadataCRD = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: snapshotmetadataservices.cbt.storage.k8s.io
  annotations: {api-approved.kubernetes.io: unapproved}
spec:
  group: cbt.storage.k8s.io
  scope: Cluster
  names: {kind: SnapshotMetadataService, plural: snapshotmetadataservices}
  versions:
    - {name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}`

// TestLinuxKubernetesGroupSnapshot takes, restores and deletes a group snapshot through the real
// controllers. It needs no guest, because no pod runs.
func TestLinuxKubernetesGroupSnapshot(t *testing.T) {
	testtier.Lab.Only(t)
	programs, site := t.TempDir(), newDriverSite(t)
	buildCSI(t, programs)
	k, g := startKubernetes(t, site), site.start()
	k.apply(metadataCRD + `
---
{apiVersion: v1, kind: Node, metadata: {name: n1, labels: {csi.isergate.io/node: "true"}}}
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n1},
  spec: {drivers: [{name: csi.isergate.io, nodeID: "iqn.2004-10.com.example:n1", topologyKeys: [csi.isergate.io/node]}]}}`)
	logs, _ := k.installChart(programs, g.scopedToken("k8s-", "1GiB"), "--set", "snapshots.groups=true,snapshots.metadata.enabled=true")
	k.checkMetadataService()

	provision := func(name, source string) {
		k.apply(claim(name, "8Mi", "accessModes: [ReadWriteOnce]"+source))
		k.kubectl("annotate", "pvc", name, "volume.kubernetes.io/selected-node=n1") // in place of a pod
		k.awaitField("pvc "+name, "{.status.phase}", "Bound")
	}
	for _, name := range []string{"data", "log", "other"} {
		provision(name, "")
	}
	k.kubectl("label", "pvc", "data", "log", "app=db")
	k.apply(`{apiVersion: groupsnapshot.storage.k8s.io/v1, kind: VolumeGroupSnapshot, metadata: {name: nightly},
  spec: {source: {selector: {matchLabels: {app: db}}}}}`)
	k.kubectl("wait", "-f", k.dir+"/manifest.yaml", "--for", "jsonpath={.status.creationTime}", "--timeout", "5m") // as in the manual
	var taken []api.Snapshot
	if g.get(&taken, "/v1/snapshots"); len(taken) != 2 || taken[0].Group == "" || taken[0].Group != taken[1].Group {
		t.Fatalf("the gateway has the snapshots %+v", taken)
	}
	k.awaitField("volumegroupsnapshot nightly", "{.status.readyToUse}", "true")
	k.awaitField("volumesnapshots", "{.items[*].status.readyToUse}", "true true")
	t.Log("\n" + k.kubectl("get", "volumesnapshots", "-o", "custom-columns=CLAIM:.spec.source.persistentVolumeClaimName,NAME:.metadata.name"))

	member := k.kubectl("get", "volumesnapshots", "-o", `jsonpath={.items[?(@.spec.source.persistentVolumeClaimName=="log")].metadata.name}`)
	origin := "k8s-" + k.kubectl("get", "pvc", "log", "-o", "jsonpath={.spec.volumeName}")
	k.kubectl("delete", "pvc", "data", "log")
	provision("restored", ", dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: "+member+"}")
	v := g.show("k8s-" + k.kubectl("get", "pvc", "restored", "-o", "jsonpath={.spec.volumeName}"))
	if v.Origin == nil || !strings.HasPrefix(v.Origin.Volume, origin) || v.Origin.Snapshot != taken[0].Name {
		t.Errorf("the restored volume is made of %+v, want %s@%s", v.Origin, origin, taken[0].Name)
	}

	k.kubectl("delete", "--wait=false", "volumegroupsnapshot", "nightly")
	k.awaitField("volumegroupsnapshotcontents,volumesnapshots,volumesnapshotcontents", "{.items[*].metadata.name}", "")
	if g.get(&taken, "/v1/snapshots"); len(taken) > 0 {
		t.Errorf("the gateway still has the snapshots %+v", taken)
	}
	requireNothingForbidden(t, logs)
}

// checkMetadataService checks what a backup program and the metadata sidecar need from the chart.
func (k *kubernetes) checkMetadataService() {
	field := func(object, path string) string {
		return k.kubectl("-n", "isergate", "get", object, "-o", "jsonpath={"+path+"}")
	}
	decoded := func(object, path string) []byte {
		text, err := base64.StdEncoding.DecodeString(field(object, path))
		if err != nil {
			k.t.Fatal(err)
		}
		return text
	}
	const service, name = "snapshotmetadataservice/csi.isergate.io", "isergate-csi-snapshot-metadata"
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(decoded(service, ".spec.caCert"))
	k.helm("upgrade", "--reuse-values") // which must keep the certificate
	pair, err := tls.X509KeyPair(decoded("secret/"+name, `.data.tls\.crt`), decoded("secret/"+name, `.data.tls\.key`))
	if err != nil {
		k.t.Fatal(err)
	}
	host, port, _ := net.SplitHostPort(field(service, ".spec.address"))
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: authorities, DNSName: host}); err != nil {
		k.t.Error(err)
	}
	if host != name+".isergate.svc" || port != field("service/"+name, ".spec.ports[0].port") {
		k.t.Errorf("the address %s:%s is not that of the Service", host, port)
	}
	for _, request := range []string{
		"get " + service, "create tokenreviews", "create subjectaccessreviews",
		"get volumesnapshots", "get volumesnapshotcontents", "get volumesnapshotclasses", "list volumesnapshotclasses",
	} {
		k.kubectl(strings.Fields("auth can-i -A --as system:serviceaccount:isergate:isergate-csi-controller " + request)...)
	}
}
