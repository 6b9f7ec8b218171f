package calls

import (
	"bufio"
	"crypto/rand"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

var (
	programs = flag.String("programs", "", "directory with isergate-csi and csi-sanity")
	urls     = flag.String("api", "", "API addresses")
	caFile   = flag.String("ca", "", "file with the API's certificate")
	token    = flag.String("token", "", "token for the prefix k8s- that may pin, with a quota of 4 GiB")
	sockets  = flag.String("sockets", "", "addresses of the nodes' own sockets")
	delayed  = flag.Bool("delayed", false, "the gateway has a deletion delay, so deleted volumes remain")
)

const (
	mib   = 1 << 20
	quota = 4 << 30

	single = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	shared = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER

	thisNode  = "iqn.2004-10.com.example:guest" // as in iser/lab
	otherNode = "iqn.2004-10.com.example:other"
)

func block(mode csi.VolumeCapability_AccessMode_Mode) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
		AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
	}
}

func mounted(kind string) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: single},
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: kind}},
	}
}

// plugin is a process of the driver.
type plugin struct {
	csi.ControllerClient
	csi.NodeClient
	t      *testing.T
	socket string
	args   []string
	conn   *grpc.ClientConn
	ended  chan struct{}

	mu     sync.Mutex // guards what follows
	pid    int        // 0 once killed
	log    []string
	onStep func(step string)
}

func (p *plugin) start() {
	p.t.Helper()
	cmd := exec.Command(filepath.Join(*programs, "isergate-csi"), p.args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stderr, err := cmd.StderrPipe()
	check(p.t, err)
	check(p.t, cmd.Start())
	listening := make(chan struct{})
	p.mu.Lock()
	p.pid, p.ended = cmd.Process.Pid, make(chan struct{})
	p.mu.Unlock()
	go func() {
		defer close(p.ended)
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			p.mu.Lock()
			p.log = append(p.log, lines.Text())
			onStep := p.onStep
			p.mu.Unlock()
			if _, step, found := strings.Cut(lines.Text(), "msg=step "); found && onStep != nil {
				onStep(step)
			} else if strings.Contains(lines.Text(), "msg=listening") {
				close(listening)
			}
		}
		_ = cmd.Wait() // it is always killed
	}()
	select {
	case <-listening:
	case <-p.ended:
		p.t.Fatal("the driver did not start")
	}
	p.conn, err = grpc.NewClient("unix://"+p.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(p.t, err)
	p.ControllerClient, p.NodeClient = csi.NewControllerClient(p.conn), csi.NewNodeClient(p.conn)
}

// kill ends the process and its children, as the end of a container does.
func (p *plugin) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pid != 0 {
		_ = syscall.Kill(-p.pid, syscall.SIGKILL) // it may have ended
		p.pid = 0
	}
}

// logged counts the steps that mention text.
func (p *plugin) logged(text string) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, line := range p.log {
		if strings.Contains(line, "msg=step") && strings.Contains(line, text) {
			n++
		}
	}
	return n
}

// revive starts the process again if it was killed, and reports whether it was.
func (p *plugin) revive() bool {
	p.mu.Lock()
	killed := p.pid == 0
	p.mu.Unlock()
	if killed {
		<-p.ended
		check(p.t, p.conn.Close())
		p.start()
	}
	return killed
}

// restart starts the process again with more flags.
func (p *plugin) restart(flags ...string) {
	p.kill()
	p.args = append(p.args, flags...)
	p.revive()
}

// rig has a controller, a node plugin, and a direct client of the gateway.
type rig struct {
	*testing.T
	dir              string
	gateway          *api.Client
	controller, node *plugin
}

// newRig passes its flags to the controller. The test must leave no volume or attachment behind.
func newRig(t *testing.T, flags ...string) *rig {
	if *programs == "" {
		t.Skip("run by TestCSI and TestLinuxCSI")
	}
	dir, err := os.MkdirTemp("", "csi") // short: a socket's path is limited
	check(t, err)
	r := &rig{T: t, dir: dir}
	check(t, os.WriteFile(dir+"/key", []byte(rand.Text()+rand.Text()), 0o600))
	check(t, os.WriteFile(dir+"/token", []byte(*token), 0o600))
	r.gateway, err = api.NewFailoverClient(strings.Split(*urls, ","), api.ClientOptions{Token: *token, CAFile: *caFile})
	check(t, err)
	t.Cleanup(func() {
		if !t.Failed() { // a volume may still be mounted in it
			check(t, os.RemoveAll(dir))
		}
	})
	r.controller = r.run("controller", append([]string{"--api", *urls, "--ca-file", *caFile, "--token-file", dir + "/token", "--purge-after", "0s"}, flags...)...)
	check(t, os.WriteFile(dir+"/initiator", []byte("# comment\nInitiatorName="+thisNode), 0o600))
	r.node = r.run("node", "--initiator-file", dir+"/initiator")
	return r
}

// nodes returns a client of each gateway node, with an administrator's rights.
func (r *rig) nodes() (all []*api.Client) {
	for address := range strings.SplitSeq(*sockets, ",") {
		node, err := api.NewFailoverClient([]string{address}, api.ClientOptions{})
		check(r.T, err)
		r.Cleanup(node.Close)
		all = append(all, node)
	}
	return all
}

