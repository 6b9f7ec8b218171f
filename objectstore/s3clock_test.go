package objectstore

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/siteclock"
)

func TestStoreWithAnotherDate(t *testing.T) {
	const far = 400 * 24 * time.Hour
	for name, c := range map[string]struct {
		ahead     time.Duration // the true date, which the store has, from the local one
		peers     bool          // two have the true date
		address   net.IP
		untrusted bool
		advice    string // empty: the request succeeds
	}{
		"behind":                  {ahead: far},
		"behind, wrong name":      {ahead: far, address: net.IPv6loopback, advice: "another host name"},
		"behind, wrong authority": {ahead: far, untrusted: true, advice: "unknown authority"},
		"ahead, alone":            {ahead: -far, advice: "correct the clock"},
		"ahead, with peers":       {ahead: -far, peers: true},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Now().Add(c.ahead).UTC()
			key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			if err != nil {
				t.Fatal(err)
			}
			template := &x509.Certificate{NotBefore: now.AddDate(0, -1, 0), NotAfter: now.AddDate(0, 2, 0), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
			if c.address != nil {
				template.IPAddresses[0] = c.address
			}
			der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
			if err != nil {
				t.Fatal(err)
			}
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Date", now.Format(http.TimeFormat))
				if signed, _ := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date")); now.Sub(signed).Abs() > 15*time.Minute {
					http.Error(w, "<Error><Code>RequestTimeTooSkewed</Code></Error>", http.StatusForbidden)
				}
			}))
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
			server.StartTLS()
			defer server.Close()

			clock := new(siteclock.Clock)
			if c.peers {
				clock.NotePeer("a", now)
				clock.NotePeer("b", now)
			}
			b, err := Open(t.Context(), "s3://bucket?endpoint="+server.URL, Options{Credentials: &Credentials{AccessKeyID: "a", SecretAccessKey: "s"}, Clock: clock})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()
			roots := x509.NewCertPool()
			if b.(*s3Bucket).transport.TLSClientConfig.RootCAs = roots; !c.untrusted {
				roots.AddCert(server.Certificate())
			}
			ctx, store := siteclock.OfStore(t.Context())
			if err = b.PutIfAbsent(ctx, "k", nil); Classify(err) == ClassClockSkew {
				err = b.PutIfAbsent(ctx, "k", nil)
			}
			if (err == nil) != (c.advice == "") || !strings.Contains(Advice(err), c.advice) {
				t.Fatalf("%v: %s", err, Advice(err))
			}
			doubts := clock.Doubts()
			if err == nil && (store.Now().Sub(now).Abs() > time.Hour || len(doubts) == 0 || !strings.HasPrefix(doubts[len(doubts)-1].Name, "the store ")) {
				t.Errorf("the store's date is taken as %v, with the doubts %v", store.Now(), doubts)
			}
		})
	}
}
