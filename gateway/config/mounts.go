package config

import (
	"cmp"
	"os"
	"path/filepath"
)

// MountsSuffix follows the name of a configuration file in that of its mounts file, which lists the
// mount points that the node's directories need. It is a separate file because earlier releases
// refuse unknown keys.
const MountsSuffix = ".mounts"

// MountsFile returns the path of the mounts file that Load has found, or "".
func (c *Config) MountsFile() string { return c.mounts }

// findMountsFile looks beside the configuration file, and then beside the file that it links to.
func findMountsFile(configFile string) string {
	target, _ := filepath.EvalSymlinks(configFile) // the file has just been read
	for _, name := range []string{configFile, cmp.Or(target, configFile)} {
		path, err := filepath.Abs(name + MountsSuffix)
		if err == nil {
			_, err = os.Lstat(path)
		}
		if err == nil {
			return path
		}
	}
	return ""
}
