// Package cmdshared has the flags, arguments, warnings and waits that several groups of commands use.
// They may take a cli.Env and call the API; plain formatting belongs in package view.
package cmdshared

import (
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

func ParseLabelChanges(args []string) (api.ChangeLabels, error) {
	change := api.ChangeLabels{Set: api.Labels{}}
	for _, arg := range args {
		if key, value, ok := strings.Cut(arg, "="); ok {
			change.Set[key] = value
		} else if key, ok := strings.CutSuffix(arg, "-"); ok {
			change.Remove = append(change.Remove, key)
		} else {
			return change, api.Errorf(api.CodeInvalid, "invalid label %q: use KEY=VALUE to set it, or KEY- to remove it", arg)
		}
	}
	return change, nil
}

// SplitSnapshot reads VOLUME@SNAPSHOT, or the two as separate arguments.
func SplitSnapshot(args ...string) (volume, snapshot string, err error) {
	volume, snapshot, _ = strings.Cut(strings.Join(args, "@"), "@")
	if volume == "" || snapshot == "" || strings.Contains(snapshot, "@") {
		err = api.Errorf(api.CodeInvalid, "invalid snapshot %q: use VOLUME@SNAPSHOT", strings.Join(args, " "))
	}
	return volume, snapshot, err
}
