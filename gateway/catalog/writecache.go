package catalog

import (
	"encoding/json"
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
)

// CacheNotice records that a volume's write cache was enabled after it had been off. Initiators
// that still believe it to be off send no flushes. A CacheNotice is never modified.
type CacheNotice struct {
	// Informed lists the initiator ports that have since been told WCE=1, oldest first.
	Informed []InitiatorPort `json:"informed"`
}

// InitiatorPort identifies an initiator's session with a target across reconnects and portals.
type InitiatorPort struct {
	Initiator string `json:"initiator"`
	ISID      uint64 `json:"isid"`
	Target    string `json:"target"`
}

// Equal reports whether two notices, which may be nil, say the same.
func (n *CacheNotice) Equal(o *CacheNotice) bool {
	return n == o || n != nil && o != nil && slices.Equal(n.Informed, o.Informed)
}

// SetPolicy changes the policy and the initiators' write-through switch, and keeps CacheNotice and
// Lowered in step with them.
func (v *Volume) SetPolicy(p cache.Policy, writeThrough bool) {
	was, is := v.Policy.Effective(v.WriteThrough), p.Effective(writeThrough)
	v.Lowered = Lowered{Ack: v.Lowered.Ack && p.Ack == v.Policy.Ack, Flush: v.Lowered.Flush && p.Flush == v.Policy.Flush}
	v.Policy, v.WriteThrough = p, writeThrough
	switch {
	case is.Ack == is.Flush:
		v.CacheNotice = nil
	case was.Ack == was.Flush:
		v.CacheNotice = &CacheNotice{}
	}
}

// A cluster keeps each notice in a setting: older nodes preserve unknown settings, but they stop
// at an unknown field.
const noticePrefix = "cache-notice/"

func readNotice(s *meta.State, v *meta.Volume) *CacheNotice {
	text := s.Setting(noticePrefix + v.ID.String())
	if text == "" {
		return nil
	}
	var n CacheNotice
	if json.Unmarshal([]byte(text), &n) != nil {
		return &CacheNotice{} // safe: every initiator writes through
	}
	return &n
}

func writeNotice(s *meta.State, v *Volume) {
	var text []byte
	if v.CacheNotice != nil {
		text, _ = json.Marshal(v.CacheNotice) // strings and numbers always encode
	}
	putSetting(s, noticePrefix+v.ID.String(), string(text))
}
