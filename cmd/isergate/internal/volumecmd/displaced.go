package volumecmd

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

// unfinishedImports are the imports whose names a command may take.
type unfinishedImports []api.Volume

// findImports must precede the command. The name is empty, or a UUID, if only the gateway knows it.
func findImports(ctx context.Context, node *api.Client, name string) (found unfinishedImports) {
	if name == "" || uuid.Validate(name) == nil {
		found, _ = node.Volumes(ctx) // the command itself reports a failure
	} else if v, err := node.Volume(ctx, name); err == nil {
		found = append(found, v)
	}
	return slices.DeleteFunc(found, func(v api.Volume) bool { return v.UnfinishedImport == nil })
}

// warnIfDisplaced says what has become of the import whose name a volume has taken.
func (all unfinishedImports) warnIfDisplaced(ctx context.Context, c *cli.Env, node *api.Client, name, id string) {
	for _, was := range all {
		if was.Name != name || was.UUID == id {
			continue
		}
		uploaded := view.Size(was.ObjectBytes)
		switch now, err := node.Volume(ctx, was.UUID); {
		case api.CodeOf(err) == api.CodeNotFound, err == nil && now.State == "deleting":
			c.Warn("discarded the interrupted import of %s, which had uploaded %s", name, uploaded)
		case err != nil:
			c.Warn(`an interrupted import had the name %s: see "isergate events" for what has become of it`, name)
		default:
			c.Warn(`the interrupted import of %s, which has uploaded %s, is now named %s: repeat it with that name to resume, or run "isergate volume delete %[3]s"`,
				name, uploaded, now.Name)
		}
	}
}
