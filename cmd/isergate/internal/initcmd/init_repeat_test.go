package initcmd

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitetest"
)

func TestInitRenewsTheFilesOfANodeWithANewDisk(t *testing.T) {
	t.Chdir(t.TempDir())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(name, text string) { must(os.WriteFile(name, []byte(text), 0o600)) }
	for _, name := range cli.CredentialVariables {
		t.Setenv(name, "")
	}
	start := func(c config.Config) *gateway.Node {
		n, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)})
		must(err)
		return n
	}
	site := sitetest.Config(t)
	site.Encryption.KeyFile = t.TempDir() + "/key"
	write(site.Encryption.KeyFile, strings.Repeat("1", 64))
	lost := start(site)
	clitest.Shell{T: t, API: "unix:" + site.API.Socket}.OK("config set deletion_delay=9d")
	clitest.Shell{T: t, API: "unix:" + site.API.Socket}.OK("volume create a --size 1MiB")
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if s, _ := gateway.ReadSiteSetup(t.Context(), site.Bucket.URL, site.Encryption, ""); s.Files["site-settings.json"] != nil {
			break
		} else if time.Now().After(deadline) {
			t.Fatal("the site has not recorded its settings")
		}
	}

	// The node's files are older than the site's settings and keys.
	data := sitetest.Config(t).DataDir
	must(os.Mkdir("a", 0o700))
	configure := func(dataDir string) {
		write("a/isergate.yaml", "name: own\ndata_dir: "+dataDir+"\nportals: [127.0.0.2:3999]\nbucket: {url: "+site.Bucket.URL+"}\n"+
			"cache: {journal: 256MiB, read_cache: 80MiB}\nignore_site_settings: [cache.read_cache]\n")
	}
	write("a/site-settings.json", `{"deletion_delay": "1h"}`)
	write("a/credentials", "[default]\naws_access_key_id = revoked\naws_secret_access_key = revoked\n")
	write("a/environment", "NO_PROXY=store\nAWS_ACCESS_KEY_ID=revoked\n")
	write("a/master.key", strings.Repeat("2", 64))
	write("new.env", "AWS_ACCESS_KEY_ID=new\nAWS_SECRET_ACCESS_KEY=new\n")
	renew := func(more ...string) error {
		var out strings.Builder
		root := clitest.Tree(&out, &out)
		root.SetArgs(append([]string{"init", "--dir", "a", "--bucket", site.Bucket.URL, "--key-file", site.Encryption.KeyFile,
			"--existing-site", "--credentials-file", "new.env", "--journal", "256MiB"}, more...))
		return root.ExecuteContext(t.Context())
	}
	refused := func(why string, more ...string) {
		t.Helper()
		before := contentsOf("a")
		if err := renew(more...); err == nil || !strings.Contains(err.Error(), why) || !maps.Equal(before, contentsOf("a")) {
			t.Fatalf("want a refusal with %q that changes no file: %v", why, err)
		}
	}
	must(lost.Stop(t.Context()))
	configure(site.DataDir)
	refused("has volumes")
	configure(data)
	write("a/isergate.yaml.mounts", filepath.Dir(data)+"\n")
	refused("not mounted")
	must(os.Remove("a/isergate.yaml.mounts"))

	own, err := config.Load("a/isergate.yaml", config.Flags{})
	must(err)
	own.Portals = site.Portals
	empty := start(own) // as the service does after the reboot; it adopts the outdated settings
	refused("is running")
	must(empty.Stop(t.Context()))
	refused("no bucket", "--bucket", "file://"+t.TempDir())
	refused("1MiB", "--journal", "1MiB")

	for range 2 { // it can be repeated
		must(renew())
		c, _, err := loadWithSite("a/isergate.yaml")
		must(err)
		if c.DeletionDelay != 9*24*time.Hour || c.Name != "own" || c.DataDir != data || c.Portals[0].Listen != "127.0.0.2:3999" || c.Cache.ReadCache != 80<<20 {
			t.Errorf("%+v", c)
		}
		files := contentsOf("a")
		if strings.Contains(files["credentials"], "revoked") || files["environment"] != "NO_PROXY=store\n" || files["master.key"] != strings.Repeat("1", 64) {
			t.Errorf("%q", files)
		}
	}
	if kept, _ := filepath.Glob("a/replaced-*/master.key"); len(kept) != 1 || contentsOf(filepath.Dir(kept[0]))["master.key"] != strings.Repeat("2", 64) {
		t.Errorf("the former master key is in %q", kept)
	}
	start(own)
	clitest.Shell{T: t, API: "unix:" + own.API.Socket}.OK("config show deletion_delay", "9 days")
}

