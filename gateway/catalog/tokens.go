package catalog

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/isergate/isergate/cluster/meta"
)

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
}

// Token returns the token of that name, or nil. The pointer is into s.
func (s *State) Token(name string) *Token {
	for i := range s.Tokens {
		if s.Tokens[i].Name == name {
			return &s.Tokens[i]
		}
	}
	return nil
}

// A cluster keeps each token in a setting, which older nodes preserve.
const tokenPrefix = "api-token/"

func readTokens(s *meta.State) (tokens []Token) {
	for _, x := range s.Settings {
		var t Token
		if strings.HasPrefix(x.Name, tokenPrefix) && json.Unmarshal([]byte(x.Value), &t) == nil {
			tokens = append(tokens, t)
		}
	}
	return tokens
}

func writeTokens(s *meta.State, tokens []Token) {
	want := make(map[string]string)
	for _, t := range tokens {
		text, _ := json.Marshal(t) // strings and a current time always encode
		want[tokenPrefix+t.Name] = string(text)
	}
	replaceSettings(s, tokenPrefix, want)
}
