package gateway

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestKeysAreReadFromMirrors(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, withMasterKey(t, testConfig(t)))
	writeLetter(t, createVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true}), 'a')
	url := addMirror(t, n)
	waitMirror(t, n)
	wantMirrored := func(name, key string) {
		t.Helper()
		keys, err := n.Keys(ctx)
		noError(t, err)
		if m := keys.Mirrors; len(m) != 1 || len(m[0].Volumes) != 1 || m[0].Volumes[0].Name != name || m[0].Volumes[0].MasterKey != key {
			t.Fatalf("want volume %q with key %s in the mirror: %+v", name, key, keys)
		}
	}

	quotas.Store(url, int64(0))
	noError(t, os.WriteFile(n.cfg.Encryption.KeyFile, []byte(strings.Repeat("2", 64)+"\n"+strings.Repeat("1", 64)), 0o600))
	ids, err := n.ReloadNodeKeys(ctx)
	noError(t, err)
	noError(t, n.RewrapVolume(ctx, "v"))
	wantMirrored("v", ids[1])

	quotas.Delete(url)
	waitMirror(t, n)
	wantMirrored("v", ids[0])

	noError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	wantMirrored("", ids[0]) // until the mirror's delay ends

	loseBucket(t, url)
	if keys, err := n.Keys(ctx); err != nil || keys.Mirrors[0].Error == "" {
		t.Fatalf("an unreadable mirror is not reported: %+v, %v", keys, err)
	}
}