func contentsOf(dir string) map[string]string {
	all := map[string]string{}
	paths, _ := filepath.Glob(dir + "/*")
	for _, path := range paths {
		text, _ := os.ReadFile(path)
		all[filepath.Base(path)] = string(text)
	}
	return all
}

func TestInitIfNotExists(t *testing.T) {
	t.Chdir(t.TempDir())
	line := "--if-not-exists --journal 256MiB --read-cache 64MiB --zone a --deletion-delay 7d --encrypt --set scrub.read_period=6m --bucket file://" + t.TempDir()
	initialize := func(more, secret string) (string, error) {
		for _, name := range cli.CredentialVariables {
			t.Setenv(name, "")
		}
		t.Setenv("AWS_ACCESS_KEY_ID", "id")
		t.Setenv("AWS_SECRET_ACCESS_KEY", secret)
		return clitest.InitIn(t, "a", "", strings.Fields(line+more)...)
	}
	said, err := initialize("", "hidden")
	for _, want := range []string{"warning: scrub.read_period: 6m", "scrub.read_period: 6 minutes", "deletion_delay: 7 days", "encryption.default: yes"} {
		if err != nil || !strings.Contains(said, want) {
			t.Fatalf("want %q: %v\n%s", want, err, said)
		}
	}
	before := contentsOf("a")
	for _, same := range []string{"", " --deletion-delay 1w --witness=false --address 127.0.0.1 --key-file a/master.key --credentials-file a/credentials"} {
		if said, err := initialize(same, "hidden"); err != nil || !strings.Contains(said, clitest.Unchanged) {
			t.Errorf("%q: %v\n%s", same, err, said)
		}
	}
	if err := os.WriteFile("key", []byte(strings.Repeat("1", 64)), 0o600); err != nil {
		t.Fatal(err)
	}
	for other, want := range map[string]string{
		"/other": "bucket.url", " --zone b": `cluster.zone is "a", not "b"`, " --encrypt=false": "encryption.default", " --witness": "cluster.witness",
		" --address 127.0.0.2": "portals", " --cluster-address 127.0.0.2": "cluster.listen", " --api-port 1": "api.listen", " --data-dir b": "data_dir",
		" --set cost.egress_per_gib=1": "cost.egress_per_gib", " --set memroy=1": "unknown key", " --webhook https://example.com/hidden": "webhook.url",
		" --key-file key": "master keys", " --join -": "truncated token", "": "S3 key",
	} {
		if _, err := initialize(other, "hidden2"); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: got %v, want %q", other, err, want)
		}
	}
	if !maps.Equal(before, contentsOf("a")) {
		t.Error("a repeated run has changed the files")
	}
}

func TestInitAfterAMistypedPrefix(t *testing.T) {
	t.Chdir(t.TempDir())
	c := sitetest.Config(t)
	c.Encryption.KeyFile = t.TempDir() + "/key"
	if err := os.WriteFile(c.Encryption.KeyFile, []byte(strings.Repeat("1", 64)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	clitest.Shell{T: t, API: "unix:" + c.API.Socket}.OK("volume create a --size 1MiB")
	for deadline := time.Now().Add(time.Minute); !gateway.HoldsSite(t.Context(), c.Bucket.URL); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the site has written no record")
		}
	}
	initialize := func(bucket string, more ...string) error {
		_, err := clitest.InitIn(t, "a", "", append(more, "--journal", "256MiB", "--read-cache", "64MiB", "--key-file", c.Encryption.KeyFile, "--bucket", bucket)...)
		return err
	}
	mistyped := "file://" + t.TempDir()
	if err := initialize(mistyped, "--existing-site"); err == nil || len(contentsOf("a")) > 0 {
		t.Fatalf("--existing-site: %v", err)
	}
	if err := initialize(mistyped); err != nil {
		t.Fatal(err)
	}
	before := contentsOf("a")
	refused := func(when, bucket string) {
		if err := initialize(bucket); err == nil || !maps.Equal(before, contentsOf("a")) {
			t.Fatalf("%s, the files must stay: %v", when, err)
		}
	}
	refused("after a second mistake", "file://"+t.TempDir())
	if err := os.MkdirAll("a-data/catalog", 0o700); err != nil {
		t.Fatal(err)
	}
	refused("once the node has run", c.Bucket.URL)
	if err := os.Remove("a-data/catalog"); err != nil {
		t.Fatal(err)
	}
	err := initialize(c.Bucket.URL)
	after := contentsOf("a")
	if err != nil || !strings.Contains(after["isergate.yaml"], c.Bucket.URL) || after["api.token"] == before["api.token"] {
		t.Fatalf("the correction: %v\n%s", err, after["isergate.yaml"])
	}
	before = after
	refused("after the correction", c.Bucket.URL)
}
