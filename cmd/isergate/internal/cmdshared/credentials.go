package cmdshared

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

const OwnerOnly, GroupReadable os.FileMode = 0o600, 0o640

func NewAPIToken() []byte { return []byte(rand.Text() + rand.Text() + "\n") }

var beforeComment = regexp.MustCompile(`^("[^"]*"|'[^']*'|[^"'\s]+)\s+[#;].*`)

// ParseCredentials reads an environment file, or an AWS credentials file with one profile. Its
// errors quote nothing of the text.
func ParseCredentials(text string) (c api.MirrorCredentials, err error) {
	fields := map[string]*string{"AWS_ACCESS_KEY_ID": &c.AccessKeyID, "AWS_SECRET_ACCESS_KEY": &c.SecretAccessKey}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
		name = strings.ToUpper(strings.TrimSpace(name))
		switch field := fields[name]; {
		case name == "AWS_SESSION_TOKEN":
			return c, errors.New("temporary credentials would expire: use a permanent key, or leave the flag out to use the node's role")
		case field != nil && *field != "":
			return c, fmt.Errorf("%s appears twice: keep one profile in the file", name)
		case field != nil:
			*field = strings.Trim(beforeComment.ReplaceAllString(strings.TrimSpace(value), "$1"), `"'`)
		}
	}
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return c, errors.New("the file needs the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..., each with its value")
	}
	return c, nil
}
