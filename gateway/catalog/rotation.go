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

func (c *CHAP) clone() *CHAP {
	if c == nil {
		return nil
	}
	return &CHAP{c.User, slices.Clone(c.Secret), c.MutualUser, slices.Clone(c.MutualSecret)}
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

// writePrevious records the previous credentials of targets that s already holds.
func (a *Agreed) writePrevious(s *meta.State, targets []Target) error {
	want := make(map[string]string)
	for _, t := range targets {
		for i, acl := range t.ACLs {
			if acl.Previous == nil {
				continue
			}
			name := place(t.Name, acl.Initiator, previousPrefix)
			plain, _ := json.Marshal(acl.Previous) // strings and bytes always encode
			sealed, err := a.m.Seal(previousPlace(name, s.Target(t.Name).ACLs[i].CHAP), plain)
			if err != nil {
				return err
			}
			want[name] = hex.EncodeToString(sealed)
		}
	}
	replaceSettings(s, previousPrefix, want)
	return nil
}
