package view

import (
	"cmp"
	"path"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func AccessOf(a api.Attachment) string {
	access := "shared"
	if a.Exclusive {
		access = "exclusive"
	}
	if a.ReadOnly {
		access += ", read-only"
	}
	return access
}

// RDMAPath names a provider with its adapter, as in verbs/mlx5_0/RoCE.
func RDMAPath(provider, device, link string) string {
	return cmp.Or(path.Join(provider, device, link), "-")
}

// HostOf returns the name of a host, or else its initiator name.
func HostOf(name, initiator string) string { return cmp.Or(name, initiator) }

// StepsError is an error with lines that follow its message without a prefix, so that they can be copied.
type StepsError struct {
	Err   error
	Steps string
}

func (e StepsError) Error() string { return e.Err.Error() }
func (e StepsError) Unwrap() error { return e.Err }

// HostNames returns a phrase of bounded length, such as "hosts db1 and db2".
func HostNames(hosts []string) string {
	names := make([]string, len(hosts))
	for i, h := range hosts {
		names[i] = Printable(h)
	}
	return units.Names("host", names)
}

func ReadOnlyMark(readOnly bool) string {
	if readOnly {
		return " (read-only)"
	}
	return ""
}
