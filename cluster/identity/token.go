package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/internal/envelope"
)

// Token lets a node join: it tells where the cluster is, by which authority it is recognized, and proves that an administrator said yes.
type Token struct {
	Authority string    `json:"authority"` // fingerprint
	Addresses []string  `json:"addresses"`
	ID        uuid.UUID `json:"id"`
	Secret    Secret    `json:"secret"`
}

const tokenPrefix = "isergate-join-1-"

// ErrToken: the text is no token, or not all of one.
var ErrToken = errors.New("identity: invalid or truncated join token")

// NewToken makes a token.
func NewToken(authority string, addresses []string) *Token {
	t := &Token{Authority: authority, Addresses: addresses, ID: uuid.New(), Secret: make(Secret, 16)}
	rand.Read(t.Secret)
	return t
}

// Text returns the token as text to be handed on. It is a secret.
func (t *Token) Text() (string, error) {
	body, err := envelope.Encode("join", 1, t)
	if err != nil {
		return "", err
	}
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(body), nil
}

// ParseToken is the inverse of Text.
func ParseToken(text string) (*Token, error) {
	body, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	if !ok {
		return nil, ErrToken
	}
	plain, err := base64.RawURLEncoding.DecodeString(body)
	if err != nil {
		return nil, ErrToken
	}
	var t Token
	if err := envelope.Decode(plain, "join", 1, &t); err != nil || len(t.Addresses) == 0 {
		return nil, ErrToken
	}
	return &t, nil
}

// Hash is what the cluster keeps of a token's secret.
func (t *Token) Hash() []byte {
	sum := sha256.Sum256(t.Secret)
	return sum[:]
}

// Matches reports whether hash is that of the token's secret.
func (t *Token) Matches(hash []byte) bool { return subtle.ConstantTimeCompare(t.Hash(), hash) == 1 }
