// Package clitest runs command lines in tests, against a gateway in the test's process. It also has the
// fixtures that the tests of several groups share.
package clitest

import (
	"io"
	"os"
	"testing"

	"github.com/spf13/cobra"
)

// The exit codes that the manual promises.
const (
	ExitOK     = 0
	ExitFailed = 1
	ExitUsage  = 2
)

const version = "0.0.0-test"

type (
	runFunc  = func(version string, args []string, stdout, stderr io.Writer) int
	treeFunc = func(version string, stdout, stderr io.Writer) *cobra.Command
)

var program struct {
	run  runFunc
	tree treeFunc
}

// Main runs a package's tests with the functions of package commands. That package imports every
// group, so only a group's external test package can name them.
func Main(m *testing.M, run runFunc, tree treeFunc) {
	program.run, program.tree = run, tree
	os.Exit(m.Run())
}

// Run executes a command line and returns its exit code.
func Run(args []string, stdout, stderr io.Writer) int {
	return program.run(version, args, stdout, stderr)
}

// Tree returns the root command.
func Tree(stdout, stderr io.Writer) *cobra.Command {
	return program.tree(version, stdout, stderr)
}

// Unchanged ends the answer of a repeated command. Playbooks look for it.
const Unchanged = "Nothing was changed."
