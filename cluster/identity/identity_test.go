package identity

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

// issue returns the identity of a node under an authority.
func issue(t *testing.T, a *Authority, name string, now time.Time) *Identity {
	t.Helper()
	signer, key, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := a.Issue(name, signer.Public(), now)
	if err != nil {
		t.Fatal(err)
	}
	return &Identity{Node: uuid.New(), Name: name, Key: key, Chain: chain, Roots: chain[1:], Secret: NewSecret(), Peers: []Peer{{uuid.New(), "b", "b:1"}}}
}

func authority(t *testing.T) *Authority {
	t.Helper()
	certificate, key, err := NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	a, err := LoadAuthority(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestFile(t *testing.T) {
	dir := t.TempDir()
	if _, err := Load(dir); !errors.Is(err, fs.ErrNotExist) || Exists(dir) {
		t.Fatal(err)
	}
	id := issue(t, authority(t), "a", time.Now())
	if err := id.Save(dir); err != nil {
		t.Fatal(err)
	}
	got, err := Load(dir)
	if err != nil || !reflect.DeepEqual(got, id) {
		t.Fatalf("%v: %+v", err, got)
	}
	c, err := got.Credentials()
	if err != nil {
		t.Fatal(err)
	}
	if p, ok := c.Peer(id.Peers[0].ID); !ok || p.Address != "b:1" {
		t.Error(p, ok)
	}
	path := filepath.Join(dir, fileName)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, text[:len(text)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(dir); err == nil || !Exists(dir) {
		t.Error("half a file was read")
	}
}

func TestSecretsDoNotPrint(t *testing.T) {
	id := issue(t, authority(t), "a", time.Now())
	var log bytes.Buffer
	slog.New(slog.NewTextHandler(&log, nil)).Info("x", "id", *id, "secret", id.Secret)
	text := log.String() + fmt.Sprintf("%v %+v %#v %x %s %d", *id, *id, *id, id.Secret, id.Secret, id.Secret)
	for _, secret := range []Secret{id.Secret, id.Key} {
		for _, leak := range []string{fmt.Sprintf("%x", []byte(secret[:8])), fmt.Sprint([]byte(secret[:8]))[1:16], string(secret[:8])} {
			if strings.Contains(text, leak) {
				t.Fatalf("%q is in %s", leak, text)
			}
		}
	}
}

func TestSeal(t *testing.T) {
	s := NewSecret()
	sealed, err := s.Seal("here", []byte("plain text"))
	if err != nil {
		t.Fatal(err)
	}
	if plain, err := s.Open("here", sealed); err != nil || string(plain) != "plain text" {
		t.Fatal(err)
	}
	if again, _ := s.Seal("here", []byte("plain text")); !bytes.Equal(again, sealed) {
		t.Error("the same is sealed as something else")
	}
	if other, _ := s.Seal("there", []byte("plain text")); bytes.Equal(other[:20], sealed[:20]) {
		t.Error("a nonce was used twice")
	}
	for n := range sealed {
		bad := bytes.Clone(sealed)
		bad[n] ^= 1
		for _, b := range [][]byte{bad, sealed[:n]} {
			if _, err := s.Open("here", b); !errors.Is(err, ErrSeal) {
				t.Fatalf("byte %d: %v", n, err)
			}
		}
	}
	if _, err := s.Open("there", sealed); !errors.Is(err, ErrSeal) {
		t.Errorf("in another place: %v", err)
	}
	if _, err := NewSecret().Open("here", sealed); !errors.Is(err, ErrSeal) {
		t.Errorf("with another secret: %v", err)
	}
	if _, err := s[:5].Seal("here", nil); err == nil {
		t.Error("half a secret was used")
	}
}

func TestTokenText(t *testing.T) {
	token := NewToken("abc", []string{"a:1", "b:1"})
	text, err := token.Text()
	if err != nil {
		t.Fatal(err)
	}
	got, err := ParseToken(text + "\n")
	if err != nil || !reflect.DeepEqual(got, token) || !got.Matches(token.Hash()) || got.Matches(NewToken("abc", nil).Hash()) {
		t.Fatalf("%+v, %v", got, err)
	}
	for n := range text {
		if _, err := ParseToken(text[:n]); !errors.Is(err, ErrToken) {
			t.Fatalf("%d characters: %v", n, err)
		}
	}
}

func FuzzToken(f *testing.F) {
	text, err := NewToken("abc", []string{"a:1"}).Text()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if _, err := json.Marshal(token); err != nil {
			t.Fatal(err)
		}
	})
}

func TestUnder(t *testing.T) {
	a, b := authority(t), authority(t)
	chain := func(a *Authority, now time.Time) (list []*x509.Certificate) {
		for _, der := range issue(t, a, "a", now).Chain {
			c, err := x509.ParseCertificate(der)
			if err != nil {
				t.Fatal(err)
			}
			list = append(list, c)
		}
		return list
	}
	good, other := chain(a, time.Now()), chain(b, time.Now())
	fingerprint := Fingerprint(a.certificate.Raw)
	for name, c := range map[string]struct {
		chain []*x509.Certificate
		good  bool
	}{
		"issued by it":                {good, true},
		"issued by another":           {other, false},
		"another, and it behind":      {append(other[:1:1], good[1]), false},
		"without it":                  {good[:1], false},
		"expired":                     {chain(a, time.Now().Add(-NodeValidity-clockSkew)), true},
		"not good yet":                {chain(a, time.Now().Add(2*clockSkew)), true},
		"a node as authority":         {append(good[:1:1], good[0]), false},
		"nothing but the authority":   {good[1:], false},
		"it, and a stranger's before": {append(other[:2:2], good[1]), false},
	} {
		if err := Under(c.chain, fingerprint); (err == nil) != c.good {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// write stores certificates as the operator would.
func write(t *testing.T, kind string, der ...[]byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file.pem")
	var text []byte
	for _, d := range der {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: d})...)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestOperatorsFiles(t *testing.T) {
	a := authority(t)
	id := issue(t, a, "node1.example.com", time.Now())
	f := &Files{Certificate: write(t, "CERTIFICATE", id.Chain[0]), Key: write(t, "PRIVATE KEY", id.Key), Authorities: write(t, "CERTIFICATE", a.certificate.Raw)}
	c, name, err := f.Load()
	if err != nil || name != "node1.example.com" || len(c.Certificate.Certificate) != 2 {
		t.Fatalf("%v, %q", err, name)
	}
	if _, ok := c.Certificate.PrivateKey.(*ecdsa.PrivateKey); !ok {
		t.Errorf("%T", c.Certificate.PrivateKey)
	}
	for what, change := range map[string]func(*Files){
		"another authority": func(f *Files) { f.Authorities = write(t, "CERTIFICATE", authority(t).certificate.Raw) },
		"no authority":      func(f *Files) { f.Authorities = write(t, "CERTIFICATE") },
		"another key":       func(f *Files) { f.Key = write(t, "PRIVATE KEY", issue(t, a, "x", time.Now()).Key) },
	} {
		bad := *f
		change(&bad)
		if _, _, err := bad.Load(); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
}

func TestOperatorsFilesLoadAtAnyDate(t *testing.T) {
	for _, at := range []time.Time{time.Now().AddDate(-25, 0, 0), time.Now().AddDate(2, 0, 0)} {
		certificate, key, err := NewAuthority(at)
		if err != nil {
			t.Fatal(err)
		}
		a, err := LoadAuthority(certificate, key)
		if err != nil {
			t.Fatal(err)
		}
		id := issue(t, a, "x", at)
		f := &Files{Certificate: write(t, "CERTIFICATE", id.Chain[0]), Key: write(t, "PRIVATE KEY", id.Key), Authorities: write(t, "CERTIFICATE", certificate)}
		if c, _, err := f.Load(); err != nil || Lasts(c.Certificate.Leaf) {
			t.Errorf("issued in %d: %v, or its expiry is hidden", at.Year(), err)
		}
	}
}

// Older releases verify a node's certificate with its dates.
func TestLastingCertificatePassesTheStandardCheck(t *testing.T) {
	a := authority(t)
	chain, err := a.IssueLasting("a", a.key.Public())
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(chain[0])
	if err != nil || !Lasts(leaf) {
		t.Fatal(leaf, err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(undated(a.certificate))
	for _, now := range []time.Time{time.Unix(1, 0), time.Now().AddDate(100, 0, 0)} {
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "a", CurrentTime: now}); err != nil {
			t.Error(err)
		}
	}
}

func TestAuthorityOfAWrongClockIsTrusted(t *testing.T) {
	for _, created := range []time.Time{time.Unix(0, 0), time.Now().AddDate(30, 0, 0)} {
		certificate, key, err := NewAuthority(created)
		if err != nil {
			t.Fatal(err)
		}
		a, err := LoadAuthority(certificate, key)
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := x509.ParseCertificate(issue(t, a, "a", time.Now()).Chain[0])
		if err == nil {
			err = Under([]*x509.Certificate{leaf, a.certificate}, Fingerprint(certificate))
		}
		if err != nil {
			t.Errorf("created in %d: %v", created.Year(), err)
		}
	}
}
