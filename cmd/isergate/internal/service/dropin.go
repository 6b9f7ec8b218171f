package service

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// DropIn is the file that init writes. Its name sorts before the override.conf of "systemctl edit".
const DropIn = "/etc/systemd/system/" + unitName + ".d/10-init.conf"

const dropInHeader = `# Written by "isergate init", which replaces this file when it runs again.
# Make other changes with "systemctl edit isergate".
`

var unitEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%")

// unitWord writes a path as one word of a unit file.
func unitWord(path string) string {
	if strings.ContainsAny(path, ` '"\:`) || strings.TrimSpace(path) != path {
		return `"` + unitEscapes.Replace(path) + `"`
	}
	return unitEscapes.Replace(path)
}

// grant returns the settings that make the service wait for the disks of dirs, and let it write there.
// The prefix "-" leaves a missing directory to the gateway, whose error is clearer than systemd's.
func (u Unit) grant(dirs ...string) (unit, service []string) {
	for _, dir := range dirs {
		for _, path := range slices.Compact([]string{dir, resolve(dir)}) {
			if !followsInitiator(path) { // otherwise the gateway fails until the mount is there, and is restarted
				unit = append(unit, "RequiresMountsFor="+unitWord(path))
			}
			if !u.hides(path) {
				continue
			}
			// ReadWritePaths= has no effect below a hidden directory.
			if within(path, homeDirs...) && !slices.Contains(service, "ProtectHome=tmpfs") {
				service = append(service, "ProtectHome=tmpfs")
			}
			service = append(service, "BindPaths="+unitWord("-"+path))
		}
		service = append(service, "ReadWritePaths="+unitWord("-"+resolve(dir)))
	}
	return unit, service
}

// dropIn returns the content of DropIn for dirs and limits, or "" if the service needs none.
func (u Unit) dropIn(dirs []string, limits Limits) (string, error) {
	dirs = slices.DeleteFunc(slices.Clone(dirs), func(dir string) bool { return within(dir, Home) && within(resolve(dir), Home) })
	for _, dir := range dirs {
		if both := dir + resolve(dir); !utf8.ValidString(both) || strings.ContainsFunc(both, unicode.IsControl) {
			return "", fmt.Errorf("a systemd unit cannot name the directory %q: use a path without control characters", dir)
		}
	}
	unit, service := u.grant(dirs...)
	service = append(service, limits.settings()...)
	if len(service) == 0 {
		return "", nil
	}
	return dropInHeader + "[Unit]\n" + strings.Join(unit, "\n") + "\n\n[Service]\n" + strings.Join(service, "\n") + "\n", nil
}
