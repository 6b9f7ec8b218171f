package catalog

import "time"

// MaxTokens bounds the number of API tokens.
const MaxTokens = 1024

// Token is a named API token.
type Token struct {
	Name    string    `json:"name"`
	Role    string    `json:"role"`
	Hash    string    `json:"sha256"` // of the secret, in hexadecimal
	Created time.Time `json:"created"`
	// These need format level 4.
	Expires    time.Time `json:"expires,omitzero"`
	Prefix     string    `json:"prefix,omitempty"`
	QuotaBytes int64     `json:"quota_bytes,omitempty"`
	// HandedOver marks a token of a standby that the active site has taken over. It needs format level 5.
	HandedOver bool `json:"handed_over,omitempty"`
	// AllowPinning needs format level 5.
	AllowPinning bool `json:"allow_pinning,omitempty"`
	// These need format level 6.
	MaxVolumes      int       `json:"max_volumes,omitempty"`
	MaxHosts        int       `json:"max_hosts,omitempty"`
	CreatedBy       string    `json:"created_by,omitempty"`
	OutlivesCreator bool      `json:"outlives_creator,omitempty"`
	LastUsed        time.Time `json:"last_used,omitzero"`
}

// BelowLevel6 returns the token without the fields that need format level 6.
func (t Token) BelowLevel6() Token {
	t.MaxVolumes, t.MaxHosts, t.CreatedBy, t.OutlivesCreator, t.LastUsed = 0, 0, "", false, time.Time{}
	return t
}

// Token returns the token of that name, or nil. The pointer is into s.
func (s *State) Token(name string) *Token {
	return firstMatch(s.Tokens, func(x *Token) bool { return x.Name == name })
}

// A cluster keeps each token in a setting, which older nodes preserve.
var tokenList = settingList[Token, string]{
	prefix: "api-token/", key: func(t *Token) string { return t.Name }, equal: func(a, b *Token) bool { return *a == *b },
}
