package e2e

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// kubernetes is a control plane on this machine's loopback. Its one node is a guest.
type kubernetes struct {
	t     *testing.T
	tools string // see .ci/kubernetes
	dir   string
	site  *driverSite // whose certificate the API server shares
	port  int
	token string // of the administrator
	admin string // kubeconfig
}

func startKubernetes(t *testing.T, site *driverSite) *kubernetes {
	k := &kubernetes{
		t: t, tools: strings.TrimSpace(must(t, repoRoot+"/.ci/kubernetes")), dir: t.TempDir(), site: site, port: freePort(t), token: rand.Text(),
	}
	k.admin = k.kubeconfig("admin", "127.0.0.1", k.token)
	etcd, peer := "http://"+freeAddress(t), "http://"+freeAddress(t)
	k.start(nil, k.tool("etcd"), "--data-dir", k.dir+"/etcd", "--unsafe-no-fsync", "--listen-client-urls", etcd, "--advertise-client-urls", etcd,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)
	k.start(nil, k.tool("kube-apiserver"), "--etcd-servers", etcd, "--bind-address", "127.0.0.1", "--secure-port", fmt.Sprint(k.port),
		"--advertise-address", lab.Host, "--endpoint-reconciler-type", "none", "--service-cluster-ip-range", "10.96.0.0/24",
		"--tls-cert-file", site.ca(), "--tls-private-key-file", site.key(), "--authorization-mode", "RBAC", "--allow-privileged",
		"--token-auth-file", k.write("tokens.csv", k.token+",admin,admin,system:masters\n"),
		"--service-account-key-file", site.ca(), "--service-account-signing-key-file", site.key(), "--service-account-issuer", "https://localhost")
	k.await("ok", "get", "--raw", "/readyz")
	common := []string{"--kubeconfig", k.admin, "--secure-port", "0", "--leader-elect=false"}
	k.start(nil, k.tool("kube-controller-manager"), append(common, "--root-ca-file", site.ca(), "--node-monitor-grace-period", "10m",
		"--flex-volume-plugin-dir", k.dir+"/flex")...)
	k.start(nil, k.tool("kube-scheduler"), common...)
	k.kubectl("apply", "-k", k.tools+"/crd")
	k.start(nil, k.tool("snapshot-controller"), "--kubeconfig", k.admin)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := exec.Command(k.tool("kubectl"), "--kubeconfig", k.admin, "--cache-dir", k.dir, "get", "-A", "pods,pvc,volumeattachments,events").CombinedOutput()
			t.Logf("%s", out)
		}
	})
	return k
}

func (k *kubernetes) tool(name string) string { return filepath.Join(k.tools, "bin", name) }

func (k *kubernetes) write(name, text string) string {
	k.t.Helper()
	file := filepath.Join(k.dir, name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		k.t.Fatal(err)
	}
	return file
}

func (k *kubernetes) kubeconfig(name, host, token string) string {
	ca, _ := json.Marshal([]byte(fileText(k.t, k.site.ca()))) // base64; never fails
	return k.write(name+".kubeconfig", fmt.Sprintf(`
clusters: [{name: c, cluster: {server: "https://%s:%d", certificate-authority-data: %s}}]
users: [{name: u, user: {token: %q}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c`, host, k.port, ca, token))
}

// start runs a program until the test ends, and returns the file with its output.
func (k *kubernetes) start(env []string, program string, args ...string) string {
	k.t.Helper()
	log, err := os.Create(filepath.Join(k.dir, filepath.Base(program)+".log"))
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, log, log
	if err := errors.Join(err, cmd.Start(), log.Close()); err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() {
		_, _ = cmd.Process.Kill(), cmd.Wait()
		if text := fileText(k.t, log.Name()); k.t.Failed() {
			k.t.Logf("end of %s:\n%s", filepath.Base(log.Name()), text[max(0, len(text)-1500):])
		}
	})
	return log.Name()
}

func (k *kubernetes) kubectlArgs(args []string) []string {
	return append([]string{"--kubeconfig", k.admin, "--cache-dir", k.dir}, args...)
}

func (k *kubernetes) kubectl(args ...string) string {
	k.t.Helper()
	return strings.TrimSpace(must(k.t, k.tool("kubectl"), k.kubectlArgs(args)...))
}

