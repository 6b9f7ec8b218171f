package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// taggedCheckout returns a repository at the tag v1.2.3 that has the release script.
func taggedCheckout(t *testing.T) string {
	testtier.System.Need(t, "git")
	dir := t.TempDir()
	must(t, "install", "-Dt", dir+"/deploy", repoRoot+"/deploy/release", repoRoot+"/deploy/image", repoRoot+"/deploy/Containerfile")
	inCheckout(t, dir, `
mkdir -p cmd/isergate
echo 1.2.3 >cmd/isergate/VERSION
printf '# Changelog\n## 1.2.3\n[New](docs/new.md), [other](https://example.com/)\n## 1.2.2\nOld\n' >CHANGELOG.md
git init; git add .; git commit -m 1; git tag -m 1 v1.2.3`)
	return dir
}

func inCheckout(t *testing.T, dir, script string) {
	t.Helper()
	must(t, "env", "-iC", dir, "PATH="+os.Getenv("PATH"), "EMAIL=test@example.com", "GIT_AUTHOR_NAME=test", "GIT_COMMITTER_NAME=test",
		"bash", "--norc", "-ec", script)
}

func TestDistChecksTheTag(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ mistake, tag, want string }{
		{"", "v1.2.3", ""},
		{"git tag v1.2.4", "v1.2.4", "VERSION is 1.2.3"},
		{"git commit --allow-empty -m 2", "v1.2.3", "does not have the tag"},
		{"echo >>CHANGELOG.md", "v1.2.3", "uncommitted"},
		{"sed -i 's/1.2.3/& (unreleased)/' CHANGELOG.md; git commit -am 2; git tag -f v1.2.3", "v1.2.3", "CHANGELOG.md"},
		{"echo 1.2.3-rc1 >cmd/isergate/VERSION; git commit -am 2; git tag v1.2.3-rc1", "v1.2.3-rc1", "invalid version"},
	} {
		dir := taggedCheckout(t)
		inCheckout(t, dir, c.mistake)
		if r := execute(t, nil, dir+"/deploy/release", "check", c.tag); (r.code == 0) != (c.want == "") || !strings.Contains(r.stderr, c.want) {
			t.Errorf("after %q: %+v, want %q", c.mistake, r, c.want)
		}
	}
}

// fakeGitHub answers the requests that gh makes to create one release.
type fakeGitHub struct {
	mu      sync.Mutex
	refuse  string // requests whose URL contains this fail
	assets  map[string]string
	release struct {
		Tag   string `json:"tag_name"`
		Body  string `json:"body"`
		Draft bool   `json:"draft"`
	}
}

func (g *fakeGitHub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Content-Type", "application/json")
	if g.refuse != "" && strings.Contains(r.URL.String(), g.refuse) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"message": "refused"}`)
		return
	}
	switch r.Method + " " + r.URL.Path {
	case "POST /graphql":
		fmt.Fprint(w, `{"data": {"repository": {"ref": {"id": "tag"}}}}`)
	case "GET /repos/Owner/name/releases":
		_ = json.NewEncoder(w).Encode([]any{g.release})
	case "POST /repos/Owner/name/releases":
		g.assets = map[string]string{}
		fallthrough
	case "PATCH /release":
		_ = json.Unmarshal(body, &g.release)
		fmt.Fprintf(w, `{"url": "http://%s/release", "upload_url": "http://%[1]s/assets"}`, r.Host)
	case "POST /assets":
		g.assets[r.URL.Query().Get("name")] = string(body)
		fmt.Fprint(w, "{}")
	default:
		http.NotFound(w, r)
	}
}

// startRegistry returns the address of an image registry without TLS or logins.
func startRegistry(t *testing.T) string {
	address, dir := freeAddress(t), t.TempDir()
	config := fmt.Appendf(nil, "{version: 0.1, storage: {filesystem: {rootdirectory: %q}}, http: {addr: %q}}", dir, address)
	if err := os.WriteFile(dir+"/config", config, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "docker-registry", "serve", dir+"/config")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	if !poll(2*time.Minute, func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	}) {
		t.Fatal("the registry does not listen")
	}
	return address
}

// TestDistPublishes publishes small stand-ins for the packages, with the real gh and skopeo.
func TestDistPublishes(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	testtier.System.Need(t, "gh", "jq", "skopeo", "docker-registry")
	dir, registry, github := taggedCheckout(t), startRegistry(t), &fakeGitHub{}
	listener, err := net.Listen("unix", dir+"/sock")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() { _ = http.Serve(listener, github) }()
	inCheckout(t, dir, "registry="+registry+`
