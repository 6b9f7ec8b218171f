package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	homePrefix = regexp.MustCompile(`^(~|\$HOME|\$\{HOME\})(/|$)`)
	variable   = regexp.MustCompile(`\$([A-Za-z_]\w*|\{\w+\})`)
)

// checkVariables refuses a path with an environment variable, unless a file of that literal name exists.
func (c *Config) checkVariables(path, key string) error {
	name := variable.FindString(strings.TrimPrefix(path, c.DataDir+"/")) // data_dir has its own check
	if name == "" {
		return nil
	}
	if _, err := os.Lstat(path); err != nil {
		return fmt.Errorf("%s is not expanded: write the full path, or create %s first if that is its name", name, path)
	}
	c.warnings = append(c.warnings, fmt.Sprintf("%s: %s is not expanded: using the existing %s", key, name, path))
	return nil
}

// expandHome replaces a leading "~" or "$HOME" with the home directory. Earlier releases took them
// literally, so a literal path that holds data stays in use.
func (c *Config) expandHome(path, key string) (string, error) {
	prefix := homePrefix.FindString(path)
	if prefix == "" {
		return path, c.checkVariables(path, key)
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
	path = filepath.Join(home, path[len(prefix):])
	return path, c.checkVariables(path, key)
}

// holdsData reports whether path exists and is not an empty directory.
func holdsData(path string) bool {
	if _, err := os.Lstat(path); err != nil {
		return false
	}
	entries, err := os.ReadDir(path)
	return err != nil || len(entries) > 0
}
