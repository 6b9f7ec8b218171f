package e2e

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab/labtest"
)

const chart = repoRoot + "/deploy/kubernetes/isergate-csi"

// installChart installs the chart. The node plugin runs from its DaemonSet. The controller's pod is
// too heavy for the guest, so its containers run here, with their arguments and service account.
// It returns the files with their output, and the URLs of their probes and metrics.
func (k *kubernetes) installChart(programs, token string, flags ...string) (logs, pages []string) {
	k.write("token", token)
	k.write("ca.pem", fileText(k.t, k.site.ca()))
	k.write("attach-key", rand.Text()+rand.Text())
	k.kubectl("create", "namespace", "isergate")
	k.kubectl("-n", "isergate", "create", "secret", "generic", "isergate-csi",
		"--from-file", k.dir+"/token", "--from-file", k.dir+"/ca.pem", "--from-file", k.dir+"/attach-key")
	k.helm("install", append(flags, "-f", k.write("values.yaml", `
api: [`+k.site.urls()+`]
image: {repository: localhost/isergate-csi, pullPolicy: Never}
purgeAfter: 0s
snapshots: {default: true}
node: {trimInterval: 20s}
controller: {replicas: 1, metricsPort: 9808, nodeSelector: {absent: "true"}}
storageClasses: [{name: isergate, default: true, parameters: {encrypt: true, maxIOPS: 1000000, history: 1h, cache: auto, labels: team=db}}]`))...)

	const pods = "pods -n isergate -l app.kubernetes.io/component=controller"
	k.awaitField(pods, "{.items[*].status.phase}", "Pending")
	var pod struct {
		Metadata struct{ Name string }
		Spec     struct {
			ServiceAccountName string
			Containers         []struct {
				Name, Image   string
				Args          []string
				LivenessProbe struct {
					HTTPGet struct {
						Path string
						Port int
					}
				}
			}
		}
	}
	if err := json.Unmarshal([]byte(k.kubectl(strings.Fields("get -o jsonpath={.items[0]} "+pods)...)), &pod); err != nil {
		k.t.Fatal(err)
	}
	account := k.kubeconfig("controller", "127.0.0.1", k.kubectl("-n", "isergate", "create", "token", pod.Spec.ServiceAccountName, "--duration", "3h"))
	paths := strings.NewReplacer("=/csi/", "="+k.dir+"/", "=/etc/isergate/", "="+k.dir+"/")
	for _, c := range pod.Spec.Containers {
		if c.Name == "csi-snapshot-metadata" {
			continue // .ci/kubernetes does not build it
		}
		probe, address := c.LivenessProbe.HTTPGet, freeAddress(k.t)
		line := strings.Replace(strings.Join(c.Args, " "), fmt.Sprint("=:", cmp.Or(probe.Port, 9808)), "="+address, 1)
		pages = append(pages, "http://"+address+cmp.Or(probe.Path, "/metrics"))
		program, args := programs+"/isergate-csi", strings.Fields(paths.Replace(line))
		if c.Name != "driver" {
			program, args = k.tool(c.Name), append(args, "--kubeconfig", account)
			_, version, _ := strings.Cut(c.Image, ":")
			mentions(k.t, must(k.t, "go", "version", "-m", program), "\t"+version+"\t")
		}
		logs = append(logs, k.start([]string{"NAMESPACE=isergate", "POD_NAME=" + pod.Metadata.Name}, program, args...))
	}
	return logs, pages
}

func (k *kubernetes) helm(verb string, flags ...string) {
	k.t.Helper()
	must(k.t, "env", append([]string{"HOME=" + k.dir, k.tool("helm"), "--kubeconfig", k.admin, verb, "-n", "isergate", "isergate-csi", chart}, flags...)...)
}

func claim(name, size, more string) string {
	return fmt.Sprintf(`
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, spec: {resources: {requests: {storage: %s}}, %s}}`, name, size, more)
}

// pod runs a script with each claim at /NAME. The claim "disk" is a block device.
func pod(name, script string, claims ...string) string {
	var volumes, mounts string
	for _, c := range claims {
		volumes += fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %[1]s}}, ", c)
		if c != "disk" {
			mounts += fmt.Sprintf("{name: %s, mountPath: /%[1]s}, ", c)
		}
	}
	return fmt.Sprintf(`
---
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: Never
  hostNetwork: true
  automountServiceAccountToken: false
  volumes: [%s]
  containers:
    - name: main
      image: localhost/busybox:1
      imagePullPolicy: Never
      command: [/busybox, sh, -ec, %q]
      volumeMounts: [%s]
      volumeDevices: [{name: disk, devicePath: /disk}]`, name, volumes, "exec >/dev/termination-log 2>&1\n"+script, mounts)
}

