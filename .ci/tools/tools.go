//go:build tools

// Package tools pins the linter and the Go API checker.
package tools

import (
	_ "golang.org/x/exp/cmd/apidiff"
	_ "honnef.co/go/tools/cmd/staticcheck"
)
