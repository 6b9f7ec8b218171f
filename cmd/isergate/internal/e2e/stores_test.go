package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/s3test"
)

// realStore is a self-hosted store, and the directory of its administrator.
type realStore struct {
	*s3test.Server
	t      *testing.T
	dir    string
	blocks []string // of the guide: the bucket, and a key by the IAM API, on MinIO and on Ceph
}

func TestStores(t *testing.T) {
	testtier.Lab.Need(t, "bash", "radosgw")
	t.Setenv("PATH", strings.TrimSpace(must(t, repoRoot+"/.ci/stores"))+"/bin:"+os.Getenv("PATH"))
	for _, kind := range []s3test.Kind{s3test.MinIO, s3test.SeaweedFS, s3test.Radosgw} {
		t.Run(string(kind), func(t *testing.T) {
			s := realStore{s3test.New(t, kind), t, t.TempDir(), fenced(manualSection(t, guidePage, "Create the bucket"), "bash")}
			run := func(name string, test func(realStore)) {
				t.Run(name, func(t *testing.T) { s.t = t; test(s) })
			}
			run("walk", realStore.walk)
			run("versioned", func(s realStore) { s.theft("versioned") })
			run("locked", func(s realStore) { s.theft("locked") })
			if kind == s3test.Radosgw {
				run("later versions", realStore.enableVersionsLater)
			}
		})
	}
}

// shell runs commands with a key, and without the machine's own settings for the clients.
func (s realStore) shell(key *s3test.Server, script string) string {
	s.t.Helper()
	alias := strings.Replace(s.Endpoint, "//", "//"+s.AccessKey+":"+s.SecretKey+"@", 1)
	env := append(key.Env(), "AWS_ENDPOINT_URL="+s.Endpoint, "AWS_DEFAULT_REGION="+s.Region, "AWS_PAGER=",
		"AWS_CONFIG_FILE="+os.DevNull, "AWS_SHARED_CREDENTIALS_FILE="+os.DevNull, "AWS_REQUEST_CHECKSUM_CALCULATION=when_required",
		"MC_CONFIG_DIR="+s.dir+"/mc", "MC_HOST_store="+alias, "MC_UPDATE=off")
	return runManual(s.t, s.dir, "unset AWS_PROFILE AWS_ENDPOINT_URL_S3 AWS_SESSION_TOKEN\n"+script, env...)
}

// createBucket follows the guide, and leaves the policy in policy.json.
func (s realStore) createBucket(name, layout string) (url string) {
	url = s.URL(name, "site1")
	block := strings.Replace(s.blocks[0], "--create-bucket-configuration LocationConstraint=eu-central-1", "", 1)
	s.shell(s.Server, fillGuide("", block, map[string]string{"NAME": name, "BUCKET": url, "LAYOUT": layout}))
	return url
}

// createKey follows the guide to make a key for a bucket, which is named after its layout. script,
// unless it is empty, ends with a command that prints another policy.
func (s realStore) createKey(name, bucket, script string) *s3test.Server {
	if script != "" && s.Kind != s3test.Radosgw {
		s.shell(s.Server, script+" >policy.json")
	}
	key := &s3test.Server{Endpoint: s.Endpoint, Region: s.Region, AccessKey: name, SecretKey: name + "-secret"}
	switch s.Kind {
	case s3test.MinIO:
		s.shell(s.Server, fillGuide("", strings.ReplaceAll(s.blocks[2], "isergate", name), map[string]string{"S3_KEY": key.AccessKey, "S3_SECRET": key.SecretKey}))
	case s3test.Radosgw:
		if err := s.AddKey(s.t.Context(), key.AccessKey, key.SecretKey); err != nil {
			s.t.Fatal(err)
		}
		block := strings.Replace(s.blocks[3], "user/isergate", "user/"+name, 1)
		if script != "" {
			block = script + block[strings.Index(block, " --principal"):]
		}
		s.shell(s.Server, fmt.Sprintf("NAME=%s BUCKET='%s' LAYOUT=%s\n%s", bucket, s.URL(bucket, "site1"), bucket, block))
	default:
		s.shell(s.Server, strings.TrimSpace(strings.ReplaceAll(s.blocks[1], "isergate", name))+" --output json >key.json")
		var created struct {
			AccessKey struct{ AccessKeyId, SecretAccessKey string }
		}
		if err := json.Unmarshal([]byte(fileText(s.t, s.dir+"/key.json")), &created); err != nil {
			s.t.Fatal(err)
		}
		key.AccessKey, key.SecretKey = created.AccessKey.AccessKeyId, created.AccessKey.SecretAccessKey
	}
	return key
}

