package volumecmd

import (
	"errors"
	"io"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

// compressionFlag is --compression; on is nil unless it was given.
type compressionFlag struct{ on *bool }

func (*compressionFlag) String() string { return "" }
func (*compressionFlag) Type() string   { return "on|off" }

func (f *compressionFlag) Set(text string) error {
	switch strings.ToLower(text) {
	case "on", "true", "yes", "zstd":
		f.on = new(true)
	case "off", "false", "no", "none":
		f.on = new(false)
	default:
		return errors.New("use on or off")
	}
	return nil
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

func printEncoding(w io.Writer, e api.VolumeEncoding) {
	view.Row(w, "Compression", onOff(e.Compress))
	text := "off"
	if e.Encrypted {
		text = "AES-256-GCM, master key " + view.Dash(e.MasterKey)
	}
	if e.KeyMissing {
		text += `, which is MISSING: see "isergate key status"`
	}
	view.Row(w, "Encryption", text)
}
