package e2e

import (
	"fmt"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

const (
	firstS3Key, firstS3Secret = "first", "first-secret"
	newWebhookToken           = "changed-under-load"
	newStoragePrice           = 0.03 // a price for downloads would also hold back collection
)

// useFirstKey makes the guide install an S3 key that the store can revoke.
func (s *runningSite) useFirstKey() {
	s.must(s.store.AddKey(s.t.Context(), firstS3Key, firstS3Secret))
	s.values["S3_KEY"], s.values["S3_SECRET"] = firstS3Key, firstS3Secret
}

// changeSettings changes a price, the webhook's token and the S3 key. It then revokes the first key,
// so a node that still used it would open a problem.
func (s *runningSite) changeSettings() {
	g := s.nodes[2]
	mentions(s.t, g.run("config", "set", fmt.Sprint("cost.storage_per_gib=", newStoragePrice), "webhook.token=@"+g.putFile("bearer", newWebhookToken),
		"--s3-credentials", g.s3KeyFile(s.store.AccessKey, s.store.SecretKey)), "The change is in force")
	s.values["S3_KEY"], s.values["S3_SECRET"] = s.store.AccessKey, s.store.SecretKey
	s.must(s.store.RevokeKey(s.t.Context(), firstS3Key))
	for _, machine := range []string{"gw1", "gw2", "gw3"} {
		s.checkSettings(machine)
	}
}

// checkSettings requires that a machine acts on the values of changeSettings.
func (s *runningSite) checkSettings(machine string) {
	g := s.node(machine)
	var prices api.Prices
	if g.get(&prices, "/v1/cost/prices"); prices.StoragePerGiB != newStoragePrice {
		s.t.Errorf("%s prices storage at %v, want %v", machine, prices.StoragePerGiB, newStoragePrice)
	}

	g.run("webhook", "test")
	var got string
	s.locked(func() { got, s.testAuthorization = s.testAuthorization, "" })
	if got != "Bearer "+newWebhookToken {
		s.t.Errorf("the test message of %s has the authorization %q", machine, got)
	}

	shown := strings.Join(strings.Fields(g.run("config", "show", "s3_key")), " ")
	want := machine != "dr" // a rebuilt site uses the key that init was given
	if has := strings.Contains(shown, "s3_key site all"); has != want {
		s.t.Errorf("%s has the site's S3 key: %v, want %v: %s", machine, has, want, shown)
	}
}
