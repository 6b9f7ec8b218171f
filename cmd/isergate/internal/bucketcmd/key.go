package bucketcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func KeyCommand(c *cli.Env) *cobra.Command {
	show := func(ask func(*api.Client, context.Context) (api.Keys, error)) func(*cobra.Command, []string) error {
		return c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			keys, err := ask(node, ctx)
			if err != nil {
				return err
			}
			return errors.Join(c.Print(keys, func(w io.Writer) { printKeys(c, w, keys) }), checkKeys(c, keys), checkMirrorKeys(c, keys))
		})
	}
	return cli.Group("key", "Manage the master keys of encrypted volumes", &cobra.Command{
		Use: "generate", Short: "Print a new random master key", Args: cobra.NoArgs,
		RunE: c.Does(func(context.Context, []string) error {
			var key volumelog.MasterKey
			rand.Read(key[:])
			text := hex.EncodeToString(key[:])
			return c.Print(map[string]string{"id": key.ID(), "key": text}, func(w io.Writer) { fmt.Fprintf(w, "%s # ID %s\n", text, key.ID()) })
		}),
	}, &cobra.Command{
		Use: "status", Short: "Show which keys the nodes have and the volumes and mirrors need; exit 1 if one is missing", Args: cobra.NoArgs,
		RunE: show((*api.Client).Keys),
	}, &cobra.Command{
		Use: "rotate", Short: "Switch all encrypted volumes to the first master key, online", Args: cobra.NoArgs,
		Long: `Have every node read its master keys again, and wrap each volume's data key with the first one.
Before this, put the new key above the old one on every node. All nodes must be online. No data is
rewritten, and the command can be repeated.`,
		RunE: show(func(node *api.Client, ctx context.Context) (api.Keys, error) { return rotateKeys(c, node, ctx) }),
	})
}

func rotateKeys(c *cli.Env, node *api.Client, ctx context.Context) (api.Keys, error) {
	before, _ := node.Keys(ctx) // the rotation reports a failure
	after, err := node.RotateKeys(ctx)
	if err == nil && len(after.Volumes) > 0 && slices.Equal(before.Volumes, after.Volumes) {
		c.Warn("no volume changed its master key: to switch to a new key, put it on the first line")
	}
	return after, err
}

func printKeys(c *cli.Env, w io.Writer, keys api.Keys) {
	view.Row(w, "NODE", "MASTER KEYS, CURRENT FIRST")
	for _, n := range keys.Nodes {
		view.Row(w, c.NameOf(n.Node), cmp.Or(n.Error, view.List(n.Keys)))
	}
	view.Row(w)
	view.Row(w, "VOLUME", "UUID", "MASTER KEY")
	printVolumeKeys(w, keys.Volumes)
	for _, m := range keys.Mirrors {
		view.Row(w)
		view.Row(w, "IN MIRROR "+m.Name, "UUID", "MASTER KEY")
		if m.Error != "" {
			view.Row(w, "(all volumes)", "-", "unknown: keep all keys")
		}
		printVolumeKeys(w, m.Volumes)
	}
}

// printVolumeKeys prints one row for the entries of the trash that share a master key.
func printVolumeKeys(w io.Writer, volumes []api.VolumeKey) {
	trash := map[string]int{}
	for _, v := range volumes {
		if v.Trashed {
			trash[v.MasterKey]++
		} else {
			view.Row(w, cmp.Or(v.Name, "(only in the bucket)"), v.UUID, view.Dash(v.MasterKey))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(trash)) {
		view.Row(w, view.TrashRow(trash[key]), "-", view.Dash(key))
	}
}

// checkMirrorKeys fails if no node has the key of a volume's copy. It warns of copies that need an
// earlier key, and of mirrors whose keys are unknown.
func checkMirrorKeys(c *cli.Env, keys api.Keys) (err error) {
	loaded, current := map[string]bool{}, map[string]bool{}
	for _, n := range keys.Nodes {
		for i, id := range n.Keys {
			loaded[id], current[id] = true, current[id] || i == 0
		}
	}
	for _, m := range keys.Mirrors {
		if m.Error != "" && len(loaded)+len(keys.Volumes) > 0 {
			c.Warn("the master keys that mirror %s needs are unknown: %s: keep all keys until it can be read", m.Name, m.Error)
		}
		for _, v := range m.Volumes {
			switch name := cmp.Or(v.Name, v.UUID); {
			case v.MasterKey == "":
				c.Warn("mirror %s has no readable wrapped key of volume %s, so that copy cannot be restored", m.Name, name)
			case v.Name != "" && !loaded[v.MasterKey]:
				err = errors.Join(err, fmt.Errorf(`mirror %s needs master key %s for volume %s, and no node has it: add it, or run "isergate mirror wait %[1]s"`, m.Name, v.MasterKey, name))
			case !current[v.MasterKey]:
				c.Warn("mirror %s still needs master key %s for volume %s: keep that key", m.Name, v.MasterKey, name)
			}
		}
	}
	return err
}

// checkKeys fails if a node lacks the key of a volume, and warns of volumes that rotations skip.
func checkKeys(c *cli.Env, keys api.Keys) (err error) {
	for _, v := range keys.Volumes {
		lacking := slices.IndexFunc(keys.Nodes, func(n api.NodeKeys) bool { return n.Error == "" && !slices.Contains(n.Keys, v.MasterKey) })
		current := slices.ContainsFunc(keys.Nodes, func(n api.NodeKeys) bool { return slices.Index(n.Keys, v.MasterKey) == 0 })
		switch {
		case v.MasterKey == "" && v.Name != "":
			err = errors.Join(err, fmt.Errorf("the bucket has no readable wrapped key of volume %s: run \"isergate volume repair %[1]s\" before any restart, or copy it back from a backup", v.Name))
		case v.MasterKey == "":
			c.Warn("the bucket has no readable wrapped key of volume %s, so it cannot be restored", v.UUID)
		case v.Name == "" && !current:
			c.Warn("volume %s is only in the bucket, and is not rotated: keep master key %s to restore it", v.UUID, v.MasterKey)
		case v.Name != "" && lacking >= 0:
			err = errors.Join(err, fmt.Errorf("node %s lacks master key %s of volume %s: add it, and reload", c.NameOf(keys.Nodes[lacking].Node), v.MasterKey, v.Name))
		}
	}
	return err
}
