package importpass

import (
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// NeverWhole reports whether a bucket shows a volume's first import as unfinished, both in its disk
// record and in its log. The record alone proves nothing, because its successor may have been lost.
func NeverWhole(disk volumelog.Disk, t *volumelog.SnapshotTable) bool {
	endsPass := func(s volumelog.Snapshot) bool { return !s.Deleted && s.Schedule == WholeSchedule }
	return disk.Incomplete && slices.ContainsFunc(t.All(), volumelog.MarksUnfinishedImport) && !slices.ContainsFunc(t.All(), endsPass)
}

// PurgeAdvice says how to delete an unfinished import without its site. The URL is quoted for a shell.
func PurgeAdvice(url string, id uuid.UUID) string {
	return fmt.Sprintf("unless a site still lists it, delete what it has uploaded: isergate bucket purge %s %s --force", url, id)
}
