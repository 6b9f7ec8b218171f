package rules

import (
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// Feature is something that older releases cannot store or serve.
type Feature struct {
	name  string
	level func(*catalog.State, string) error
}

var level3, level4, level5 = (*catalog.State).RequireFinalized, (*catalog.State).RequireLevel4, (*catalog.State).RequireLevel5

// The features, by format level.
var (
	Collection   = Feature{"garbage collection", level3}
	Compression  = Feature{"compression", level3}
	Encryption   = Feature{"encryption", level3}
	ImageImport  = Feature{"image import", level3}
	Limits       = Feature{"IOPS and bandwidth limits", level3}
	NewIdentity  = Feature{"a volume with a new identity", level3}
	ReadOnlyLUNs = Feature{"read-only LUNs", level3}
	Repair       = Feature{"repair", level3}
	Snapshots    = Feature{"snapshots", level3}

	Attachments      = Feature{"attachments", level4}
	DelayedPurge     = Feature{"--purge-after", level4}
	History          = Feature{"restores to a past time", level4}
	LiveClones       = Feature{"clones of live volumes", level4}
	LoweredPolicies  = Feature{"lowered policies", level4}
	Mirrors          = Feature{"mirrors", level4}
	Protection       = Feature{"protection", level4}
	RecoveryPoint    = Feature{"a recovery point", level4}
	RestrictedTokens = Feature{"tokens with a scope or an expiry", level4}
	SnapshotInfo     = Feature{"labelled and retained snapshots", level4}
	Standby          = Feature{"a standby site", level4}
	Tiers            = Feature{fmt.Sprintf("tiers, time zones and more than %d snapshots", catalog.MaxScheduled), level4}

	StoredHolds     = Feature{"holds in the log", level5}
	Silences        = Feature{"silences", level5}
	Maintenance     = Feature{"maintenance mode", level5}
	VolumeMoves     = Feature{"volume moves", level5}
	PinningTokens   = Feature{"--allow-pinning", level5}
	PublishedTokens = Feature{"published tokens", level5}
	PurgeNotes      = Feature{"the expiry of tombstones", level5}
	Selections      = Feature{"schedules by label or prefix, or with a history", level5}
	MirrorUploads   = Feature{"a mirror's encryption and storage class", level5}
	RecoveryRecords = Feature{"stored recovery checks", level5}
	Receipts        = Feature{"receipts", level5}

	Rebuild       = Feature{"a rebuild", (*catalog.State).RequireLevel6}
	MirrorRate    = Feature{"a mirror's rate", (*catalog.State).RequireLevel6}
	DeletionDelay = Feature{"a change that deletion_delay postpones", (*catalog.State).RequireLevel6}
	HostNames     = Feature{"host names", (*catalog.State).RequireLevel6}
	ImportPasses  = Feature{"an import with --update", (*catalog.State).RequireLevel6}
	Revert        = Feature{"reverting a volume", (*catalog.State).RequireLevel6}

	ACLRevisions = Feature{"revisions of ACL entries", (*catalog.State).RequireLevel6}
	ScopeLimits  = Feature{"--max-volumes and --max-hosts", (*catalog.State).RequireLevel6}
	Snapshotters = Feature{"the role snapshotter", (*catalog.State).RequireLevel6}
	TokenRecords = Feature{"a token's creator and last use", (*catalog.State).RequireLevel6}

	AwaitedVolumes = Feature{"the progress of a promotion", (*catalog.State).RequireLevel7}
	SiteSettings   = Feature{"site settings", (*catalog.State).RequireLevel7}

	ResumableImports = Feature{"a resumable import without --update", (*catalog.State).RequireLevel8}
	SnapshotTakers   = Feature{"the token of a snapshot", (*catalog.State).RequireLevel8}
	Transports       = Feature{"a host's transport", (*catalog.State).RequireLevel8}

	HostKinds       = Feature{"a host's kind", (*catalog.State).RequireLevel9}
	ReleasedReverts = Feature{"a revert with --released", (*catalog.State).RequireLevel9}
)

// Format3Volume is the feature of opening a stored volume that has object format 3.
func Format3Volume(name string) Feature { return Feature{fmt.Sprintf("volume %q", name), level3} }

// Require refuses the first feature that the catalogue's format level lacks.
func Require(s *catalog.State, features ...Feature) error {
	for _, f := range features {
		if err := f.level(s, f.name); err != nil {
			return Conflict("%w", err).Because(api.ReasonUpgradeIncomplete)
		}
	}
	return nil
}
