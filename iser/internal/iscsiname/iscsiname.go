// Package iscsiname defines the form in which iSCSI names are stored and compared. Logins, targets,
// ACLs and persistent reservations all use it.
package iscsiname

import "strings"

// QEMU derives its initiator name from the guest's name, which may contain spaces and commas. SCSI
// port names use the comma as a separator and cannot contain spaces.
var escaper = strings.NewReplacer(" ", "%20", ",", "%2c")

// Normalize lowers the case of name and escapes its spaces and commas. It is idempotent.
func Normalize(name string) string { return escaper.Replace(strings.ToLower(name)) }
