//go:build manpages

package main

import (
	"errors"
	"log"
	"os"
	"path/filepath"
	"regexp"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/isergate/isergate/cmd/isergate/internal/commands"
)

// With the manpages tag the program writes its man pages and shell completions into the directory
// given as its argument, for deploy/dist. The tag keeps the generator out of the released binary.
func init() {
	_ = os.Unsetenv("ISERGATE_API") // it would appear as the default of --api
	dir, root := os.Args[1], commands.Tree(programVersion(), os.Stdout, os.Stderr)
	root.DisableAutoGenTag = true
	fenceTables(root)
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
	os.Exit(0)
}

var indentedLines = regexp.MustCompile(`(?m)(^ +.*\n)+`)

// fenceTables keeps the layout of indented help text, which the generator reads as Markdown.
func fenceTables(cmd *cobra.Command) {
	if cmd.Long != "" {
		cmd.Long = indentedLines.ReplaceAllString(cmd.Long+"\n", "\n```\n${0}```\n\n")
	}
	for _, sub := range cmd.Commands() {
		fenceTables(sub)
	}
}