func (k *kubernetes) apply(manifest string) {
	k.t.Helper()
	k.kubectl("create", "--validate=false", "-f", k.write("manifest.yaml", "---\n"+manifest)) // older releases read a leading { as JSON
}

// await repeats a kubectl command until it prints want.
func (k *kubernetes) await(want string, args ...string) {
	k.t.Helper()
	start := time.Now()
	for {
		r := execute(k.t, nil, k.tool("kubectl"), k.kubectlArgs(args)...)
		if r.code == 0 && strings.TrimSpace(r.stdout) == want {
			k.t.Logf("%.0f s: kubectl %s: %s", time.Since(start).Seconds(), strings.Join(args, " "), want)
			return
		}
		if time.Since(start) > labtest.Limit {
			k.t.Fatalf("kubectl %q prints %q %s, want %q", args, r.stdout, r.stderr, want)
		}
		time.Sleep(2 * time.Second) // kubectl is costly
	}
}

// awaitField waits until a JSONPath template has a value.
func (k *kubernetes) awaitField(object, template, want string) {
	k.t.Helper()
	k.await(want, append(strings.Fields("get "+object), "-o", "jsonpath="+template)...)
}

// image writes a container image with one program, in Docker's format.
func (k *kubernetes) image(name, program string, entrypoint ...string) string {
	pack := func(files map[string]string) string {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, name := range slices.Sorted(maps.Keys(files)) {
			err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))})
			if _, writeErr := w.Write([]byte(files[name])); err != nil || writeErr != nil {
				k.t.Fatal(err, writeErr)
			}
		}
		_ = w.Close() // writes to memory
		return b.String()
	}
	layer := pack(map[string]string{filepath.Base(program): fileText(k.t, program)})
	return k.write(name+".tar", pack(map[string]string{
		"layer.tar": layer,
		"config.json": fmt.Sprintf(`{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]},
			"config": {"Entrypoint": ["%s"], "Env": ["PATH=/usr/sbin:/usr/bin"]}}`, sha256.Sum256([]byte(layer)), strings.Join(entrypoint, `","`)),
		"manifest.json": fmt.Sprintf(`[{"Config": "config.json", "RepoTags": ["localhost/%s:1"], "Layers": ["layer.tar"]}]`, name),
	}))
}

// bootNode starts the node n1, with the image localhost/busybox:1 and the given ones.
func (k *kubernetes) bootNode(images ...string) *labtest.Guest {
	guest := bootGuest(k.t, lab.Options{MemoryMiB: 2048, Packages: []string{"containerd", "runc"}})
	guest.Run(`
initiator
modprobe -a dm-multipath dm-service-time scsi_dh_alua loop
/lib/systemd/systemd-udevd --daemon 2>/dev/null
multipathd
mount -t cgroup2 none /sys/fs/cgroup
for dir in /var/lib/kubelet /var/lib/containerd /var/log; do mkdir -p $dir; mount -t tmpfs none $dir; done
mount --make-rshared /
mkdir -p /etc/cni/net.d /etc/containerd
echo 0123456789abcdef0123456789abcdef >/etc/machine-id
: >/etc/resolv.conf
echo '{"cniVersion": "1.0.0", "name": "lo", "plugins": [{"type": "loopback"}]}' >/etc/cni/net.d/lo.conflist
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/busybox:1"
disable_apparmor = true
END
cat >/run/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
evictionHard: {memory.available: 10Mi}
makeIPTablesUtilChains: false
enableServer: false
localStorageCapacityIsolation: false
syncFrequency: 15s
END
containerd >/var/log/containerd.log 2>&1 &`)
	guest.Upload(k.tool("kubelet"), "/var/lib/kubelet/kubelet")
	guest.Upload(k.kubeconfig("node", lab.Host, k.token), "/run/kubeconfig")
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		k.t.Fatal(err)
	}
	for _, image := range append(images, k.image("busybox", busybox, "/busybox", "sleep", "1d")) {
		guest.Upload(image, "/tmp/image.tar")
		guest.Run("until_true 120 test -S /run/containerd/containerd.sock; ctr -n k8s.io images import /tmp/image.tar")
	}
	guest.Run(`
chmod +x /var/lib/kubelet/kubelet
/var/lib/kubelet/kubelet --config /run/kubelet.yaml --kubeconfig /run/kubeconfig --hostname-override n1 --node-ip ` + lab.Address + ` >/var/log/kubelet.log 2>&1 &`)
	return guest
}
