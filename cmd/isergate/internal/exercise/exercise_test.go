package exercise

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/iser/verbs"
)

func FuzzParseHost(f *testing.F) {
	own := scratch{Machine: 1, Expires: 2, Random: 0xab}.host(uuid.Nil.String())
	for _, host := range []string{own, own + "0", own[len(hostPrefix):], strings.Replace(own, "ab", "AB", 1), ""} {
		if _, _, ok := parseHost(host); ok != (host == own) {
			f.Errorf("%q: %v", host, ok)
		}
		f.Add(host)
	}
	f.Fuzz(func(t *testing.T, host string) {
		if s, volume, ok := parseHost(host); ok && host != hostPrefix+s.name()+"."+volume {
			t.Errorf("%q is taken for %s", host, s.name())
		}
	})
}

func TestDiskChecksReadsAndBoundsWrites(t *testing.T) {
	d, err := newDisk(1<<20, block)
	data, zeros := bytes.Repeat([]byte{1}, block), make([]byte, block)
	if err != nil || d.beginWrite(block) != nil || !errors.Is(d.beginWrite(1), errBudget) {
		t.Fatal("the limit is not exact", err)
	}
	d.endWrite(3, data)
	if d.check(3, data) != nil || d.check(4, zeros) != nil || d.check(3, zeros) == nil || d.check(4, data) == nil {
		t.Error("a read is misjudged")
	}
	if got := d.verified.Load(); got != block {
		t.Errorf("%d bytes count as verified, but only one written block was read intact", got)
	}
}

func TestLimitingPart(t *testing.T) {
	for part, r := range map[string]Rate{
		"bucket":       {ReadMBps: 1000, WriteMBps: 500, UploadMBps: 50, uploadCap: 400},
		"destage.rate": {ReadMBps: 1000, WriteMBps: 500, UploadMBps: 50, uploadCap: 52},
		"journal":      {ReadMBps: 1000, WriteMBps: 100, UploadMBps: 90},
		"network":      {ReadMBps: 110, WriteMBps: 100, UploadMBps: 90},
	} {
		if got := limitOf([]Rate{{UploadMBps: 999}, r}); got.Part != part {
			t.Errorf("want %s, got %+v", part, got)
		}
	}
}

func TestPathsOfAPortal(t *testing.T) {
	const address = "127.0.0.1:1"
	for _, c := range []struct{ provider, transports, fabrics, want string }{
		{"", "tcp", "", "tcp"},
		{"", "iser tcp", "iWARP", "tcp iser/iwarp"},
		{"auto", "iser", "RoCE iWARP", "iser/iwarp iser/verbs"},
		{"verbs", "iser", "", "iser/verbs"},
	} {
		n := api.NodeOverview{Status: &api.Status{Portals: []api.Portal{{Listen: "127.0.0.1:2", Redirect: "owner"}, {Listen: address, Provider: c.provider}}}}
		paths, others := pathsOf(n, []api.Path{{Address: address, Transports: strings.Fields(c.transports), Fabrics: strings.Fields(c.fabrics)}}, func(string) bool { return false })
		var got []string
		for _, p := range paths {
			got = append(got, p.transport)
		}
		if strings.Join(got, " ") != c.want || len(others) != 1 {
			t.Errorf("%v: %v and %v", c, got, others)
		}
	}
	if !verbs.Built {
		if _, err := new(run).login(t.Context(), path{address, overVerbs}); !errors.As(err, new(notTested)) {
			t.Errorf("in a build without verbs: %v", err)
		}
	}
}

func TestReportWithoutStepsFailsAndHidesSecrets(t *testing.T) {
	r := run{Options: Options{Secrets: []string{"", "hunter2"}}}
	r.record("retention", doctor.Warning, "key hunter2 is refused", "")
	if r.finish(t.Context()); r.report.Result != Failed || r.report.Count(NotTested) != 5 || strings.Contains(fmt.Sprint(r.report), "hunter2") {
		t.Errorf("%+v", r.report)
	}
}

func TestAccessCountsReachableNodes(t *testing.T) {
	if got := describeAccess([]api.NodeOverview{{Reachable: true}, {}, {Reachable: true}}); got != "role admin; 2 of 3 nodes reachable" {
		t.Error(got)
	}
}
