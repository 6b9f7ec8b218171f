// Package errtext prepares error messages for people.
package errtext

import "regexp"

// prefixes matches quoted text, which is a user's and stays, or the package names with which
// errors begin. Such a name starts a line or follows another clause.
var prefixes = regexp.MustCompile(`(?m)("(?:[^"\\\n]|\\.)*")|(^|[:;] )(?:(?:cluster: refused|` +
	`cache|catalog|cluster|homemap|objectstore|raftlog|readcache|replicator|volumelog): )+`)

// Plain returns the text of an error without the names of the packages that it has passed.
func Plain(text string) string { return prefixes.ReplaceAllString(text, "$1$2") }
