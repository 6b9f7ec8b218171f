package e2e

import (
	"path/filepath"
	"regexp"
	"testing"
)

// inManual returns the matches of a regular expression in the manual and the chart, each with a file that has it.
func inManual(t *testing.T, expression string) map[string]string {
	found, re := map[string]string{}, regexp.MustCompile(expression)
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md", "deploy/kubernetes/*.yaml", "deploy/kubernetes/*/*.yaml", "deploy/kubernetes/*/templates/*"} {
		files, _ := filepath.Glob(filepath.Join(repoRoot, pattern))
		if len(files) == 0 {
			t.Fatalf("no file matches %s", pattern)
		}
		for _, file := range files {
			for _, match := range re.FindAllString(fileText(t, file), -1) {
				found[match] = file
			}
		}
	}
	return found
}

// packagesInManual returns the shell patterns by which the manual names the output of "make dist".
func packagesInManual(t *testing.T) map[string]string {
	names := inManual(t, `isergate[-_][\w.*+~\[\]-]*\.(deb|rpm|whl|tgz|tar\.gz|tar)\b`)
	delete(names, "isergate-support-TIME.tar.gz")
	if len(names) == 0 {
		t.Fatal("the manual names no packages")
	}
	return names
}

// TestDist also matches the names against a real build.
func TestDistManualNeedsNoRelease(t *testing.T) {
	t.Parallel()
	version := regexp.MustCompile(`\d\.\d`)
	for name, file := range packagesInManual(t) {
		if version.MatchString(name) {
			t.Errorf("%s: an untagged build has no %s; use * for the version", file, name)
		}
	}
	for download, file := range inManual(t, `(?i)(ghcr\.io|docker\.io|quay\.io|oci:/|(https?://|go (install|get|run) )[\w.]*github[\w.]*)/\S*isergate\S*|`+
		`(apt|apt-get|dnf|pip) install( -\S+)* isergate([-_][a-z]+)?\s|helm repo add isergate`) {
		t.Errorf("%s: %q is not published", file, download)
	}
}