// The writer appends numbered lines, each with fsync, until the file "stop" appears.
const writerScript = `
dd if=/dev/urandom of=/files/random bs=64k count=16 conv=fsync status=none
dd if=/files/random of=/disk bs=64k conv=fsync status=none
n=0
until [ -e /files/stop ]; do
	n=$((n + 1))
	echo $n | dd of=/files/log oflag=append conv=notrunc,fsync status=none
	sleep 0.5
done
echo $n $(md5sum </files/random)`

const readerScript = `
for dir in restored clone; do cmp /files/random /$dir/random; done
head -c 1048576 /disk | cmp /files/random
n=$(wc -l </files/log)
seq $n | cmp /files/log
echo $n $(md5sum </files/random)`

// result waits for the end of a pod, and returns what it printed.
func (k *kubernetes) result(pod string) string {
	k.t.Helper()
	k.awaitField("pod "+pod, "{.status.containerStatuses[0].state.terminated.exitCode}", "0")
	return k.kubectl("get", "pod", pod, "-o", "jsonpath={.status.containerStatuses[0].state.terminated.message}")
}

// TestLinuxKubernetes writes over TCP during a snapshot, a clone, an expansion and a failover, and
// reads everything back over iSER.
func TestLinuxKubernetes(t *testing.T) {
	testtier.Lab.Only(t)
	// Not parallel: beside three other emulated guests, this one misses the kubelet's own deadlines.
	programs, site := t.TempDir(), newDriverSite(t)
	buildCSI(t, programs)
	k := startKubernetes(t, site)
	guest := k.bootNode(k.write("driver.tar", must(t, repoRoot+"/deploy/image", chart+"/../Containerfile", programs, "isergate-csi", "0.0.0", "amd64")))
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := guest.Guest.Run(context.Background(), "tail -n 30 /var/log/kubelet.log /var/log/pods/*/*/*.log; multipath -ll")
			t.Log(out)
		}
	})
	c := site.startForGuest()
	logs, pages := k.installChart(programs, c.all[0].scopedToken("k8s-", "1GiB"))
	k.awaitField("csistoragecapacities -A", "{.items[*].capacity}", "1Gi")
	k.awaitField("daemonset -n isergate isergate-csi-node", "{.status.numberReady}", "1") // the probe has passed

	const once = "accessModes: [ReadWriteOnce]"
	k.apply(claim("files", "32Mi", once) + claim("disk", "8Mi", "accessModes: [ReadWriteMany], volumeMode: Block") +
		pod("writer", writerScript, "files", "disk"))
	k.awaitField("pod writer", "{.status.phase}", "Running")
	files := k.kubectl("get", "pvc", "files", "-o", "jsonpath={.spec.volumeName}")
	mounted := "cd /var/lib/kubelet/pods/*/volumes/kubernetes.io~csi/" + files + "/mount\n"
	writesGoOn := func() {
		t.Helper()
		guest.Run(mounted + `until_true 200 test -s log; until_true 200 grep -qx $(($(wc -l <log) + 3)) log`)
	}
	writesGoOn()
	requirePaths(guest, "iscsi_tcp", 2)
	if v := c.all[0].show("k8s-" + files); !v.Encoding.Encrypted || v.Limits.MaxIOPS != 1000000 || v.Labels["csi.claim"] != "files" ||
		v.Labels["team"] != "db" || v.History.Seconds != 3600 {
		t.Errorf("the volume does not follow its class: %+v", v)
	}
	for _, page := range pages {
		c.until(page+" reports no problem", func() bool {
			r := execute(t, nil, "curl", "-sf", page)
			return r.code == 0 && !strings.Contains(r.stdout, "problem{")
		})
	}
	guest.Run(`until_true 200 awk '{discards += $12} END {exit !discards}' /sys/block/dm-*/stat`)
	if strings.Contains(k.kubectl("get", "--raw", "/apis/storage.k8s.io/v1"), "VolumeAttributesClass") { // since 1.34
		k.apply(`{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: gold},
  driverName: csi.isergate.io, parameters: {maxIOPS: "20000", cache: auto, labels: tier=gold}}`)
		k.kubectl("patch", "pvc", "files", "-p", `{"spec": {"volumeAttributesClassName": "gold"}}`)
		k.awaitField("pvc files", "{.status.currentVolumeAttributesClassName}", "gold")
		c.until("the volume follows its new class", func() bool {
			v := c.all[0].show("k8s-" + files)
			return v.Limits.MaxIOPS == 20000 && v.Labels["tier"] == "gold" && v.Labels["team"] == "db"
		})
	}

	k.apply(`{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: snap},
  spec: {source: {persistentVolumeClaimName: files}}}`)
	k.awaitField("volumesnapshot snap", "{.status.readyToUse}", "true")
	k.kubectl("patch", "pvc", "files", "-p", `{"spec": {"resources": {"requests": {"storage": "96Mi"}}}}`)
	k.kubectl("patch", "pvc", "disk", "-p", `{"spec": {"resources": {"requests": {"storage": "16Mi"}}}}`)
	// The annotation stands in for a pod, so that the clone is made while its origin is written to.
	k.apply(claim("clone", "96Mi", once+", dataSource: {kind: PersistentVolumeClaim, name: files}"))
	k.kubectl("annotate", "pvc", "clone", "volume.kubernetes.io/selected-node=n1")
	k.awaitField("pvc files disk clone", "{.items[*].status.capacity.storage}", "96Mi 16Mi 96Mi")
	guest.Run(mounted + `[ $(df -m --output=size . | tail -1) -gt 80 ]; grep -x 32768 /sys/block/dm-*/size`)

	// For a live migration, a second node attaches the block volume while the first has it.
	disk := k.kubectl("get", "pvc", "disk", "-o", "jsonpath={.spec.volumeName}")
	k.apply(`
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n2},
  spec: {drivers: [{name: csi.isergate.io, nodeID: "iqn.2004-10.com.example:n2"}]}}
---
{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: migration},
  spec: {attacher: csi.isergate.io, nodeName: n2, source: {persistentVolumeName: ` + disk + `}}}`)
	c.until("two nodes have the block volume", func() bool { return len(c.all[0].show("k8s-"+disk).Mappings) == 2 })
	k.kubectl("delete", "volumeattachment", "migration")

	owner := c.owner("k8s-" + files)
	owner.kill()
	start := time.Now()
	writesGoOn()
	t.Logf("%.0f s: the pod writes after a failover", time.Since(start).Seconds())
	owner.start()
	guest.Run(mounted + "touch stop")
	written := k.result("writer")
	k.kubectl("delete", "pod", "writer")
	k.awaitField("volumeattachments", "{.items[*].metadata.name}", "")
	guest.Run(noDisks + "rnic")

	k.apply(claim("restored", "64Mi", once+", dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: snap}") +
		pod("reader", readerScript+"\nuntil [ -e /files/done ]; do sleep 1; done", "files", "restored", "clone", "disk"))
	k.awaitField("pod reader", "{.status.phase}", "Running")
	requirePaths(guest, "iscsi_iser", 4)
	guest.Run(mounted + "touch done")
	if read := k.result("reader"); read != written || !regexp.MustCompile(`^\d+ [0-9a-f]{32} -$`).MatchString(read) {
		t.Errorf("wrote %q over TCP, and read %q over iSER", written, read)
	}
	t.Log("lines and checksum:", written)

	k.kubectl("delete", "--wait=false", "--all", "pods,pvc,volumesnapshots")
	k.awaitField("pv,volumeattachments,volumesnapshotcontents", "{.items[*].metadata.name}", "")
	guest.Run(noDisks)
	c.until("the gateway has no volume", func() bool {
		var volumes []api.Volume
		c.all[0].get(&volumes, "/v1/volumes?deleted=include")
		return len(volumes) == 0
	})
	requireNothingForbidden(t, logs)
}

func requireNothingForbidden(t *testing.T, logs []string) {
	for _, log := range logs {
		if line := regexp.MustCompile(`.*is forbidden.*`).FindString(fileText(t, log)); line != "" {
			t.Errorf("the chart's RBAC rules refused a request: %s", line)
		}
	}
}

const noDisks = `
if compgen -G '/sys/block/dm-*' || compgen -G '/sys/class/scsi_device/*' || compgen -G '/sys/class/iscsi_session/*'; then exit 1; fi
`

// requirePaths requires that each disk has a path to each of three gateways, all with one driver.
func requirePaths(guest *labtest.Guest, driver string, disks int) {
	guest.Run(fmt.Sprintf(`
complete() { local paths=(/sys/block/dm-*/slaves/*); [ ${#paths[@]} = %d ]; }
until_true 120 complete
[ "$(cat /sys/class/iscsi_session/*/device/../scsi_host/*/proc_name | uniq)" = %s ]`, 3*disks, driver))
}
