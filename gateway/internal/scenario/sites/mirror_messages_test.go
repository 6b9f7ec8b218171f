package sites

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

func TestRemoveMirrorActsOnTheNamedOne(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	urls := map[string]string{}
	for _, name := range []string{"off", "off2", "off3"} {
		m, err := n.AddMirror(ctx, api.AddMirror{Name: name, URL: "file://" + t.TempDir()})
		NoError(t, err)
		urls[name] = m.URL
	}
	for _, name := range []string{"off", "off3", "off2"} {
		NoError(t, n.RemoveMirror(ctx, name))
		status, err := n.Status(ctx)
		NoError(t, err)
		want := fmt.Sprintf("mirror %s is no longer updated; its objects remain in %s", name, urls[name])
		if !slices.ContainsFunc(status.Events, func(e api.Event) bool { return e.Text == want }) {
			t.Errorf("no event %q in %+v", want, status.Events)
		}
	}
}

func TestMirrorStaysWhileVolumesNeedItsCredentials(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	CreateVolume(t, n, Lettered)
	url := AddMirror(t, n)
	WaitMirror(t, n)
	NoError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	AwaitDeletions(t, n)
	NoError(t, ErrorOf(n.RestoreVolume(ctx, api.RestoreVolume{From: url, Volume: "v"})))
	NoError(t, ErrorOf(n.Parts.Catalog.Update(func(s *catalog.State) error {
		s.Mirrors[0].AccessKey, s.Mirrors[0].SecretKey = catalog.Secret("key"), catalog.Secret("secret")
		return nil
	})))
	WantCode(t, n.RemoveMirror(ctx, "second"), api.CodeConflict, "need its credentials")
}

func TestRefusedSwitchNamesEveryVolumeThatLacksData(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		write := func(name string, letter byte) {
			owner, v := Served(t, name, nodes...)
			WriteLetter(t, v, letter)
			uploaded(t, owner, name)
		}
		create := func(n *Node, name string) {
			r := Lettered
			r.Name = name
			NoError(t, ErrorOf(n.CreateVolume(ctx, r)))
			write(name, 'a')
		}
		for i, name := range []string{"one", "intact", "two"} {
			create(nodes[i], name)
		}
		n := nodes[0]
		url := AddMirror(t, n)
		WaitMirror(t, n)
		Quotas.Store(url, int64(0))
		write("one", 'b')
		write("two", 'b')
		write("two", 'c')
		LoseBucket(t, n.Parts.Buckets.Main)
		NoError(t, ErrorOf(n.ChangeMirror(ctx, "second", api.ChangeMirror{DeleteAfterSeconds: new(61.0)})))
		for _, n := range nodes { // the change empties the queues
			Until(t, "the node has the change", func() bool { return n.Parts.Catalog.State().Mirrors[0].DeleteAfter.Seconds() == 61 })
			NoError(t, ErrorOf(n.Mirrors(ctx)))
		}
		Quotas.Delete(url)

		_, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
		for _, text := range []string{"2 volumes", "\n  one: the mirror ends at LSN 2 of 3, and lacks writes made between 20", "\n  two: the mirror ends at LSN 2 of 4", "--allow-loss"} {
			WantCode(t, err, api.CodeConflict, text)
		}
		if strings.Contains(err.Error(), "intact") || slices.ContainsFunc(n.Parts.Catalog.State().Volumes, func(v catalog.Volume) bool { return v.Bucket == url }) {
			t.Errorf("an intact volume was named or switched: %v", err)
		}
	})
}

func TestRestoreTellsVolumesOfOneNameApart(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	purged := CreateVolume(t, n, Lettered)
	WriteLetter(t, purged, 'a')
	url := AddMirror(t, n)
	WaitMirror(t, n)
	NoError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	AwaitDeletions(t, n)
	current := CreateVolume(t, n, Lettered)
	WriteLetter(t, current, 'b')
	WaitMirror(t, n)

	_, err := n.RestoreVolume(ctx, api.RestoreVolume{From: url, Volume: "v"})
	WantCode(t, err, api.CodeConflict, "UUID")
	lines := strings.Split(err.Error(), "\n")
	if len(lines) != 3 || !strings.Contains(lines[1], current.ID.String()) || !strings.Contains(lines[1], "this site has it as v") ||
		!strings.Contains(lines[2], purged.ID.String()) || !strings.Contains(lines[2], "last write 20") || strings.Contains(lines[2], "this site") {
		t.Errorf("the error: %v", err)
	}

	_, err = n.RestoreVolume(ctx, api.RestoreVolume{From: "second", Volume: "v"})
	WantCode(t, err, api.CodeInvalid, url)
	_, err = n.Restorable(ctx, "second")
	WantCode(t, err, api.CodeInvalid, url)
	_, err = n.MapLUN(ctx, "iqn.2026-11.com.example:t", api.MapLUN{Volume: "v@s", From: "second"})
	WantCode(t, err, api.CodeInvalid, url)
}

func TestAddMirrorExplainsWhatTheStoreRefuses(t *testing.T) {
	t.Parallel()
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, "<Error><Code>InvalidAccessKeyId</Code></Error>")
	}))
	t.Cleanup(store.Close)
	n := StartNode(t, NodeConfig(t))
	for endpoint, text := range map[string]string{
		store.URL: "check the keys from --credentials-file",
		strings.Replace(store.URL, "http", "https", 1): "does not speak TLS",
	} {
		_, err := n.AddMirror(t.Context(), api.AddMirror{Name: "m", URL: "s3://second/p?region=r&endpoint=" + endpoint, ChangeMirror: api.ChangeMirror{
			Credentials: &api.MirrorCredentials{AccessKeyID: "AKIAWRONG", SecretAccessKey: "wrong"},
		}})
		WantCode(t, err, api.CodeUnavailable, text)
		if endpoint == store.URL && len(err.Error()) > 300 {
			t.Errorf("too long: %v", err)
		}
	}
}

func TestMirrorPrefixMustNotOverlapItsSource(t *testing.T) {
	t.Parallel()
	n := StartNode(t, NodeConfig(t))
	store := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(store.Close)
	const overlaps, passes = "overlaps", "no volume uses" // the latter is the next check
	for _, c := range [][3]string{
		{"first/p", "first/p", overlaps},
		{"first/p", "first/p/sub", overlaps},
		{"first/p/sub", "first/p", overlaps},
		{"first", "first/p", overlaps},
		{"first/p", "first", overlaps},
		{"first/p", "first/p2", passes},
		{"first/p", "second/p/sub", passes},
	} {
		url := func(path string) string { return "s3://" + path + "?endpoint=" + store.URL }
		if _, err := n.AddMirror(t.Context(), api.AddMirror{Name: "m", Source: url(c[0]), URL: url(c[1])}); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("from %s to %s: %v, want %q", c[0], c[1], err, c[2])
		}
	}
}

func TestMirrorUploadOptionsNeedLevel5(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 1, Level: 4})
		second := w.NewBucket("second")
		NoError(w.T, ErrorOf(s.Client().AddMirror(w.T.Context(), api.AddMirror{Name: "plain", URL: w.NewBucket("third").URL})))
		for _, r := range []api.ChangeMirror{{SSE: new("AES256")}, {StorageClass: new("STANDARD_IA")}} {
			WantConflict(w.T, ErrorOf(s.Client().AddMirror(w.T.Context(), api.AddMirror{Name: "far", URL: second.URL, ChangeMirror: r})), "finalize")
			WantConflict(w.T, ErrorOf(s.Client().ChangeMirror(w.T.Context(), "plain", r)), "finalize")
		}
	})
}
