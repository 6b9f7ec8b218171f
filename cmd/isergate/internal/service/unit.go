package service

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// unitDirs are where systemd looks for units, in the order of precedence.
var unitDirs = []string{"/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"}

// Unit holds the words of RequiresMountsFor and of each setting in the [Service] section, with the
// drop-ins applied. It is read from the files, because systemd need not be running when a machine or
// an image is set up.
type Unit map[string][]string

// ReadUnit returns the installed unit, or nil if there is none.
func ReadUnit() Unit { return readUnit(unitDirs, "") }

// readUnit leaves out the drop-in at the path without.
func readUnit(dirs []string, without string) Unit {
	var unit string
	dropIns := map[string]string{}
	for _, dir := range slices.Backward(dirs) {
		if info, err := os.Stat(filepath.Join(dir, unitName)); err == nil && info.Mode().IsRegular() { // not a mask
			unit = filepath.Join(dir, unitName)
		}
		entries, _ := os.ReadDir(filepath.Join(dir, unitName+".d"))
		for _, entry := range entries {
			if path := filepath.Join(dir, unitName+".d", entry.Name()); filepath.Ext(path) == ".conf" && path != without {
				dropIns[entry.Name()] = path
			}
		}
	}
	if unit == "" {
		return nil
	}
	u := Unit{}
	u.addFile(unit)
	for _, name := range slices.Sorted(maps.Keys(dropIns)) {
		u.addFile(dropIns[name])
	}
	return u
}

func (u Unit) addFile(path string) {
	text, _ := os.ReadFile(path) // systemd also skips what it cannot read
	u.add(string(text))
}

// add applies the text of a unit file. An empty assignment resets a setting.
func (u Unit) add(text string) {
	var section, continued string
	for line := range strings.Lines(text + "\n\n") {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if backslashes := len(line) - len(strings.TrimRight(line, `\`)); backslashes%2 == 1 {
			continued += line[:len(line)-1] + " "
			continue
		}
		line, continued = continued+line, ""
		key, value, assigns := strings.Cut(line, "=")
		switch key, list := strings.TrimSpace(key), words(value); {
		case strings.HasPrefix(line, "["):
			section = line
		case !assigns, section != "[Service]" && key != "RequiresMountsFor":
		case len(list) == 0:
			delete(u, key)
		default:
			u[key] = append(u[key], list...)
		}
	}
}

var specifiers = strings.NewReplacer("%%", "%", "%S", "/var/lib", "%t", "/run", "%C", "/var/cache", "%N", "isergate", "%p", "isergate")

// words splits a value at white space, as systemd does for lists of paths.
func words(value string) (list []string) {
	var word []byte
	var quote byte
	for i := 0; i <= len(value); i++ {
		switch {
		case i == len(value) || quote == 0 && (value[i] == ' ' || value[i] == '\t'):
			if len(word) > 0 {
				list, word = append(list, specifiers.Replace(string(word))), nil
			}
		case value[i] == '\\' && i+1 < len(value):
			i++
			word = append(word, value[i])
		case quote != 0 && value[i] == quote:
			quote = 0
		case quote == 0 && (value[i] == '"' || value[i] == '\''):
			quote = value[i]
		default:
			word = append(word, value[i])
		}
	}
	return list
}

// value returns the last word assigned to a setting, with booleans as "yes" and "".
func (u Unit) value(key string) string {
	if len(u[key]) == 0 {
		return ""
	}
	switch last := u[key][len(u[key])-1]; strings.ToLower(last) {
	case "yes", "true", "on", "1":
		return "yes"
	case "no", "false", "off", "0":
		return ""
	default:
		return last
	}
}

var homeDirs = []string{"/home", "/root", "/run/user"}

// hides reports whether the service sees something else, or nothing, at a path.
func (u Unit) hides(path string) bool {
	bound := u.lists(path, "BindPaths", "") || u.lists(path, "BindReadOnlyPaths", "")
	switch protection := u.value("ProtectHome"); {
	case within(path, homeDirs...):
		return protection == "yes" || protection == "tmpfs" && !bound
	case within(path, "/tmp", "/var/tmp"):
		return u.value("PrivateTmp") != "" && !bound
	}
	return false
}

// writes reports whether the unit's sandbox lets the service write to a directory.
func (u Unit) writes(dir string) bool {
	real := resolve(dir)
	if u.hides(dir) || u.hides(real) {
		return false
	}
	for key, base := range map[string]string{
		"ReadWritePaths": "", "ReadWriteDirectories": "", "BindPaths": "",
		"StateDirectory": "/var/lib", "CacheDirectory": "/var/cache", "RuntimeDirectory": "/run",
	} {
		if u.lists(real, key, base) {
			return true
		}
	}
	switch protection := u.value("ProtectSystem"); {
	case within(real, homeDirs...):
		return u.value("ProtectHome") == ""
	case protection == "strict":
		return within(real, "/dev")
	case protection == "full" && within(real, "/etc"):
		return false
	default:
		return protection == "" || !within(real, "/usr", "/boot", "/efi")
	}
}

// lists reports whether a setting names path or a directory above it. Its entries are relative to base.
func (u Unit) lists(path, key, base string) bool {
	return slices.ContainsFunc(u[key], func(entry string) bool {
		entry = strings.TrimLeft(entry, "-+")
		if _, target, renamed := strings.Cut(entry, ":/"); renamed { // SOURCE:TARGET[:OPTIONS] of a bind mount
			entry, _, _ = strings.Cut("/"+target, ":")
		}
		entry = filepath.Join(base, entry)
		return filepath.IsAbs(entry) && within(path, entry, resolve(entry))
	})
}

// within reports whether path is one of dirs or lies below one.
func within(path string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return dir == "/" || strings.HasPrefix(path+"/", dir+"/") })
}

// resolve follows the symbolic links in the part of an absolute path that exists.
func resolve(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	} else if path == filepath.Dir(path) {
		return path
	}
	return filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))
}
