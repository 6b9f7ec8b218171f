package config

import (
	"os"
	"path/filepath"
)

// MountsSuffix follows the name of a configuration file in that of its mounts file, which lists the
// mount points that the node's directories need. It is a separate file because earlier releases
// refuse unknown keys.
const MountsSuffix = ".mounts"

// MountsFile returns the path of the mounts file that Load has found, or "".
func (c *Config) MountsFile() string { return c.mounts }

func findMountsFile(configFile string) string {
	path, err := filepath.Abs(configFile + MountsSuffix)
	if err == nil {
		_, err = os.Lstat(path)
	}
	if err != nil {
		return ""
	}
	return path
}
