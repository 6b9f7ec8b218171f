package configcmd

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
)

func secretFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// trusts reports whether a client with that ca.pem accepts the node in dir.
func trusts(t *testing.T, authority, dir, address string) bool {
	pair, err := tls.LoadX509KeyPair(dir+"/api.crt", dir+"/api.key")
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(authority))
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: address})
	return err == nil
}

func initTwoServers(t *testing.T) {
	t.Chdir(t.TempDir())
	if said, err := clitest.InitIn(t, "a", "", "--bucket", t.TempDir(), "--journal", "256MiB", "--read-cache", "64MiB"); err != nil {
		t.Fatal(said, err)
	}
	if said, err := clitest.InitIn(t, "b", "", "--from", "a", "--address", "127.0.0.2"); err != nil {
		t.Fatal(said, err)
	}
}

func replaceSecretsIn(t *testing.T, dir, stdin string, args ...string) error {
	root := clitest.Tree(io.Discard, io.Discard)
	root.SetIn(strings.NewReader(stdin))
	root.SetArgs(append([]string{"config", "replace-secrets", "--dir", dir}, args...))
	return root.ExecuteContext(t.Context())
}

func TestReplaceSecrets(t *testing.T) {
	initTwoServers(t)
	oldToken, oldCA, oldKey := secretFile(t, "b/api.token"), secretFile(t, "b/ca.pem"), secretFile(t, "b/api.key")
	if err := replaceSecretsIn(t, "a", ""); err != nil {
		t.Fatal(err)
	}
	token, authority, ca := secretFile(t, "a/api.token"), secretFile(t, "a/authority.key"), secretFile(t, "a/ca.pem")
	for _, wrong := range []string{"", token, authority, authority + token, "short\n" + authority, token + ca, token + authority[:len(authority)-80]} {
		if err := replaceSecretsIn(t, "b", wrong, "-"); err == nil || secretFile(t, "b/api.token") != oldToken {
			t.Fatalf("%.40q: %v", wrong, err)
		}
	}
	if err := os.WriteFile("b/api.key", []byte(secretFile(t, "a/api.key")), 0o600); err != nil { // as after an interruption
		t.Fatal(err)
	}
	if err := replaceSecretsIn(t, "b", token+authority, "-"); err != nil {
		t.Fatal(err)
	}
	if token == oldToken || secretFile(t, "b/api.token") != token || secretFile(t, "b/ca.pem") != ca || secretFile(t, "b/api.key") == oldKey {
		t.Error("an old file remains")
	}
	if !trusts(t, ca, "a", "127.0.0.1") || !trusts(t, ca, "b", "127.0.0.2") || trusts(t, oldCA, "b", "127.0.0.2") {
		t.Error("the certificates do not follow the authority")
	}
	if info, err := os.Stat("b/authority.key"); err != nil || info.Mode().Perm() != cmdshared.OwnerOnly {
		t.Errorf("%v, %v", info, err)
	}
}

func TestInitPrefersLocalSecrets(t *testing.T) {
	initTwoServers(t)
	own, err := readServerSecrets(nil, nil)
	if err != nil || os.WriteFile("b/api.token", own.token, 0o600) != nil || os.WriteFile("b/authority.key", own.authority, 0o600) != nil || os.Remove("b/isergate.yaml") != nil {
		t.Fatal("cannot prepare the directory", err)
	}
	said, err := clitest.InitIn(t, "b", "", "--from", "a", "--address", "127.0.0.2")
	if err != nil || !strings.Contains(said, "api.token differs") || secretFile(t, "b/api.token") != string(own.token) {
		t.Fatal(said, err)
	}
	if ca := secretFile(t, "b/ca.pem"); !strings.HasSuffix(string(own.authority), ca) || !trusts(t, ca, "b", "127.0.0.2") {
		t.Error("ca.pem and api.crt do not follow the authority")
	}
}

func TestInitGivesAWitnessNoServerSecrets(t *testing.T) {
	initTwoServers(t)
	for dir, flag := range map[string]string{"w": "--witness", "x": "--set=cluster.witness=yes"} {
		said, err := clitest.InitIn(t, dir, "", "--from", "a", "--address", "127.0.0.3", flag)
		if err != nil || cli.Exists(dir+"/api.token") || cli.Exists(dir+"/authority.key") || cli.Exists(dir+"/api.key") || !cli.Exists(dir+"/master.key") {
			t.Fatal(flag, said, err)
		}
	}
	if _, err := clitest.InitIn(t, "c", "", "--from", "w", "--address", "127.0.0.4"); err == nil || !strings.Contains(err.Error(), "from a witness") {
		t.Errorf("a server from a witness's files: %v", err)
	}
}

func FuzzServerSecrets(f *testing.F) {
	f.Add([]byte("0123456789abcdef\r\n-----BEGIN"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if s, err := readServerSecrets([]string{"-"}, bytes.NewReader(text)); err == nil && len(bytes.TrimSpace(s.token)) < 16 {
			t.Errorf("the node would refuse the token %q", s.token)
		}
	})
}
