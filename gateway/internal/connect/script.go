package connect

import (
	"embed"
	"fmt"
	"strings"
	"text/template"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/scsi"
)

// Setup is what the script of a Linux host is made from.
type Setup struct {
	Host      string // its name, or else Initiator
	Initiator string
	// Transport is config.TransportTCP or config.TransportISER. If it is empty, the script keeps the
	// one that the host uses.
	Transport string
	Paths     []api.Path // of all transports
	Logins    []Login
}

// Login is one of a host's targets.
type Login struct {
	Target string
	CHAP   *api.Credentials // nil without authentication
	Disks  []api.Attachment
}

//go:embed script*.tmpl
var scriptFiles embed.FS

var scripts = template.Must(template.Must(templates.Clone()).Funcs(template.FuncMap{
	"sectors":      func(bytes int64) int64 { return bytes / 512 },
	"naaPrefix":    func() string { return fmt.Sprintf("%x", scsi.Identity{}.NAA())[:7] }, // the format and the company ID
	"mountOptions": func() string { return api.MountOptions },
}).ParseFS(scriptFiles, "*.tmpl"))

// Script returns a shell script that brings a host's logins, paths and multipath devices in line with
// s, and fails unless every disk then has working paths. It can be repeated, and writes to no disk.
func Script(s Setup) (string, error) {
	var b strings.Builder
	err := scripts.ExecuteTemplate(&b, "script.tmpl", s)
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
