package cli

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
)

// The files that give the packaged service its environment. Tests replace them.
var serviceConfig, serviceCredentials, serviceEnvironment = PackagedConfig, packagedCredentials, packagedEnvironment

// CredentialVariables select an identity in the AWS credential chain.
var CredentialVariables = []string{
	"AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY", "AWS_SESSION_TOKEN",
	"AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE",
	"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI",
}

func CredentialsInEnvironment() bool {
	return slices.ContainsFunc(CredentialVariables, func(name string) bool { return os.Getenv(name) != "" })
}

// DefaultToServiceEnvironment is for every command that opens a bucket. A user with credentials gets
// none of the service's settings, because its endpoint could send the command to another store.
func (c *Env) DefaultToServiceEnvironment() {
	if own := c.DefaultToServiceFiles(); own {
		return
	}
	text, _ := textfile.Read(serviceConfig)
	settings, _, _ := config.Parse(text) // the service keeps running while its file is being edited
	if settings.DataDir = cmp.Or(settings.DataDir, config.DefaultDataDir); !filepath.IsAbs(settings.DataDir) {
		settings.DataDir = filepath.Join(PackagedHome, strings.TrimPrefix(settings.DataDir, "~/"))
	}
	if _, key, _ := gateway.WithSiteSettings(settings); key != nil { // the one in the files may be revoked
		for _, name := range CredentialVariables {
			_ = os.Unsetenv(name)
		}
		_ = errors.Join(os.Setenv("AWS_ACCESS_KEY_ID", key.AccessKeyID), os.Setenv("AWS_SECRET_ACCESS_KEY", key.SecretAccessKey)) // they are lines of text
	}
}

// DefaultToServiceFiles leaves out the site's S3 key. It reports whether the user has credentials.
func (c *Env) DefaultToServiceFiles() (own bool) {
	home, _ := os.UserHomeDir()
	own = CredentialsInEnvironment() || Exists(filepath.Join(home, ".aws/credentials")) || Exists(filepath.Join(home, ".aws/config"))
	if !own && (Exists(serviceCredentials) || Exists(serviceEnvironment)) {
		c.UseServiceEnvironment()
	}
	return own
}

// UseServiceEnvironment sets the variables of the packaged service that the user has not set. It
// does not mix the credentials of the two.
func (c *Env) UseServiceEnvironment() {
	read := func(path string) string {
		text, err := textfile.Read(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.Warn("cannot use the service's settings: %v: run as a user who can read that file, or export its settings", err)
		}
		return string(text)
	}
	own := CredentialsInEnvironment()
	for name, value := range parseEnvironment(read(serviceEnvironment)) {
		if os.Getenv(name) == "" && !(own && slices.Contains(CredentialVariables, name)) {
			_ = os.Setenv(name, value) // parseEnvironment returns only what can be set
		}
	}
	if os.Getenv("AWS_SHARED_CREDENTIALS_FILE") == "" {
		read(serviceCredentials) // the AWS SDK would skip an unreadable file silently
		_ = os.Setenv("AWS_SHARED_CREDENTIALS_FILE", serviceCredentials)
	}
}

var (
	// An assignment is a name, quoted strings, and an unquoted rest. Strings may span lines.
	assignment   = regexp.MustCompile(`(?ms)^[ \t]*([A-Za-z_]\w*)[ \t]*=[ \t]*((?:(?:` + quotedString.String() + `)[ \t]*)*)((?:\\.|[^\\\n])*?)[ \t]*$`)
	quotedString = regexp.MustCompile(`'[^']*'|"(?s:\\.|[^"\\])*"`)
	quotedEscape = regexp.MustCompile("\\\\(?:\n|([\"\\\\`$]))")
	plainEscape  = regexp.MustCompile(`\\(?:\n|(.))`)
)

// parseEnvironment reads a systemd EnvironmentFile. Like systemd, it skips lines that assign nothing,
// expands no variables, and knows no comments after a value.
func parseEnvironment(text string) map[string]string {
	variables := map[string]string{}
	for _, m := range assignment.FindAllStringSubmatch(strings.ReplaceAll(text, "\r\n", "\n"), -1) {
		var value strings.Builder
		for _, quoted := range quotedString.FindAllString(m[2], -1) {
			inner := quoted[1 : len(quoted)-1]
			if quoted[0] == '"' {
				inner = quotedEscape.ReplaceAllString(inner, "$1")
			}
			value.WriteString(inner)
		}
		value.WriteString(plainEscape.ReplaceAllString(m[3], "$1"))
		if !strings.Contains(m[0], "\x00") {
			variables[m[1]] = value.String()
		}
	}
	return variables
}