// initNode runs "isergate init", and starts the node.
func (s realStore) initNode(key *s3test.Server, url string, flags ...string) *gatewayProcess {
	g := newGatewayOn(s.t, url, "")
	g.env, g.args = key.Env(), []string{"serve", "--config", filepath.Join(g.dir, "etc", "isergate.yaml")}
	flags = append([]string{"init", "--bucket", url, "--dir", filepath.Join(g.dir, "etc"), "--data-dir", g.data(),
		"--address", "127.0.0.1", "--journal", "256MiB", "--read-cache", "64MiB"}, flags...)
	for _, name := range []string{"api", "cluster", "dashboard", "metrics", "portal"} {
		flags = append(flags, "--"+name+"-port", fmt.Sprint(freePort(s.t)))
	}
	g.run(flags...)
	return g.start()
}

// theft sets a site up by the guide. Its key then destroys all that it can, and the site is rebuilt.
func (s realStore) theft(layout string) {
	t, url := s.t, s.createBucket(layout, layout)
	key, extends := s.createKey(layout+"-site", layout, ""), layout == "locked" && s.Kind == s3test.MinIO
	g := s.initNode(key, url, "--encrypt", "--set", fmt.Sprint("bucket.extend_locks=", extends), "--set", fmt.Sprint("bucket.single_writer=", s.Kind == s3test.Radosgw))
	g.run("volume", "import", g.noise(1, 4<<20), "db", "--format", "raw")
	g.run("snapshot", "create", "db", "first")
	g.run("volume", "gc", "db", "--grace", "0", "--wait")
	content, masterKey := g.run("volume", "export", "db", "-"), filepath.Join(g.dir, "etc", "master.key")
	doctor := g.try("doctor", "--config", g.args[2]).stdout
	mentions(t, doctor, "versioning keeps deleted objects for 10 days", "the store has refused to let it delete one", "credentials given to this command")
	if regexp.MustCompile(`(?m)^(retention|restore|versions) +[^o ]`).MatchString(doctor) {
		t.Errorf("doctor finds fault with the guide's bucket:\n%s", doctor)
	}
	if extends {
		mentions(t, doctor, "this key can extend locks")
		g.env = s.createKey("no-extension", layout, fmt.Sprintf("isergate bucket policy '%s' --layout versioned", url)).Env()
		mentions(t, g.try("doctor", "--config", g.args[2]).stdout, "this key cannot extend locks", "allow s3:PutObjectRetention")
	} else if layout == "locked" {
		mentions(t, doctor, "ends 20 days after its upload")
	}
	g.env = s.Env()
	mentions(t, g.try("doctor", "--config", g.args[2]).stdout, "this key can delete old versions")
	g.env = key.Env()
	if !poll(2*time.Minute, func() bool {
		return strings.Contains(g.try("recovery", "drill", url, "--key-file", masterKey).stdout, "1 volume")
	}) {
		t.Fatal("the bucket has no record of the volume")
	}
	g.kill()
	if extends {
		s.checkLockBound(key, layout)
	}
	at := time.Now().Truncate(time.Second).Add(2 * time.Second)
	time.Sleep(time.Until(at) + time.Second)
	if refused, err := key.Wipe(t.Context(), layout); err != nil || refused == 0 {
		t.Fatalf("%d versions were kept: %v", refused, err)
	}
	if r := g.try("recovery", "drill", url, "--key-file", masterKey); r.code == exitOK {
		t.Fatalf("the bucket is still intact:\n%s", r.stdout)
	}

	copied := s.URL(layout, "restored")
	manual := strings.ReplaceAll(manualSection(t, disasterPage, "Restore a bucket as it was"), "\n   ", "\n")
	steps := fenced(strings.ReplaceAll(manual, "2026-12-29 13:00", at.Format(time.RFC3339)), "sh")
	setUp := fmt.Sprintf("BUCKET='%s' NEW_BUCKET='%s'\ncp %s master.key\n", url, copied, masterKey)
	s.shell(s.createKey(layout+"-reader", layout, setUp+`isergate bucket policy "$BUCKET" --read-only`), setUp+steps[0])
	key = s.createKey(layout+"-new", layout, setUp+strings.TrimSpace(quotedCommand(t, disasterPage, "Restore a bucket as it was", "isergate bucket policy")))
	if s.Kind == s3test.Radosgw { // the destination has versions too
		steps[1] = strings.TrimSpace(steps[1]) + " --single-writer"
	}
	s.shell(key, setUp+steps[1])
	next := s.initNode(key, copied, "--key-file", masterKey, "--existing-site")
	next.run("recovery", "rebuild", "--force") // without watching the bucket for 15 seconds
	if next.run("volume", "export", "db", "-") != content || next.run("volume", "export", "db@first", "-") != content {
		t.Error("the rebuilt volume or its snapshot differs")
	}
}

