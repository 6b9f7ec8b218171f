package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

// trashVolume deletes v with a delayed purge, and says what becomes of it.
func trashVolume(ctx context.Context, node *api.Client, v api.Volume, r api.DeleteVolume) (string, error) {
	if err := node.DeleteVolume(ctx, v.UUID, r); err != nil {
		return "", err
	}
	return trashed(ctx, node, v, fmt.Sprintf("Volume %s deleted.", v.Name)), nil // it may have been purged or undeleted since
}

// trashed says until when the trash keeps a volume, or returns otherwise if it does not have it.
func trashed(ctx context.Context, node *api.Client, v api.Volume, otherwise string) string {
	now, err := node.Volume(ctx, v.UUID)
	if err != nil || now.Trash == nil {
		return otherwise
	}
	return fmt.Sprintf("Volume %s deleted; it will be purged %s. To bring it back, run: isergate volume undelete %s", now.Trash.Name, purgeTime(now.Trash), now.Name)
}

// keptCopy is the sentence to add after a token has deleted a snapshot or rolled a volume back, or "".
func keptCopy(ctx context.Context, node *api.Client, what string) string {
	if me, _ := node.WhoAmI(ctx); me.DeletionDelaySeconds > 0 { // only for the hint
		return fmt.Sprintf(` Because of deletion_delay, a copy of %s is kept for %s: see "isergate volume list --deleted".`, what, formatSeconds(me.DeletionDelaySeconds))
	}
	return ""
}

func purgeTime(t *api.Trash) string {
	if t.HeldBy != "" {
		return fmt.Sprintf("after %s, once it is no longer held by %s", when(&t.PurgeAt), t.HeldBy)
	}
	return "after " + when(&t.PurgeAt)
}

func printTrash(w io.Writer, t *api.Trash) {
	if t != nil {
		row(w, "Deleted", fmt.Sprintf("%s, as %s; to be purged %s", when(&t.Deleted), t.Name, purgeTime(t)))
	}
}

// trashLine stands for the whole trash wherever volumes are counted or listed.
func trashLine(t *api.TrashSummary) string {
	text := api.TrashEntries(t.Entries)
	if t.Held > 0 {
		text += fmt.Sprintf(", %d held", t.Held)
	}
	if t.NextPurge != nil {
		text += ", next purge " + when(t.NextPurge)
	}
	return text + `: see "isergate volume list --deleted"`
}

// withoutTrash splits a list into its volumes and the trash, which is nil if it is empty.
func withoutTrash(all []api.Volume) ([]api.Volume, *api.TrashSummary) {
	return slices.DeleteFunc(slices.Clone(all), func(v api.Volume) bool { return v.Trash != nil }), api.SummarizeTrash(all)
}

// printTrashLine ends a table of volumes.
func printTrashLine(w io.Writer, t *api.TrashSummary) {
	if t != nil {
		fmt.Fprintf(w, "Trash: %s.\n", trashLine(t))
	}
}

// trashRow is the name of the row that stands for the trash in a table of volumes.
func trashRow(entries int) string { return "(trash: " + api.TrashEntries(entries) + ")" }

// liveStates returns the number of volumes in each state, without the trash.
func liveStates(s api.Status) map[string]int {
	if s.Trash == nil {
		return s.VolumeStates
	}
	states := map[string]int{}
	for state, n := range s.VolumeStates {
		if n -= s.Trash.States[state]; n > 0 {
			states[state] = n
		}
	}
	return states
}

func printDeletedVolumes(w io.Writer, volumes []api.Volume) {
	row(w, "NAME", "FORMER NAME", "SIZE", "DELETED", "PURGE AFTER", "HELD BY")
	slices.SortStableFunc(volumes, func(a, b api.Volume) int {
		return cmp.Or(cmp.Compare(a.Trash.Name, b.Trash.Name), a.Trash.Deleted.Compare(b.Trash.Deleted))
	})
	for _, v := range volumes {
		row(w, v.Name, v.Trash.Name, size(v.SizeBytes), when(&v.Trash.Deleted), when(&v.Trash.PurgeAt), dash(v.Trash.HeldBy))
	}
}

func (c *cli) volumeUndelete() *cobra.Command {
	var r api.UndeleteVolume
	cmd := &cobra.Command{
		Use: "undelete NAME", Short: "Bring back a deleted volume that is not purged yet", Args: cobra.ExactArgs(1),
		Long: `Bring back a deleted volume that is not purged yet, with its data, NAA and snapshots. NAME is its
former name, or the one in "isergate volume list --deleted".

After --purge-after, it also keeps its labels, schedules and all settings. A volume that was deleted
without a flag is restored from the bucket instead, which needs the role admin.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			v, err := c.undelete(ctx, node, args[0], r)
			if err != nil {
				return err
			}
			return c.print(v, func(w io.Writer) { fmt.Fprintf(w, "Volume %s (%s) undeleted.\n", v.Name, v.UUID) })
		}),
	}
	cmd.Flags().StringVar(&r.As, "as", "", "new name, if the former one is taken")
	return cmd
}
