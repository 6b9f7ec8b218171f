package main

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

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
	for _, name := range credentialVariables {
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
	shell{t: t, api: "unix:" + site.API.Socket}.ok("config set deletion_delay=9d")
	shell{t: t, api: "unix:" + site.API.Socket}.ok("volume create a --size 1MiB")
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
		root := (&cli{stdout: &out, stderr: &out}).command()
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
	shell{t: t, api: "unix:" + own.API.Socket}.ok("config show deletion_delay", "9 days")
}
