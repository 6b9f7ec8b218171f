//go:build manpages

package main

import (
	"errors"
	"log"
	"os"
	"path/filepath"

	"github.com/spf13/cobra/doc"
)

// With the manpages tag the program writes its man pages and shell completions into the directory
// given as its argument, for deploy/dist. The tag keeps the generator out of the released binary.
func init() {
	_ = os.Unsetenv("ISERGATE_API") // it would appear as the default of --api
	dir, root := os.Args[1], new(cli).command()
	root.DisableAutoGenTag = true
	header := &doc.GenManHeader{Section: "1", Source: "isergate " + programVersion(), Manual: "isergate manual"}
	completion := filepath.Join(dir, "completions", "isergate")
	if err := errors.Join(
		doc.GenManTree(root, header, filepath.Join(dir, "man")),
		root.GenBashCompletionFileV2(completion+".bash", true),
		root.GenZshCompletionFile(completion+".zsh"),
		root.GenFishCompletionFile(completion+".fish", true),
	); err != nil {
		log.Fatal(err)
	}
	os.Exit(exitOK)
}
