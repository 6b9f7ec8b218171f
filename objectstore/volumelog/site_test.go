package volumelog

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

func TestSiteRecords(t *testing.T) {
	b, ring := objectstore.NewMem(), NewKeyRing(MasterKey{1})
	keys := []SiteKey{{"config", 1, 2}, {"config", 2, 1}, {"feed/node", 1, 16}}
	for _, k := range keys {
		if err := k.Put(ctx, b, "secret", ring); err != nil {
			t.Fatal(err)
		}
	}
	wantErr(t, keys[0].Put(ctx, b, "other", ring), ErrSiteKeyTaken)
	body, _ := b.Get(ctx, keys[0].String(), maxSiteRecord)
	moved := SiteKey{"config", 3, 1}
	for _, key := range []string{SitePrefix + "stray", moved.String()} {
		if err := b.PutIfAbsent(ctx, key, body); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := ListSite(ctx, b); !slices.Equal(got, slices.Insert(keys, 2, moved)) || err != nil {
		t.Fatalf("listed %v, %v", got, err)
	}
	var got string
	if err := keys[0].Read(ctx, b, &got, NewKeyRing(MasterKey{2}, MasterKey{1})); got != "secret" || err != nil {
		t.Fatalf("read %q, %v", got, err)
	}
	wantErr(t, keys[0].Read(ctx, b, &got, nil), ErrKeyMissing)
	wantErr(t, moved.Read(ctx, b, &got, ring), objectstore.ErrCorrupt)
	plain := SiteKey{"config", 4, 1}
	if err := errors.Join(plain.Put(ctx, b, "forged", nil), plain.Read(ctx, b, &got, nil)); err != nil {
		t.Fatal(err)
	}
	wantErr(t, plain.Read(ctx, b, &got, ring), ErrKeyMissing)

	var r siteRecord
	if err := decodeRecord(body, magicSite, &r); err != nil || bytes.Contains(r.Data, []byte("secret")) {
		t.Fatalf("the record holds %q: %v", r.Data, err)
	}
}

func FuzzSiteRecord(f *testing.F) {
	k, ring := SiteKey{"config", 1, 1}, NewKeyRing(MasterKey{1})
	for _, ring := range []*KeyRing{nil, ring} {
		var r siteRecord
		if err := decodeRecord(format.Infallible(k.encode([]int{1, 2}, ring)), magicSite, &r); err != nil {
			f.Fatal(err)
		}
		f.Add(r.MasterKey, r.Salt, r.Data)
	}
	f.Fuzz(func(t *testing.T, master string, salt, data []byte) {
		var v []int
		_ = (&siteRecord{Data: data}).open(k, &v, nil) // must not panic
		err := (&siteRecord{master, salt, data}).open(k, &v, ring)
		if err == nil && !slices.Equal(v, []int{1, 2}) {
			t.Fatalf("a changed record reads as %v", v)
		}
	})
}
