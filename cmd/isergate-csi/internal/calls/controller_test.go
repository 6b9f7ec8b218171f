package calls

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

// hostSpecs are the tests of csi-sanity that connect disks.
const hostSpecs = "Node Service|volume lifecycle"

func TestControllerSanity(t *testing.T) {
	r := newRig(t)
	r.sanity("--ginkgo.skip", hostSpecs+"|GroupController")
	// csi-sanity also succeeds if it skips these, as it does for a plugin without the capability.
	if out := r.sanity("--ginkgo.focus", "GroupController"); !strings.Contains(out, " 6 Passed") {
		t.Errorf("csi-sanity did not run its six group tests:\n%s", out)
	}
}

func TestControllerParameters(t *testing.T) {
	r := newRig(t)
	create := func(request *csi.CreateVolumeRequest, parameters ...string) error {
		request.Parameters = map[string]string{"csi.storage.k8s.io/pvc/name": "data"}
		for _, p := range parameters {
			key, value, _ := strings.Cut(p, "=")
			request.Parameters[key] = value
		}
		return errorOf(r.controller.CreateVolume(t.Context(), request))
	}
	check(t, create(request("gold", mib+1, block(shared)),
		"ack=local", "flush=object", "onUnmet=error", "recoveryPoint=2m", "encrypt=true", "maxIOPS=500", "maxBandwidth=10MiB"))
	v, err := r.gateway.Volume(t.Context(), "k8s-gold")
	check(t, err)
	if v.SizeBytes != 2*mib || v.Policy != (api.Policy{Ack: "local", Flush: "object", OnUnmet: "error", RecoveryPointSeconds: 120}) ||
		!v.Encoding.Encrypted || v.Limits.MaxIOPS != 500 || v.Limits.MaxBytesPerSecond != 10*mib || v.Labels["csi.claim"] != "data" {
		t.Errorf("the volume is %+v", v)
	}
	if got := r.available(); got != quota-2*mib {
		t.Errorf("%d bytes are available", got)
	}

	plain := r.create(request("plain", 2*mib, block(single)))
	r.fails(codes.AlreadyExists, "parameters", create(request("gold", mib+1, block(shared))))
	r.fails(codes.InvalidArgument, "maxIOPS or", create(request("x", mib, block(single)), "encrypted=true"))
	r.fails(codes.InvalidArgument, "whole number", create(request("x", mib, block(single)), "maxIOPS=many"))
	r.fails(codes.InvalidArgument, "soon", create(request("x", mib, block(single)), "ack=soon"))
	r.fails(codes.InvalidArgument, "unencrypted", create(fromVolume(request("x", 2*mib, block(single)), plain), "encrypt=true"))
	r.fails(codes.InvalidArgument, "ext4 or xfs", create(request("x", mib, mounted("ntfs"))))
	r.fails(codes.ResourceExhausted, "quota", create(request("x", quota, block(single))))
	r.fails(codes.ResourceExhausted, "quota", r.expand(plain, quota))
	r.fails(codes.OutOfRange, "at most", create(request("x", 1<<63-1, block(single))))
	sharedFiles := mounted("ext4")
	sharedFiles.AccessMode.Mode = shared
	r.fails(codes.InvalidArgument, "volumeMode Block", create(request("x", mib, sharedFiles)))
	r.finish(v.UUID, plain)
}

