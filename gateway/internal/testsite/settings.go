package testsite

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/settings"
)

func Setting(assignments ...string) api.ChangeSettings {
	r := api.ChangeSettings{Set: map[string]string{}}
	for _, text := range assignments {
		key, value, _ := strings.Cut(text, "=")
		r.Set[key] = value
	}
	return r
}

func S3Key(id string) api.ChangeSettings {
	return api.ChangeSettings{S3Key: &api.MirrorCredentials{AccessKeyID: id, SecretAccessKey: "hidden-" + id}}
}

func (s *WorldSite) MustChange(r api.ChangeSettings) api.Settings {
	s.W.T.Helper()
	out, err := s.Client().ChangeSettings(s.W.T.Context(), r)
	NoError(s.W.T, err)
	return out
}

// WantSetting checks the value that is in force on each running node.
func (s *WorldSite) WantSetting(key, want string) {
	s.W.T.Helper()
	for _, n := range Those(s.Nodes, (*SimNode).Running) {
		all, err := n.Client.NodeSettings(s.W.T.Context())
		if v := all[key]; err != nil || v.Source+" "+v.Value != want || v.UntilRestart != "" {
			s.W.T.Fatalf("%s has %s: %+v (%v), want %q", n.Name, key, v, err, want)
		}
	}
}

func OnSites(t *testing.T, test func(*testing.T, *WorldSite)) {
	for name, nodes := range map[string]int{"one node": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				test(w.T, w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes, Keys: SharedKey.Keys}))
			})
		})
	}
}

const AnyOperation = ^settings.Operation(0)

// Kept returns the settings of an entry that an operation keeps.
func Kept(op settings.Operation, v *catalog.Volume) (out catalog.Volume) {
	settings.Inherit(op, &out, v)
	return out
}

// WrongS3Key is the ID of a key that every simulated bucket denies.
const WrongS3Key = "wrong"

// GuardedSettings are changes that no token may make.
func GuardedSettings() []any {
	all := []any{S3Key("thief"), api.ChangeSettings{Unset: []string{"deletion_delay"}}, api.ChangeSettings{Unset: []string{config.S3Key}}}
	for _, text := range []string{
		"deletion_delay=1s", "webhook.url=", "webhook.token=x", "webhook.format=ntfy", "encryption.default=no", "open=yes", "gc.grace=1s",
		"bucket.extend_locks=no", "bucket.sse=aws:kms", "scrub.disabled=yes", "destage.rate=64KiB/s", "cache.object_age=1h", "log.level=error",
	} {
		r := Setting(text, "cost.egress_per_gib=0")
		r.Force = true
		all = append(all, r)
	}
	return all
}
