package gateway_test

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestKeysAreReadFromMirrors(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, WithMasterKey(t, NodeConfig(t)))
	WriteLetter(t, CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true}), 'a')
	url := AddMirror(t, n)
	WaitMirror(t, n)
	wantMirrored := func(name, key string) {
		t.Helper()
		keys, err := n.Keys(ctx)
		NoError(t, err)
		if m := keys.Mirrors; len(m) != 1 || len(m[0].Volumes) != 1 || m[0].Volumes[0].Name != name || m[0].Volumes[0].MasterKey != key {
			t.Fatalf("want volume %q with key %s in the mirror: %+v", name, key, keys)
		}
	}

	Quotas.Store(url, int64(0))
	NoError(t, os.WriteFile(n.Parts.Cfg.Encryption.KeyFile, []byte(strings.Repeat("2", 64)+"\n"+strings.Repeat("1", 64)), 0o600))
	ids, err := n.ReloadNodeKeys(ctx)
	NoError(t, err)
	NoError(t, n.RewrapVolume(ctx, "v"))
	wantMirrored("v", ids[1])

	Quotas.Delete(url)
	WaitMirror(t, n)
	wantMirrored("v", ids[0])

	NoError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	wantMirrored("", ids[0]) // until the mirror's delay ends

	LoseBucket(t, url)
	if keys, err := n.Keys(ctx); err != nil || keys.Mirrors[0].Error == "" {
		t.Fatalf("an unreadable mirror is not reported: %+v, %v", keys, err)
	}
}
