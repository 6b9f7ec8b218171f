package gateway_test

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/standby"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/sitesetup"
)

func TestWitnessHasNoServerFiles(t *testing.T) {
	for witness, name := range map[int]string{1: "a2", 2: "a3"} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx, dir, o := w.T, w.T.Context(), w.T.TempDir(), SharedKey
			newAuthority := func() []byte {
				text, err := sitesetup.NewAuthority()
				NoError(t, errors.Join(err, os.WriteFile(dir+"/authority.key", text, 0o600)))
				return text
			}
			authority := newAuthority()
			o.Bucket, o.Nodes, o.Configure = w.NewBucket("first"), 3, func(c *config.Config) {
				c.Cluster.Witness, c.API.AuthorityKey = c.Name == name, Either(c.Name == name, "", dir+"/authority.key")
			}
			site := w.NewSite("a", o)
			server := site.Nodes[0].Gateway()
			wantRecorded := func() {
				t.Helper()
				b, err := server.Parts.Buckets.OpenReadOnly(ctx, o.Bucket.URL)
				NoError(t, err)
				records, err := standby.ReadRecords(ctx, b, server.Parts.Keys)
				if err != nil || len(records) != 1 || !bytes.Equal(records[0].Setup.Files[sitesetup.AuthorityKey], authority) {
					t.Fatalf("the record lacks the current authority: %v, %v", records, err)
				}
			}
			WorldDisk(site.Nodes[0], api.CreateVolume{}).MustFill('a')
			time.Sleep(10 * time.Second)
			NoError(t, ErrorOf(site.Nodes[witness].Client.RotateKeys(ctx))) // it stores the record
			wantRecorded()
			authority = newAuthority()
			site.NewToken(api.CreateAccessToken{Name: "any", Role: api.RoleViewer}) // a change spares the wait for a heartbeat
			time.Sleep(10 * time.Second)
			wantRecorded()

			site.Nodes[witness].Crash()
			time.Sleep(15 * time.Second)
			for a, gets := range map[gateway.Applicant]bool{{}: true, {Witness: true}: false, {Replace: name}: false, {Replace: name, Server: true}: true} {
				token, err := site.Client().NewToken(ctx, api.NewToken{Keys: true})
				NoError(t, err)
				a.Address = "192.0.2.9:3262"
				if s, err := gateway.FetchSiteSetup(ctx, token.Token, a); err != nil || (s.Files[sitesetup.AuthorityKey] != nil) != gets {
					t.Errorf("%+v: want the authority = %t: %v", a, gets, err)
				}
			}
		})
	}
}

// wantHandouts checks the audit log after one handout, and refusals with and without a valid token.
func wantHandouts(t *testing.T, n *SimNode) {
	entries, err := n.Client.Audit(t.Context())
	NoError(t, err)
	outcomes := map[string]int{}
	for _, e := range slices.DeleteFunc(entries, func(e api.AuditEntry) bool { return e.Action != "fetchSiteKeys" || e.Remote == "" }) {
		outcomes[e.Principal+" "+e.Outcome]++
	}
	if outcomes["@join-token ok"] != 1 || outcomes["@join-token forbidden"] < 4 || outcomes["@unknown denied"] == 0 {
		t.Errorf("audited with an address: %v", outcomes)
	}
}

func TestTrustedFileFollowsTheAuthority(t *testing.T) {
	dir := t.TempDir()
	c := config.API{AuthorityKey: dir + "/authority.key", TLSCert: dir + "/api.crt"}
	var authorities [2]*sitesetup.Authority
	for i := range authorities {
		text, err := sitesetup.NewAuthority()
		NoError(t, err)
		authorities[i], err = sitesetup.ParseAuthority(text)
		NoError(t, err)
	}
	key, err := sitesetup.NewKey()
	NoError(t, errors.Join(err, os.WriteFile(dir+"/ca.pem", authorities[0].Certificate(), 0o644)))
	for i, issuer := range authorities { // ca.pem stays for as long as the node's certificate needs it
		certificate, err := issuer.Issue(key, []string{"gw1"}, time.Now())
		NoError(t, errors.Join(err, os.WriteFile(c.TLSCert, certificate, 0o644)))
		warning := gateway.WithAuthority(authorities[1]).FollowAuthority(c)
		if got, _ := os.ReadFile(dir + "/ca.pem"); !bytes.Equal(got, issuer.Certificate()) || (warning != nil) != (i == 0) {
			t.Errorf("certificate of authority %d: ca.pem is wrong, or the warning: %v", i, warning)
		}
	}
}
