package catalog

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/isergate/isergate/cluster/meta"
)

// Equal reports whether two sets of credentials, which may be nil, are the same.
func (c *CHAP) Equal(o *CHAP) bool {
	return c == o || c != nil && o != nil && c.User == o.User && c.MutualUser == o.MutualUser &&
		bytes.Equal(c.Secret, o.Secret) && bytes.Equal(c.MutualSecret, o.MutualSecret)
}

// rotating reports whether any ACL entry still accepts its previous credentials.
func (s *State) rotating() bool {
	return slices.ContainsFunc(s.Targets, func(t Target) bool {
		return slices.ContainsFunc(t.ACLs, func(a ACL) bool { return a.Previous != nil })
	})
}

// A cluster keeps previous credentials in a sealed setting, because older nodes stop at an unknown
// field.
const previousPrefix = "previous-chap"

// previousPlace binds previous credentials to the current secret. If an older node replaces the
// entry and leaves the setting behind, the setting can no longer be unsealed.
func previousPlace(setting string, current *meta.CHAP) string {
	return fmt.Sprintf("%s %x", setting, current.Secret)
}

// readPrevious returns the previous credentials of an entry, or nil if none can be unsealed.
func (a *Agreed) readPrevious(s *meta.State, target string, acl *meta.ACL) *CHAP {
	name := place(target, acl.Initiator, previousPrefix)
	sealed, err := hex.DecodeString(s.Setting(name))
	if err != nil || len(sealed) == 0 || acl.CHAP == nil {
		return nil
	}
	var c CHAP
	if plain, err := a.m.Unseal(previousPlace(name, acl.CHAP), sealed); err != nil || json.Unmarshal(plain, &c) != nil {
		return nil
	}
	return &c
}

// writePrevious records the previous credentials of a target, whose current ones are in sealed.
func (a *Agreed) writePrevious(s *meta.State, t *Target, sealed []meta.ACL) error {
	want := make(map[string]string)
	for i, acl := range t.ACLs {
		if acl.Previous == nil {
			continue
		}
		name := place(t.Name, acl.Initiator, previousPrefix)
		plain, _ := json.Marshal(acl.Previous) // strings and bytes always encode
		text, err := a.m.Seal(previousPlace(name, sealed[i].CHAP), plain)
		if err != nil {
			return err
		}
		want[name] = hex.EncodeToString(text)
	}
	replaceSettings(s, place(t.Name, "", previousPrefix), want)
	return nil
}
