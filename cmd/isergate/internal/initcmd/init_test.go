package initcmd

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

func TestInitChoosesPrices(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_ENDPOINT_URL", "")
	document := func(bucket, from string) ([]byte, config.Config, string) { // it contacts no store
		s := newSetup(new(cli.Env), pflag.NewFlagSet("init", pflag.ContinueOnError))
		err := s.flags.Parse([]string{"--bucket", bucket, "--from", from, "--cluster-port", fmt.Sprint(1000 + len(from))})
		if err == nil {
			err = s.fetchShared(t.Context(), nil)
		}
		text, c, invalid := s.document()
		if err != nil || invalid != nil {
			t.Fatal(bucket, err, invalid)
		}
		return text, c, s.priced
	}
	const at = "s3://bucket?endpoint=https://"
	for _, want := range []struct {
		bucket, says string
		egress, days float64
	}{
		{"s3://bucket?region=eu-central-1", "built-in ones for Amazon S3 Standard", 0.09, 365},
		{at + "s3.eu-west-1.amazonaws.com", "Amazon S3 Standard", 0.09, 365},
		{at + "storage.googleapis.com", "Google", 0.12, 365},
		{at + "account.R2.cloudflarestorage.com.", "R2", 0, 90},
		{at + "s3.us-west-004.backblazeb2.com", "B2", 0.01, 365},
		{at + "fsn1.your-objectstorage.com", "Hetzner Object Storage (unconfirmed", 0.0012, 365},
		{at + "s3.wasabisys.com", "Wasabi", 0, 90},
		{at + "s3.wasabisys.com.example.net", "unknown", 0.09, 365},
		{at + "10.0.0.5:9000", "self-hosted", 0, 90},
		{at + "minio:9000", "self-hosted", 0, 90},
		{"file:///srv/bucket", "local bucket", 0, 90},
	} {
		text, c, said := document(want.bucket, "")
		if *c.Cost.EgressPerGiB != want.egress || c.Scrub.ReadPeriod.Hours() != 24*want.days || !strings.Contains(said, want.says) {
			t.Errorf("%s: %s\n%s", want.bucket, said, text)
		}
		first := t.TempDir()
		for _, name := range []string{"isergate.yaml", "master.key", "api.token"} {
			if err := os.WriteFile(filepath.Join(first, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if text, further, _ := document("", first); !reflect.DeepEqual(further.Cost, c.Cost) || further.Scrub != c.Scrub {
			t.Errorf("%s: a further node has\n%s", want.bucket, text)
		}
	}
}

func TestInitDescribesWhatWasSet(t *testing.T) {
	for set, says := range map[string]string{
		"cost.egress_per_gib=0.07": "0.07 per GiB downloaded",
		"cost.egress_per_gib=0.09": "once a year",
		"cost.currency=EUR":        "not converted",
		"scrub.read_period=26w":    "every 182 days (",
		"scrub.read_period=6m":     "only 6 minutes",
		"scrub.no_reads=yes":       "reads no data",
		"bucket.url=s3://bucket?endpoint=https://s3.wasabisys.com": "Wasabi",
	} {
		s := newSetup(new(cli.Env), pflag.NewFlagSet("init", pflag.ContinueOnError))
		if err := s.flags.Parse([]string{"--bucket", "file:///srv/bucket", "--set", set}); err != nil {
			t.Fatal(err)
		}
		_, c, err := s.document() // it contacts no store
		if err != nil || !strings.Contains(s.priced, says) || *c.Cost.EgressPerGiB > 0 && c.Scrub.ReadPeriod.Hours() != 24*365 {
			t.Errorf("%s: %v, a period of %s, and: %s", set, err, c.Scrub.ReadPeriod, s.priced)
		}
	}
}

func TestInterviewOffersEncryption(t *testing.T) {
	for answer, want := range map[string]bool{"\n": true, "no\n": false} {
		var said strings.Builder
		s := newSetup((&cli.Env{Stderr: &said}), pflag.NewFlagSet("init", pflag.ContinueOnError))
		q := &interviewer{setup: s, typed: true, lines: bufio.NewScanner(strings.NewReader("file:///srv/bucket\n1m\n30d\n" + answer))}
		q.askFlag(t.Context(), "bucket", false)
		q.askFlag(t.Context(), "deletion-delay", false)
		q.askEncryption(t.Context())
		if _, c, err := s.document(); err != nil || q.err != nil || c.Encryption.Default != want || c.DeletionDelay != 30*24*time.Hour {
			t.Errorf("%q: %v, %v, %+v, %s\n%s", answer, err, q.err, c.Encryption, c.DeletionDelay, &said)
		}
	}
}

func TestInit(t *testing.T) {
	sample, err := os.ReadFile("../../../../deploy/isergate.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range cli.CredentialVariables {
		t.Setenv(name, "")
	}
	dir := t.TempDir()
	t.Chdir(dir)
	read := func(path string) string { text, _ := os.ReadFile(path); return string(text) }
	var warnings strings.Builder
	initialize := func(node, typed string, args ...string) error {
		root := clitest.Tree(io.Discard, &warnings)
		root.SetIn(strings.NewReader(typed))
		root.SetArgs(append([]string{"init", "--dir", node, "--data-dir", node + "-data", "--journal", "256MiB", "--read-cache", "64MiB"}, args...))
		return root.ExecuteContext(t.Context())
	}
	bucket := "file://" + t.TempDir()
	for _, args := range [][]string{nil, {"--from", "absent"}, {"--bucket", bucket, "--address", "0.0.0.0"}, {"--bucket", bucket, "--journal", "much"}, {"--bucket", "file:///dev/null/b"},
		{"--bucket", bucket, "--api-port", "0"}, {"--bucket", bucket, "--api-port", "65536"}, {"--bucket", bucket, "--api-port", "3260"}} {
		err := initialize("a", "", args...)
		if left, _ := filepath.Glob("a/*"); err == nil || left != nil {
			t.Fatalf("%q: %v, and left %q", args, err, left)
		}
	}
	if !cli.Exists(cli.PackagedHome) {
		if err := os.WriteFile("a/isergate.yaml", sample, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile("keys", []byte("AWS_ACCESS_KEY_ID=id # note\r\nAWS_SECRET_ACCESS_KEY='a #b' ; note\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := initialize("a", "\n"+bucket+"\r\n\nrack-1\n\n\n", "--credentials-file", "keys"); err != nil {
		t.Fatal(err)
	}
	if got := read("a/credentials"); !strings.HasSuffix(got, "= id\naws_secret_access_key = a #b\n") {
		t.Errorf("credentials: %q", got)
	}
	if err := initialize("a", "", "--bucket", bucket); err == nil || !strings.Contains(read("a/isergate.yaml"), "rack-1") {
		t.Errorf("a second run: %v", err)
	}
	if err := initialize("b", "", "--from", "a"); err == nil || !strings.Contains(err.Error(), "own address") {
		t.Errorf("the first node's address: %v", err)
	}
	if err := initialize("w", "", "--from", "a", "--address", "127.0.0.3", "--witness"); err != nil || !strings.Contains(read("w/isergate.yaml"), "witness: true") {
		t.Errorf("a witness: %v", err)
	}
	if err := initialize("b", "", "--from", "a", "--address", "127.0.0.2"); err != nil || !strings.Contains(read("b/isergate.yaml"), bucket) {
		t.Fatalf("a further node: %v", err)
	}
	if err := initialize("c", "", strings.Fields("--from a --portal-port 1 --cluster-port 2 --api-port 3 --dashboard-port 4 --metrics-port 5")...); err != nil {
		t.Fatalf("other ports: %v", err)
	}
	c, _, _ := config.Parse([]byte(read("c/isergate.yaml")))
	if got := c.Portals[0].Listen + c.Cluster.Listen + c.API.Listen + c.Dashboard.Listen + c.Metrics.Listen; strings.ReplaceAll(got, "127.0.0.1", "") != ":1:2:3:4:5" {
		t.Errorf("listeners: %s", got)
	}
	if c.Cluster.Lease != config.RecommendedLease {
		t.Errorf("a further node has the lease %v", c.Cluster.Lease)
	}
	if p := c.Cost.EgressPerGiB; p == nil || *p != 0 {
		t.Errorf("a further node lacks the prices of a directory: %+v", c.Cost)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	_, port, _ := net.SplitHostPort(taken.Addr().String())
	if err := initialize("d", "", "--bucket", bucket, "--api-port", port); err != nil || !strings.Contains(warnings.String(), "--api-port: 127.0.0.1:"+port+" is in use") {
		t.Errorf("an occupied port: %v\n%s", err, &warnings)
	}
	if got := read("a/isergate.yaml.mounts"); !strings.HasPrefix(got, "# isergate starts only") {
		t.Errorf("mounts file: %q", got)
	}
	for name, shared := range map[string]bool{"master.key": true, "api.token": true, "credentials": true, "api.key": false} {
		if a, b := read("a/"+name), read("b/"+name); b == "" || (a == b) != shared {
			t.Errorf("%s: want shared = %v", name, shared)
		}
	}
}

// Every key of the first node reaches a further one, unless it describes the node.
func TestInitFromKeepsEverySetting(t *testing.T) {
	t.Chdir(t.TempDir())
	if said, err := clitest.InitIn(t, "a", "", "--bucket", t.TempDir(), "--journal", "256MiB", "--read-cache", "128MiB", "--cluster-address", "127.0.0.4",
		"--set", "memory=600MiB", "--set", "iscsi.require_discovery_chap=yes", "--set", "destage.windows=[mon-fri 08:00-18:00 50MiB/s]",
		"--set", "cost.mirrors={far: {egress_per_gib: 0}}", "--set", "cluster.lease=2s", "--webhook", "http://127.0.0.1/#a: b"); err != nil {
		t.Fatal(said, err)
	}
	if err := os.WriteFile("a/environment", []byte("A=b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if said, err := clitest.InitIn(t, "b", "", "--from", "a", "--address", "127.0.0.2"); err != nil {
		t.Fatal(said, err)
	}
	a, errA := config.Load("a/isergate.yaml", config.Flags{})
	b, errB := config.Load("b/isergate.yaml", config.Flags{})
	const want = "data_dir portals api.socket api.listen api.tls_cert api.tls_key api.token_file api.authority_key metrics.listen cluster.listen " +
		"dashboard.listen dashboard.tls_cert dashboard.tls_key encryption.key_file"
	if got := strings.Join(config.Diff(a, b), " "); got != want || errA != nil || errB != nil || !cli.Exists("b/environment") {
		t.Errorf("the nodes differ in %s: %v, %v", got, errA, errB)
	}
	if a.Cluster.Listen != "127.0.0.4:3262" || a.API.Listen != "127.0.0.1:8443" || b.Memory != 600<<20 {
		t.Errorf("%+v", a)
	}
	// Clients of earlier releases' instructions trust the first node's api.crt.
	trusted, _ := os.ReadFile("a/api.crt")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(trusted)
	pair, err := tls.LoadX509KeyPair("b/api.crt", "b/api.key")
	if err == nil {
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "127.0.0.2"})
	}
	if err != nil {
		t.Error(err)
	}
}

func TestInitChecksEachAnswer(t *testing.T) {
	t.Chdir(t.TempDir())
	answers := []string{"absent", "", "", "bucket", t.TempDir(), "192.0.2.1", "", "rack-1", "much", "1MiB", "256MiB", "", "64MiB", ""}
	said, err := clitest.InitIn(t, "a", strings.Join(answers, "\n")+"\n")
	for _, part := range []string{"neither a token", "no bucket", "invalid bucket URL", "cannot listen", `"much"`, "1MiB is outside"} {
		if err != nil || !strings.Contains(said, part) {
			t.Fatalf("no %q: %v\n%s", part, err, said)
		}
	}
	if said, err := clitest.InitIn(t, "w", "a\n127.0.0.2\n\n\n\n\n\nmaybe\ny\n"); err != nil {
		t.Fatal(said, err)
	}
	if w, err := config.Load("w/isergate.yaml", config.Flags{}); err != nil || !w.Cluster.Witness || w.Cache.Journal != 256<<20 {
		t.Errorf("%+v, %v", w, err)
	}
	if said, err := clitest.InitIn(t, "b", "\nfile:///dev/null/b\n\nit's\n256MiB\n\n64MiB\n\n"); err == nil || !strings.Contains(said, `--zone='it'\''s'`) {
		t.Errorf("the answers are lost: %v\n%s", err, said)
	}
	for _, args := range [][]string{{"--set", "memory"}, {"--set", "memroy=1GiB"}, {"--set", "memory=much"}, {"--replace", "a"}, {"--key-file", "absent"}, {"--cluster-address", "192.0.2.1"}} {
		_, err := clitest.InitIn(t, "c", "", append(args, "--bucket", t.TempDir())...)
		if left, _ := filepath.Glob("c/*"); api.CodeOf(err) != api.CodeInvalid || left != nil {
			t.Errorf("%q: %v, and left %q", args, err, left)
		}
	}
}

// A run that was killed leaves some of its files.
func TestInitCanBeRepeated(t *testing.T) {
	t.Chdir(t.TempDir())
	args := []string{"--bucket", t.TempDir(), "--journal", "256MiB", "--read-cache", "64MiB"}
	written := []string{"api.token", "authority.key", "master.key", "ca.pem", "api.key", "api.crt", "isergate.yaml.mounts", "isergate.yaml"}
	for i := range len(written) + 1 {
		if said, err := clitest.InitIn(t, "a", "", args...); err != nil {
			t.Fatal(i, said, err)
		}
		for _, name := range written[min(i, len(written)-1):] {
			if err := os.Rename("a/"+name, "a/"+name+".new"); err != nil {
				t.Fatal(err)
			}
		}
	}
}
