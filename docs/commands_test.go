package docs_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

func TestCommandsSelectTests(t *testing.T) {
	command := regexp.MustCompile("go test [^`\n]*")
	lastPattern := regexp.MustCompile(`.* -(?:run|bench) '?([^' ]+)`)
	checked := 0
	err := filepath.WalkDir("..", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Name() == "node_modules":
			return fs.SkipDir
		case filepath.Ext(path) != ".md" && entry.Name() != "Makefile":
			return nil
		}
		text, err := os.ReadFile(path)
		for _, line := range command.FindAllString(string(text), -1) {
			pattern := lastPattern.FindStringSubmatch(line)
			for word := range strings.FieldsSeq(line) {
				if pattern == nil || !strings.HasPrefix(word, "./") {
					continue
				}
				checked++
				if err := testtier.CheckSelection(filepath.Join("..", strings.TrimSuffix(word, "/...")), pattern[1]); err != nil {
					t.Errorf("%s: %v", path, err)
				}
			}
		}
		return err
	})
	if err != nil || checked == 0 {
		t.Errorf("%d commands were checked: %v", checked, err)
	}
}
