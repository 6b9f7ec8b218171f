// Package docs holds the page of the manual that the gateway serves.
package docs

import _ "embed"

// Runbook is the Markdown text of runbook.md.
//
//go:embed runbook.md
var Runbook string
