package sitesetup

import (
	"encoding/json"
	"fmt"
	"regexp"
)

// DecodeSettings reads the file SiteSettings, which is a JSON object of values by configuration key.
func DecodeSettings(text []byte) (values map[string]string, err error) {
	if text != nil {
		err = json.Unmarshal(text, &values)
	}
	return values, err
}

// EncodeSettings returns nil if there are no values.
func EncodeSettings(values map[string]string) []byte {
	if len(values) == 0 {
		return nil
	}
	text, _ := json.MarshalIndent(values, "", "  ") // strings always encode
	return append(text, '\n')
}

// keyVariables matches the lines of the file Environment that would prevail over the file Credentials.
var keyVariables = regexp.MustCompile(`(?m)^[ \t]*AWS_(ACCESS_KEY(_ID)?|SECRET(_ACCESS)?_KEY|SESSION_TOKEN|(DEFAULT_)?PROFILE|SHARED_CREDENTIALS_FILE)[ \t]*=.*\n?`)

// SetS3Key replaces a node's own S3 credentials, which may have been revoked, with the site's key.
func (s Setup) SetS3Key(id, secret string) {
	s.Files[Credentials] = fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", id, secret)
	if text, found := s.Files[Environment]; found {
		s.Files[Environment] = WithoutS3Key(text)
	}
}

// WithoutS3Key returns the file Environment without the lines that would prevail over Credentials.
func WithoutS3Key(environment []byte) []byte { return keyVariables.ReplaceAll(environment, nil) }
