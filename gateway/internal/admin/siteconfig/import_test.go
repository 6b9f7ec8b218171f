package siteconfig

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// Whatever an export holds, a merge is refused or leaves a valid catalogue that a second merge
// does not change.
func FuzzMergeTargets(f *testing.F) {
	id := uuid.UUID{1}
	f.Add(`{"targets":[{"name":"iqn.2026-11.com.example:t","luns":[{"number":3,"uuid":"` + id.String() + `"}],"acls":[{"initiator":"iqn.2026-11.com.example:i"}]}]}`)
	f.Add(`{"targets":[{"name":"iqn.2026-11.com.example:t","luns":[{"number":999}],"acls":[{"chap_user":"u"}]}]}`)
	f.Add(`{"hosts":[{"name":"a","initiator":"iqn.a"},{"name":"a","initiator":"iqn.b"},{"name":"b","initiator":"IQN.A"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		r := api.ImportConfig{SkipMissing: true}
		s := catalog.State{Node: id, Level: 6, Volumes: []catalog.Volume{{ID: id, Name: "v", SizeBytes: 1 << 20, BlockSize: 512, Bucket: "mem:", Policy: cache.DefaultPolicy}}}
		if json.Unmarshal([]byte(text), &r.Export) != nil || newMerge(r, nil).targets(&s) != nil {
			return
		}
		again := newMerge(r, nil)
		if err := errors.Join(s.Check(), again.targets(&s)); err != nil || len(again.Changes) > 0 {
			t.Fatal(err, again.Changes)
		}
	})
}

func TestUnsealRefusesTruncatedSecrets(t *testing.T) {
	if _, err := unseal([]byte("short"), []byte("a long passphrase")); api.CodeOf(err) != api.CodeInvalid {
		t.Error(err)
	}
}