mkdir -p .config/{gh,containers} dist root/var/lib/isergate isergate-csi
echo "http_unix_socket: $PWD/sock" >.config/gh/config.yml
printf '[[registry]]\nlocation = "%s"\ninsecure = true\n' $registry >.config/containers/registries.conf
for image in isergate{,-csi}:{amd64,arm64}; do
	deploy/image deploy/Containerfile root ${image%:*} 1.2.3 ${image#*:} >dist/${image/:/-1.2.3-image-}.tar
done
echo "repository: \"$registry/owner/isergate-csi\"" >isergate-csi/values.yaml
tar -czf dist/isergate-csi-1.2.3.tgz isergate-csi
cd dist; sha256sum * >SHA256SUMS`)
	publish := func(owner, refuse, want string) {
		t.Helper()
		github.mu.Lock()
		github.refuse = refuse
		github.mu.Unlock()
		r := execute(t, nil, "env", "-i", "PATH="+os.Getenv("PATH"), "HOME="+dir, "REGISTRY_AUTH_FILE="+dir+"/auth.json", "XDG_RUNTIME_DIR="+dir,
			"GH_HOST=github.localhost", "GH_TOKEN=test", "GH_NO_UPDATE_NOTIFIER=1", "GH_REPO=Owner/name", "REGISTRY="+registry+"/"+owner,
			dir+"/deploy/release", "publish", "v1.2.3")
		if (r.code == 0) != (want == "") || !strings.Contains(r.stderr, want) {
			t.Fatalf("%+v, want %q", r, want)
		}
	}
	inspect := func(name, arch string) result {
		return execute(t, nil, "skopeo", "--override-arch", arch, "inspect", "--no-creds", "--tls-verify=false", "--config", "docker://"+registry+"/owner/"+name+":1.2.3")
	}

	inCheckout(t, dir, "echo '{}' >auth.json; touch dist/isergate-stale")
	publish("Owner", "", "differs from its SHA256SUMS")
	inCheckout(t, dir, "rm dist/isergate-stale")
	publish("other", "", "the same REGISTRY")
	publish("Owner", "/releases", "403")
	mentions(t, inspect("isergate", "amd64").stderr, "manifest unknown")
	publish("Owner", "SHA256SUMS", "403") // must leave at most a draft
	publish("Owner", "", "")
	publish("Owner", "", "already published")

	for _, name := range []string{"isergate", "isergate-csi"} {
		for _, arch := range []string{"amd64", "arm64"} {
			mentions(t, inspect(name, arch).stdout, `"architecture": "`+arch)
		}
	}
	github.mu.Lock()
	defer github.mu.Unlock()
	for name := range strings.FieldsSeq(must(t, "ls", dir+"/dist")) {
		if github.assets[name] != fileText(t, filepath.Join(dir, "dist", name)) {
			t.Errorf("%s was not uploaded intact", name)
		}
	}
	if want := "\n[New](https://github.com/Owner/name/blob/v1.2.3/docs/new.md), [other](https://example.com/)\n"; !strings.HasSuffix(github.release.Body, want) {
		t.Errorf("the notes are %q, want them to end in %q", github.release.Body, want)
	}
}