func TestControllerChangesSettings(t *testing.T) {
	r := newRig(t)
	has := func(id, want string) {
		t.Helper()
		v, err := r.gateway.Volume(t.Context(), id)
		got := fmt.Sprintln(v.Limits.MaxIOPS, v.Limits.MaxBytesPerSecond, v.History.Seconds, v.Cache.Mode, v.Labels["team"], v.Labels["tier"])
		if err != nil || got != want+"\n" {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	classed := func(name string) *csi.CreateVolumeRequest {
		c := request(name, mib, block(single))
		c.Parameters = map[string]string{"maxIOPS": "100", "maxBandwidth": "1MiB", "history": "1h", "cache": "pinned", "labels": "team=db, tier=none"}
		c.MutableParameters = map[string]string{"maxIOPS": "200", "labels": "tier=silver"}
		return c
	}
	id := r.create(classed("disk"))
	clone := r.create(fromVolume(classed("clone"), id))
	for _, wrong := range []string{"encrypt=true", "temporary=true", "labels=csi.temporary=true", "labels=a b=c", "history=1s", "cache=hot", "iops=1"} {
		key, value, _ := strings.Cut(wrong, "=")
		parameters := map[string]string{"maxIOPS": "999", "labels": "tier=wrong"}
		parameters[key] = value
		r.fails(codes.InvalidArgument, key, r.modify(id, parameters))
	}
	has(id, "200 1048576 3600 pinned db silver")
	has(clone, "200 1048576 3600 pinned db silver")
	check(t, r.modify(id, map[string]string{"maxIOPS": "300", "labels": "tier=gold"}))
	has(id, "300 1048576 3600 pinned db gold")
	check(t, r.modify(id, map[string]string{"maxIOPS": "0", "maxBandwidth": "0", "history": "off", "cache": "auto"}))
	has(id, "0 0 0 auto db gold")

	other := classed("disk")
	other.Parameters["history"] = "2h"
	r.fails(codes.AlreadyExists, "parameters", errorOf(r.controller.CreateVolume(t.Context(), other)))
	r.finish(clone, id)
}

func TestControllerPurgesOnlyTemporaryVolumes(t *testing.T) {
	r := newRig(t, "--purge-after", "7d")
	const uid = "0f8fad5b-d9cb-469f-a165-70867728950e"
	claim := func(name string, temporary bool) *csi.CreateVolumeRequest {
		c := request(name, mib, block(single))
		c.Parameters = map[string]string{"csi.storage.k8s.io/pvc/name": name, "temporary": fmt.Sprint(temporary)}
		return c
	}
	backup, held := r.create(claim("backup", true)), r.create(claim("held", true))
	check(t, r.gateway.DeleteVolume(t.Context(), held, api.DeleteVolume{PurgeAfterSeconds: new(3600.0)})) // by an operator
	kept := []string{held, r.create(fromVolume(claim("copy", false), backup))}
	for _, name := range []string{"db-scratch", "prime-" + uid, "tmp-pvc-" + uid} {
		kept = append(kept, r.create(claim(name, false)))
	}
	temporary := []string{backup, r.create(claim("prime-"+uid+"-scratch", false)), r.create(claim("tmp-source-pvc-"+uid, false))}
	for _, id := range append(temporary, kept...) {
		for range 2 {
			r.retry(func() error { return r.delete(id) })
		}
	}
	for _, id := range temporary {
		r.until("a temporary volume is purged", func() bool { return api.CodeOf(errorOf(r.gateway.Volume(t.Context(), id))) == api.CodeNotFound })
	}
	for _, id := range kept {
		check(t, errorOf(r.gateway.UndeleteVolume(t.Context(), id, api.UndeleteVolume{})))
		check(t, r.gateway.DeleteVolume(t.Context(), id, api.DeleteVolume{Purge: true}))
	}
	r.finish()
}

// An unreachable gateway does not fail the probe, because a restart would not help.
func TestControllerProbe(t *testing.T) {
	r := newRig(t, "--api", "unix:"+t.TempDir()+"/absent")
	probe := func() error {
		return exec.Command(*programs+"/isergate-csi", "probe", "--socket", r.controller.socket).Run()
	}
	check(t, probe())
	r.controller.kill()
	<-r.controller.ended
	if probe() == nil {
		t.Error("the probe passes without a plugin")
	}
}

func TestControllerAttachments(t *testing.T) {
	r := newRig(t)
	id := r.create(request("disk", mib, block(shared)))
	published, err := r.attach(id, thisNode, block(single))
	check(t, err)
	a, err := r.gateway.AttachVolume(t.Context(), id, thisNode, api.AttachVolume{Exclusive: true})
	if err != nil || strings.Contains(fmt.Sprint(published), a.CHAP.Secret) {
		t.Errorf("the publish context reveals the CHAP secret, or: %v", err)
	}
	r.fails(codes.FailedPrecondition, "in use", errorOf(r.attach(id, otherNode, block(single))))
	r.fails(codes.FailedPrecondition, "volume k8s-disk or one of its snapshots is in use", r.delete(id))
	check(t, r.detach(id, thisNode))

	check(t, errorOf(r.attach(id, thisNode, block(shared))))
	published, err = r.attach(id, otherNode, block(shared))
	check(t, err)
	r.fails(codes.InvalidArgument, otherNode, errorOf(r.node.NodeStageVolume(t.Context(),
		&csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: r.dir, VolumeCapability: block(shared), PublishContext: published})))
	check(t, r.detach(id, ""))
	r.finish(id)
}

func TestControllerKeepsDeletedVolumes(t *testing.T) {
	r := newRig(t, "--purge-after", "7d")
	id := r.create(request("disk", mib, block(single)))
	for range 2 {
		check(t, r.delete(id))
	}
	r.fails(codes.NotFound, "", errorOf(r.attach(id, thisNode, block(single))))
	check(t, errorOf(r.gateway.UndeleteVolume(t.Context(), "k8s-disk", api.UndeleteVolume{})))
	check(t, r.gateway.DeleteVolume(t.Context(), id, api.DeleteVolume{Purge: true}))
	r.finish()
}

func TestControllerReloadsToken(t *testing.T) {
	r := newRig(t)
	check(t, os.WriteFile(r.dir+"/token", []byte("expired"), 0o600))
	r.fails(codes.Unauthenticated, "", errorOf(r.controller.GetCapacity(t.Context(), &csi.GetCapacityRequest{})))
	check(t, os.WriteFile(r.dir+"/token", []byte(*token+"\n"), 0o600))
	r.finish()
}

func TestControllerReportsWrongSettings(t *testing.T) {
	junk := t.TempDir() + "/token"
	check(t, os.WriteFile(junk, []byte("junk"), 0o600))
	for want, flags := range map[string][]string{
		"gateway check passed":            {"--prefix", "k8s-a-"},
		"is outside the scope":            {"--prefix", "kube-"},
		"token is missing or wrong":       {"--token-file", junk},
		"the API's certificate authority": {"--ca-file", ""},
		"no gateway is reachable at u":    {"--api", *urls + ",unix:" + junk + ".sock"},
	} {
		r := newRig(t, flags...)
		r.until("the log has "+want, func() bool {
			r.controller.mu.Lock()
			defer r.controller.mu.Unlock()
			return strings.Contains(strings.Join(r.controller.log, "\n"), want)
		})
	}
}

// Each call is killed while each of its requests is in flight, or just after the gateway has
// answered it. It is then repeated.
func TestControllerKilled(t *testing.T) {
	for _, moment := range []string{"sent", "answered"} {
		t.Run(moment, func(t *testing.T) { killController(t, moment) })
	}
}

func killController(t *testing.T, moment string) {
	if *programs == "" {
		t.Skip("run by TestCSI")
	}
	var r *rig
	var left atomic.Int64 // requests until the kill
	ca, err := os.ReadFile(*caFile)
	check(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	upstream, err := url.Parse(strings.Split(*urls, ",")[0])
	check(t, err)
	reach := func(now string, request *http.Request) {
		// The check at the start belongs to no call.
		if now == moment && request.URL.Path != "/v1/whoami" && left.Add(-1) == 0 {
			r.controller.kill()
		}
	}
	proxy := httptest.NewTLSServer(&httputil.ReverseProxy{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}},
		ErrorLog:  log.New(io.Discard, "", 0),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(upstream)
			trace := &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { reach("sent", p.In) }}
			p.Out = p.Out.WithContext(httptrace.WithClientTrace(p.Out.Context(), trace))
		},
		ModifyResponse: func(reply *http.Response) error { reach("answered", reply.Request); return nil },
	})
	t.Cleanup(proxy.Close)
	proxyCA := t.TempDir() + "/ca.pem"
	check(t, os.WriteFile(proxyCA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw}), 0o600))
	r = newRig(t, "--api", proxy.URL, "--ca-file", proxyCA)

	kills := 0
	killUntilDone := func(call func() error) {
		t.Helper()
		for n := int64(1); ; n++ {
			left.Store(n)
			err := call()
			left.Store(0)
			if !r.controller.revive() {
				if code := status.Code(err); code != codes.Aborted && code != codes.Unavailable {
					check(t, err)
				}
				break
			}
			kills++
		}
		r.retry(call)
	}
	interrupted := func(call func() error) {
		t.Helper()
		killUntilDone(call)
		check(t, call()) // a call that has succeeded may be repeated too
	}
	create := func(request *csi.CreateVolumeRequest) (id string) {
		t.Helper()
		interrupted(func() error {
			reply, err := r.controller.CreateVolume(t.Context(), request)
			id = reply.GetVolume().GetVolumeId()
			return err
		})
		return id
	}
	id := create(request("origin", mib, block(single)))
	var snapshot string
	interrupted(func() error {
		reply, err := r.controller.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "snap", SourceVolumeId: id})
		snapshot = reply.GetSnapshot().GetSnapshotId()
		return err
	})
	clone := create(fromVolume(request("clone", mib, block(single)), id))
	interrupted(func() error { return errorOf(r.createGroup("group", id, clone)) })
	group, members := r.group("group", id, clone)
	r.hasSnapshots(3)
	interrupted(func() error { return r.deleteGroup(group, members...) })
	r.hasSnapshots(1)
	interrupted(func() error { return r.expand(id, 3*mib) })
	interrupted(func() error { return r.modify(id, map[string]string{"maxIOPS": "700", "labels": "tier=gold"}) })
	if v, err := r.gateway.Volume(t.Context(), id); err != nil || v.Limits.MaxIOPS != 700 || v.Labels["tier"] != "gold" {
		t.Errorf("after the change: %+v, %v", v, err)
	}
	interrupted(func() error { return errorOf(r.attach(id, thisNode, block(single))) })
	if all, err := r.gateway.Attachments(t.Context(), "", ""); err != nil || len(all) != 1 || all[0].SizeBytes != 3*mib {
		t.Errorf("attachments: %+v, %v", all, err)
	}
	interrupted(func() error { return r.detach(id, thisNode) })
	interrupted(func() error { return r.delete(id) })

	// The snapshot outlives its volume, and the volume made from it outlives the snapshot.
	restored := create(fromSnapshot(request("restored", 2*mib, block(single)), snapshot))
	deleteSnapshot := func() error { return r.deleteSnapshot(snapshot) }
	killUntilDone(deleteSnapshot)
	r.retry(deleteSnapshot) // a repeat gets Aborted while the purge of the deleted volume runs
	if again := r.create(fromSnapshot(request("restored", 2*mib, block(single)), snapshot)); again != restored {
		t.Errorf("a late retry returns volume %s instead of %s", again, restored)
	}
	interrupted(func() error { return r.delete(clone) })
	r.finish(restored)
	if t.Logf("%d kills", kills); kills < 10 {
		t.Error("not every call was killed")
	}
}
