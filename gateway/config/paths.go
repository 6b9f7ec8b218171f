package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// expandHome replaces a leading "~" with the home directory. The first release took it literally,
// so a literal path that holds data stays in use.
func (c *Config) expandHome(path, key string) (string, error) {
	if path != "~" && !strings.HasPrefix(path, "~/") {
		return path, nil
	}
	literal, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	if holdsData(literal) || strings.HasPrefix(literal, c.DataDir+"/") {
		c.warnings = append(c.warnings, fmt.Sprintf("%s: using %s instead of the home directory, because it already holds data: move it, or write its full path", key, literal))
		return literal, nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("cannot expand %s: %w: write the full path", path, err)
	}
	return filepath.Join(home, path[1:]), nil
}

// holdsData reports whether path exists and is not an empty directory.
func holdsData(path string) bool {
	if _, err := os.Lstat(path); err != nil {
		return false
	}
	entries, err := os.ReadDir(path)
	return err != nil || len(entries) > 0
}
