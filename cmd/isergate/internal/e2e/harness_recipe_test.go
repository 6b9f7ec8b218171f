package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/lab/labtest"
)

// manualSection returns the text from a heading of the manual up to the next one.
func manualSection(t *testing.T, page, heading string) string {
	t.Helper()
	_, rest, found := strings.Cut(fileText(t, repoRoot+"/docs/"+page), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	section, _, _ := strings.Cut(rest, "\n## ")
	return section + "\n"
}

func sectionBlocks(t *testing.T, page, heading string) []string {
	t.Helper()
	blocks := fenced(manualSection(t, page, heading), "sh")
	if len(blocks) == 0 {
		t.Fatalf("section %q of %s has no commands", heading, page)
	}
	return blocks
}

// quotedCommand returns the command that a section's prose quotes, by its beginning.
func quotedCommand(t *testing.T, page, heading, prefix string) string {
	t.Helper()
	m := regexp.MustCompile("`(" + regexp.QuoteMeta(prefix) + "[^`]*)`").FindStringSubmatch(manualSection(t, page, heading))
	if m == nil {
		t.Fatalf("section %q of %s does not quote %q", heading, page, prefix)
	}
	return m[1] + "\n"
}

// recipeHost runs blocks of the manual: those that begin with "# On gw1" beside a gateway, and
// the others in a guest.
type recipeHost struct {
	*labtest.Guest
	t       *testing.T
	site    *driverSite
	gateway *gatewayProcess
	disk    string // the first device that the gateway's latest commands have printed
}

var printedDevice = regexp.MustCompile(`/dev/disk/by-id/dm-uuid-mpath-3[0-9a-f]{32}`)

// recordSSH stands in for ssh, and writes a script for the guest.
const recordSSH = `
: >ssh.sh
ssh() { printf '%s\n' "(${*:2}) <<'END OF INPUT'" "$(cat)" 'END OF INPUT' >>ssh.sh; }
`

// follow runs blocks after replacing the given pairs of texts, and returns their output.
func (h *recipeHost) follow(blocks []string, edits ...string) (out string) {
	h.t.Helper()
	for _, block := range blocks {
		if block = strings.NewReplacer(edits...).Replace(block); strings.HasPrefix(block, "# On gw1\n") {
			out += h.onGateway(block)
		} else {
			out += h.Run("unset BASH_ENV\n" + h.withDisk(block))
		}
	}
	return out
}

func (h *recipeHost) onGateway(block string) string {
	h.t.Helper()
	out := runManual(h.t, h.site.dir, recordSSH+block, "ISERGATE_API="+h.gateway.api())
	if device := printedDevice.FindString(out); device != "" {
		h.disk = device
	}
	return out + h.Run("unset BASH_ENV\n"+fileText(h.t, h.site.dir+"/ssh.sh"))
}

// withDisk fills in the device, which the reader's shell remembers from block to block.
func (h *recipeHost) withDisk(block string) string {
	return fmt.Sprintf("DISK=%s\n%s", h.disk, strings.ReplaceAll(block, mapOf("NAA"), h.disk))
}
