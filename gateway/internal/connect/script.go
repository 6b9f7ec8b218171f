package connect

import (
	_ "embed"
	"strings"
	"text/template"

	"github.com/isergate/isergate/gateway/api"
)

// Setup is what the script of a Linux host is made from.
type Setup struct {
	Host      string // its name, or else Initiator
	Initiator string
	Paths     []api.Path
	Logins    []Login
}

// Login is one of a host's targets.
type Login struct {
	Target string
	CHAP   *api.Credentials // nil without authentication
	Disks  []api.Attachment
}

//go:embed script.tmpl
var scriptSource string

var script = template.Must(template.Must(templates.Clone()).New("script").Funcs(template.FuncMap{"device": api.MultipathDevice}).Parse(scriptSource))

// Script returns a shell script that sets up multipath and the udev rule, logs in, and waits for the
// disks. It can be repeated, and writes to no disk.
func Script(s Setup) (string, error) {
	var b strings.Builder
	err := script.Execute(&b, s)
	return b.String(), err
}

// Secrets returns the lines that set the variables which the Text of that kind reads.
func Secrets(kind string, c *api.Credentials) string {
	if c == nil {
		return ""
	}
	set := func(name, value string) string {
		if kind == "windows" {
			return "$" + name + " = " + powerShell(value) + "\n"
		}
		return name + "=" + shell(value) + "\n"
	}
	text := set("CHAP_SECRET", c.Secret)
	if c.MutualUser != "" {
		text += set("MUTUAL_SECRET", c.MutualSecret)
	}
	return text
}
