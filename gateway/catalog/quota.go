package catalog

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// QuotaClaim charges the size that a volume will have to a quota, while the request that creates
// or grows it is in flight. It needs format level 4.
type QuotaClaim struct {
	ID      uuid.UUID `json:"id"`
	For     uuid.UUID `json:"for"`    // the volume, which may not be listed yet
	Volume  string    `json:"volume"` // its name, which selects the quotas
	Bytes   int64     `json:"bytes"`
	Expires time.Time `json:"expires"` // in case the node crashes
}

// claimHorizon exceeds a claim's lifetime plus any ordinary difference between the nodes' clocks.
const claimHorizon = 90 * time.Minute

// Counts reports whether the claim is in force. A date far ahead comes from a clock that was wrong.
func (c QuotaClaim) Counts(now time.Time) bool {
	return now.Before(c.Expires) && c.Expires.Sub(now) <= claimHorizon
}

// Provisioned returns the size of each volume whose name has the prefix, raised to its claims. A
// deleted volume counts only while it has a claim. The keys are UUIDs because names move.
func (s *State) Provisioned(prefix string, now time.Time) map[uuid.UUID]int64 {
	sizes := map[uuid.UUID]int64{}
	for _, c := range s.QuotaClaims {
		if strings.HasPrefix(c.Volume, prefix) && c.Counts(now) {
			sizes[c.For] = max(sizes[c.For], c.Bytes)
		}
	}
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if claimed := sizes[v.ID]; claimed > 0 || !v.Trashed() && strings.HasPrefix(v.Name, prefix) {
			sizes[v.ID] = max(claimed, v.SizeBytes)
		}
	}
	return sizes
}

// A cluster keeps all claims in one setting, so that concurrent claims conflict. It stays when the
// last claim ends: a missing setting has no revision that would show a claim made and ended since.
const quotaClaimsSetting = "quota-claims"

func readQuotaClaims(s *meta.State) (claims []QuotaClaim) {
	_ = json.Unmarshal([]byte(s.Setting(quotaClaimsSetting)), &claims) // fails if there is no setting
	return claims
}

func writeQuotaClaims(s *meta.State, claims []QuotaClaim) {
	if len(claims) == 0 && s.Setting(quotaClaimsSetting) == "" {
		return
	}
	text, _ := json.Marshal(claims) // strings and current times always encode
	replaceSettings(s, quotaClaimsSetting, map[string]string{quotaClaimsSetting: string(text)})
}
