package driver

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

// Key protects publish contexts. They hold CHAP secrets, and Kubernetes stores them in
// VolumeAttachment objects, which are not treated as secret.
type Key struct{ aead cipher.AEAD }

// NewKey derives a Key from random text.
func NewKey(text string) (Key, error) {
	if text = strings.TrimSpace(text); len(text) < 32 {
		return Key{}, errors.New(`the attach key has fewer than 32 characters: make one with "openssl rand -hex 32"`)
	}
	sum := sha256.Sum256([]byte(text))
	block, err := aes.NewCipher(sum[:])
	if err != nil {
		return Key{}, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return Key{aead}, err
}

// seal returns the publish context of an attachment. Only "attachment" is read back; the rest is for people.
func (k Key) seal(a api.Attachment) (map[string]string, error) {
	text, err := json.Marshal(a)
	if err != nil {
		return nil, err
	}
	return map[string]string{
		"attachment": base64.StdEncoding.EncodeToString(k.aead.Seal(nil, nil, text, nil)),
		"volume":     a.Volume, "naa": a.NAA, "target": a.Target, "lun": fmt.Sprint(a.LUN),
	}, nil
}

func (k Key) open(publishContext map[string]string) (a api.Attachment, err error) {
	sealed, err := base64.StdEncoding.DecodeString(publishContext["attachment"])
	if err != nil || len(sealed) == 0 {
		return a, invalid("the publish context has no attachment")
	}
	text, err := k.aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return a, status.Error(codes.FailedPrecondition, "cannot decrypt the attachment: give the controller and the nodes the same attach key")
	}
	return a, json.Unmarshal(text, &a)
}