func (r *rig) run(role string, flags ...string) *plugin {
	p := &plugin{t: r.T, socket: filepath.Join(r.dir, role+".sock")}
	p.args = append([]string{role, "--socket", p.socket, "--attach-key-file", r.dir + "/key", "--log-level", "debug"}, flags...)
	r.Cleanup(func() {
		p.kill()
		<-p.ended
		if r.Failed() {
			r.Logf("end of the %s's log:\n%s", role, strings.Join(p.log[max(0, len(p.log)-40):], "\n"))
		}
	})
	p.start()
	return p
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (r *rig) fails(code codes.Code, text string, err error) {
	r.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		r.Errorf("got %v, want %v with %q", err, code, text)
	}
}

func (r *rig) until(what string, ok func() bool) {
	r.Helper()
	for end := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			r.Fatalf("timed out: %s", what)
		}
	}
}

// retry repeats a call as Kubernetes does: while its error is not final.
func (r *rig) retry(call func() error) {
	r.Helper()
	for pause := 100 * time.Millisecond; ; pause *= 2 {
		err := call()
		if code := status.Code(err); code != codes.Unavailable && code != codes.Aborted || pause > 10*time.Second {
			check(r.T, err)
			return
		}
		r.Logf("retrying: %v", err)
		time.Sleep(pause)
	}
}

func request(name string, size int64, c *csi.VolumeCapability) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{Name: name, CapacityRange: &csi.CapacityRange{RequiredBytes: size}, VolumeCapabilities: []*csi.VolumeCapability{c}}
}

func fromVolume(r *csi.CreateVolumeRequest, id string) *csi.CreateVolumeRequest {
	r.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: id}}}
	return r
}

func fromSnapshot(r *csi.CreateVolumeRequest, id string) *csi.CreateVolumeRequest {
	r.VolumeContentSource = &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: id}}}
	return r
}

func (r *rig) create(request *csi.CreateVolumeRequest) (id string) {
	r.Helper()
	r.retry(func() error {
		reply, err := r.controller.CreateVolume(r.Context(), request)
		id = reply.GetVolume().GetVolumeId()
		return err
	})
	return id
}

func (r *rig) delete(id string) error {
	return errorOf(r.controller.DeleteVolume(r.Context(), &csi.DeleteVolumeRequest{VolumeId: id}))
}

func (r *rig) attach(id, node string, c *csi.VolumeCapability) (map[string]string, error) {
	reply, err := r.controller.ControllerPublishVolume(r.Context(), &csi.ControllerPublishVolumeRequest{VolumeId: id, NodeId: node, VolumeCapability: c})
	return reply.GetPublishContext(), err
}

func (r *rig) detach(id, node string) error {
	return errorOf(r.controller.ControllerUnpublishVolume(r.Context(), &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node}))
}

func (r *rig) expand(id string, size int64) error {
	return errorOf(r.controller.ControllerExpandVolume(r.Context(), &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: size}}))
}

func (r *rig) modify(id string, parameters map[string]string) error {
	return errorOf(r.controller.ControllerModifyVolume(r.Context(), &csi.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: parameters}))
}

// finish deletes volumes, and requires that the gateway has nothing left.
func (r *rig) finish(ids ...string) {
	r.Helper()
	for _, id := range ids {
		r.retry(func() error { return r.delete(id) })
	}
	attachments, err := r.gateway.Attachments(r.Context(), "", "")
	if err != nil || len(attachments) > 0 {
		r.Fatalf("attachments are left: %+v, %v", attachments, err)
	}
	r.until("all volumes are purged and the quota is free", func() bool {
		volumes, err := r.gateway.Volumes(r.Context())
		volumes = slices.DeleteFunc(volumes, func(v api.Volume) bool { return *delayed && v.Trash != nil })
		return err == nil && len(volumes) == 0 && r.available() == quota
	})
}

func (r *rig) available() int64 {
	r.Helper()
	reply, err := r.controller.GetCapacity(r.Context(), &csi.GetCapacityRequest{})
	check(r.T, err)
	return reply.GetAvailableCapacity()
}

// sanity runs csi-sanity, and returns what it prints.
func (r *rig) sanity(flags ...string) string {
	r.Helper()
	check(r.T, os.WriteFile(r.dir+"/mutable.yaml", []byte(`maxIOPS: "100000"`), 0o600))
	out, err := exec.Command(filepath.Join(*programs, "csi-sanity"), append([]string{
		"--csi.testvolumemutableparameters", r.dir + "/mutable.yaml",
		"--csi.endpoint", r.node.socket, "--csi.controllerendpoint", r.controller.socket,
		"--csi.mountdir", r.dir + "/target", "--csi.stagingdir", r.dir + "/staging",
		"--csi.testvolumesize", "16777216", "--csi.testvolumeexpandsize", "33554432",
		"--ginkgo.no-color", "--ginkgo.seed=1", "--ginkgo.fail-on-empty", "--ginkgo.silence-skips",
	}, flags...)...).CombinedOutput()
	if err != nil {
		r.Fatalf("csi-sanity: %v\n%s", err, out)
	}
	r.Logf("csi-sanity: %s", out[strings.LastIndex(string(out), "\nRan "):])
	r.finish()
	return string(out)
}