// checkLockBound has the key ask for a lock of 21 days, and then in both ways for one of a year.
func (s realStore) checkLockBound(key *s3test.Server, bucket string) {
	s.shell(key, `object="--bucket `+bucket+` --key site1/probe/bound"
lock() { aws s3api put-object-retention $object --retention "Mode=COMPLIANCE,RetainUntilDate=$(date -ud "$1" +%FT%TZ)"; }
denied() { if "$@" 2>said; then return 1; fi; grep AccessDenied said; }
aws s3api put-object $object --body policy.json
lock '21 days'
denied lock '1 year'
denied aws s3api put-object $object --body policy.json --checksum-algorithm CRC32 \
  --object-lock-mode COMPLIANCE --object-lock-retain-until-date "$(date -ud '1 year' +%FT%TZ)"`)
}

// walk lists directories that stores sort differently, with a page that ends in each.
func (s realStore) walk() {
	t, ctx := s.t, s.t.Context()
	b, err := objectstore.Open(ctx, s.createBucket("walked", "versioned"), objectstore.Options{Credentials: s.Credentials()})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	var puts errgroup.Group
	puts.SetLimit(8)
	seen := map[string]int{}
	for dir, count := range map[string]int{"checkpoint": 1010, "checkpoint-part": 1010, "log": 3} {
		for i := range count {
			key := fmt.Sprintf("volumes/v/%s/%04d", dir, i)
			seen[key] = 0
			puts.Go(func() error {
				return objectstore.WithRetry(b, objectstore.RetryOptions{}).PutIfAbsent(ctx, key, []byte("x"))
			})
		}
	}
	if err := puts.Wait(); err != nil {
		t.Fatal(err)
	}
	err = objectstore.Walk(ctx, b, "", objectstore.StandardRetries(), func(page []objectstore.Info) error {
		for _, o := range page {
			seen[o.Key]++
		}
		return nil
	})
	wrong := 0
	for key, times := range seen {
		if times != 1 {
			wrong++
			err = fmt.Errorf("%s was listed %d times", key, times)
		}
	}
	if err != nil {
		t.Errorf("%d keys are wrong: %v", wrong, err)
	}
}

// enableVersionsLater enables versioning while a site runs. Ceph then ignores conditional writes, so
// the site must report that, and must work again once it is declared a single writer.
func (s realStore) enableVersionsLater() {
	url := s.createBucket("plain", "plain")
	key := s.createKey("plain-site", "plain", "")
	g := s.initNode(key, url)
	g.run("volume", "import", g.noise(1, 1<<20), "db", "--format", "raw")
	content, other := g.run("volume", "export", "db", "-"), newGatewayOn(s.t, url, smallCache)
	other.env = key.Env()
	other.start()
	s.shell(s.Server, "aws s3api put-bucket-versioning --bucket plain --versioning-configuration Status=Enabled")
	const lost = "lost its conditional writes"
	other.fails(exitFailed, lost, "volume", "restore", "--from", url, "--volume", "db", "--force")
	reported := func() bool { return strings.Contains(g.try("problem", "list").stdout, lost) }
	if !poll(3*time.Minute, reported) {
		s.t.Fatal("no problem has opened")
	}
	g.kill()
	if g.start().run("volume", "export", "db", "-") != content || !poll(time.Minute, reported) {
		s.t.Error("after a restart, the volume differs or the problem is gone")
	}
	g.run("config", "set", "bucket.single_writer=true")
	g.kill()
	g.start().run("snapshot", "create", "db", "later")
	g.run("volume", "wait", "db", "--level", "object")
	if !poll(time.Minute, func() bool { return !reported() }) {
		s.t.Error("the problem stays for a single writer")
	}
}
