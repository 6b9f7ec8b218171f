package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/testtier"
)

func TestRemoveMirrorActsOnTheNamedOne(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	urls := map[string]string{}
	for _, name := range []string{"off", "off2", "off3"} {
		m, err := n.AddMirror(ctx, api.AddMirror{Name: name, URL: "file://" + t.TempDir()})
		noError(t, err)
		urls[name] = m.URL
	}
	for _, name := range []string{"off", "off3", "off2"} {
		noError(t, n.RemoveMirror(ctx, name))
		status, err := n.Status(ctx)
		noError(t, err)
		want := fmt.Sprintf("mirror %s is no longer updated; its objects remain in %s", name, urls[name])
		if !slices.ContainsFunc(status.Events, func(e api.Event) bool { return e.Text == want }) {
			t.Errorf("no event %q in %+v", want, status.Events)
		}
	}
}

func TestMirrorStaysWhileVolumesNeedItsCredentials(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	createVolume(t, n, lettered)
	url := addMirror(t, n)
	waitMirror(t, n)
	noError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	awaitDeletions(t, n)
	noError(t, errorOf(n.RestoreVolume(ctx, api.RestoreVolume{From: url, Volume: "v"})))
	noError(t, errorOf(n.catalog.Update(func(s *catalog.State) error {
		s.Mirrors[0].AccessKey, s.Mirrors[0].SecretKey = catalog.Secret("key"), catalog.Secret("secret")
		return nil
	})))
	wantCode(t, n.RemoveMirror(ctx, "second"), api.CodeConflict, "need its credentials")
}

func TestRefusedSwitchNamesEveryVolumeThatLacksData(t *testing.T) {
	testtier.SlowUnderRace(t)
	inSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := startCluster(t, 3)
		write := func(name string, letter byte) {
			owner, v := served(t, name, nodes...)
			writeLetter(t, v, letter)
			uploaded(t, owner, name)
		}
		create := func(n *Node, name string) {
			r := lettered
			r.Name = name
			noError(t, errorOf(n.CreateVolume(ctx, r)))
			write(name, 'a')
		}
		for i, name := range []string{"one", "intact", "two"} {
			create(nodes[i], name)
		}
		n := nodes[0]
		url := addMirror(t, n)
		waitMirror(t, n)
		quotas.Store(url, int64(0))
		write("one", 'b')
		write("two", 'b')
		write("two", 'c')
		loseBucket(t, n.buckets.Main)
		noError(t, errorOf(n.ChangeMirror(ctx, "second", api.ChangeMirror{DeleteAfterSeconds: new(61.0)})))
		for _, n := range nodes { // the change empties the queues
			until(t, "the node has the change", func() bool { return n.catalog.State().Mirrors[0].DeleteAfter.Seconds() == 61 })
			noError(t, errorOf(n.Mirrors(ctx)))
		}
		quotas.Delete(url)

		_, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
		for _, text := range []string{"2 volumes", "\n  one: the mirror ends at LSN 2 of 3, and lacks writes made between 20", "\n  two: the mirror ends at LSN 2 of 4", "--allow-loss"} {
			wantCode(t, err, api.CodeConflict, text)
		}
		if strings.Contains(err.Error(), "intact") || slices.ContainsFunc(n.catalog.State().Volumes, func(v catalog.Volume) bool { return v.Bucket == url }) {
			t.Errorf("an intact volume was named or switched: %v", err)
		}
	})
}

func TestRestoreTellsVolumesOfOneNameApart(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	purged := createVolume(t, n, lettered)
	writeLetter(t, purged, 'a')
	url := addMirror(t, n)
	waitMirror(t, n)
	noError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	awaitDeletions(t, n)
	current := createVolume(t, n, lettered)
	writeLetter(t, current, 'b')
	waitMirror(t, n)

	_, err := n.RestoreVolume(ctx, api.RestoreVolume{From: url, Volume: "v"})
	wantCode(t, err, api.CodeConflict, "UUID")
	lines := strings.Split(err.Error(), "\n")
	if len(lines) != 3 || !strings.Contains(lines[1], current.ID.String()) || !strings.Contains(lines[1], "this site has it as v") ||
		!strings.Contains(lines[2], purged.ID.String()) || !strings.Contains(lines[2], "last write 20") || strings.Contains(lines[2], "this site") {
		t.Errorf("the error: %v", err)
	}

	_, err = n.RestoreVolume(ctx, api.RestoreVolume{From: "second", Volume: "v"})
	wantCode(t, err, api.CodeInvalid, url)
	_, err = n.Restorable(ctx, "second")
	wantCode(t, err, api.CodeInvalid, url)
	_, err = n.MapLUN(ctx, "iqn.2026-11.com.example:t", api.MapLUN{Volume: "v@s", From: "second"})
	wantCode(t, err, api.CodeInvalid, url)
}

func TestAddMirrorExplainsWhatTheStoreRefuses(t *testing.T) {
	t.Parallel()
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, "<Error><Code>InvalidAccessKeyId</Code></Error>")
	}))
	t.Cleanup(store.Close)
	n := startNode(t, testConfig(t))
	for endpoint, text := range map[string]string{
		store.URL: "check the keys from --credentials-file",
		strings.Replace(store.URL, "http", "https", 1): "does not speak TLS",
	} {
		_, err := n.AddMirror(t.Context(), api.AddMirror{Name: "m", URL: "s3://second/p?region=r&endpoint=" + endpoint, ChangeMirror: api.ChangeMirror{
			Credentials: &api.MirrorCredentials{AccessKeyID: "AKIAWRONG", SecretAccessKey: "wrong"},
		}})
		wantCode(t, err, api.CodeUnavailable, text)
		if endpoint == store.URL && len(err.Error()) > 300 {
			t.Errorf("too long: %v", err)
		}
	}
}

func TestMirrorPrefixMustNotOverlapItsSource(t *testing.T) {
	t.Parallel()
	n := startNode(t, testConfig(t))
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
	runWorld(t, 1, func(w *simWorld) {
		s := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 1, level: 4})
		second := w.newBucket("second")
		noError(w.t, errorOf(s.client().AddMirror(w.t.Context(), api.AddMirror{Name: "plain", URL: w.newBucket("third").url})))
		for _, r := range []api.ChangeMirror{{SSE: new("AES256")}, {StorageClass: new("STANDARD_IA")}} {
			wantConflict(w.t, errorOf(s.client().AddMirror(w.t.Context(), api.AddMirror{Name: "far", URL: second.url, ChangeMirror: r})), "finalize")
			wantConflict(w.t, errorOf(s.client().ChangeMirror(w.t.Context(), "plain", r)), "finalize")
		}
	})
}
