package volumecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

const durabilityHelp = `--durability says when writes return:
  fast      from memory; a crash can lose those that the host has not flushed
  standard  from the journal, on every in-sync copy; they survive a crash
  offsite   as standard, but flushes wait for the bucket, and survive the loss of the site`

// durabilityFlag is one of api.Durabilities, or empty.
type durabilityFlag struct{ api.Durability }

func DurabilityNames() (names []string) {
	for _, d := range api.Durabilities() {
		names = append(names, string(d))
	}
	return names
}

func (f *durabilityFlag) String() string { return string(f.Durability) }
func (*durabilityFlag) Type() string     { return "PRESET" }

func (f *durabilityFlag) Set(text string) error {
	if f.Durability = api.Durability(strings.ToLower(text)); !slices.Contains(api.Durabilities(), f.Durability) {
		return errors.New("use one of " + strings.Join(DurabilityNames(), ", "))
	}
	return nil
}

// forNew returns the levels of a new volume. The usual level is left empty, because only the gateway
// knows whether it is a cluster, and a scoped token cannot ask.
func (f *durabilityFlag) forNew() (ack, flush string) {
	ack, flush = f.Levels(false)
	usual, _ := api.DurabilityStandard.Levels(false)
	return strings.TrimPrefix(ack, usual), strings.TrimPrefix(flush, usual)
}

func inCluster(v api.Volume) bool { return v.Owner != "" }

// presetOf returns the name of a volume's durability, or "custom".
func presetOf(v api.Volume) string {
	if v.Policy.OnUnmet == "degrade" { // no level is certain then
		return "custom"
	}
	return cmp.Or(string(v.Policy.Durability(inCluster(v))), "custom")
}

// durabilityOf names a volume's preset, unless that would hide a part of its policy.
func durabilityOf(c *cli.Env, v api.Volume) string {
	if preset := presetOf(v); preset != "custom" && !c.Details && v.Policy.OnUnmet == "block" && v.Policy.RecoveryPointSeconds == 0 {
		return fmt.Sprintf("%s durability", preset)
	}
	return policyOf(v)
}
