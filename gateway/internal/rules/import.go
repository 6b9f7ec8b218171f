package rules

import (
	"cmp"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/units"
)

// InPlainImport reports whether a volume is an unfinished import without --update. The entry may be nil.
func InPlainImport(entry *catalog.Volume) bool {
	return entry != nil && entry.Import.Plain && entry.InFirstImport() && entry.Deleting == nil
}

// AwaitsCommit reports whether a plain import has all its data, and is not yet listed as complete.
func AwaitsCommit(entry *catalog.Volume) bool {
	return InPlainImport(entry) && !entry.Import.Unfinished()
}

// YieldsName reports whether a volume gives up its name when another one asks for it.
func YieldsName(entry *catalog.Volume) bool {
	return InPlainImport(entry) && !entry.Import.Interrupted.IsZero()
}

// NameHolder returns the volume that keeps others from taking a name, or nil.
func NameHolder(s *catalog.State, name string) *catalog.Volume {
	if entry := s.Volume(name); !YieldsName(entry) {
		return entry
	}
	return nil
}

// AllowPass refuses a pass of an import that the volume's state forbids.
func AllowPass(entry *catalog.Volume, plain bool) error {
	switch {
	case entry == nil:
	case plain && !InPlainImport(entry):
		return ErrExists(entry)
	case !plain && (!entry.Import.Updatable || entry.Import.Plain):
		return ErrNotUpdatable(entry.Name)
	}
	return Allow(entry, UpdateImport)
}

// ErrExists refuses a plain import under the name of a volume.
func ErrExists(entry *catalog.Volume) error {
	advice := "choose another name"
	if entry.Deleting != nil {
		advice = "wait for its deletion, or " + advice
	} else if entry.Import.Updatable && !entry.Import.Plain {
		advice = "add --update to continue its import, or " + advice
	} else if entry.Importing() {
		advice = "wait for its running import, delete it, or " + advice
	}
	return Conflict("volume %s already exists: %s", entry.Name, advice).Because(api.ReasonAlreadyExists)
}

// ErrNotUpdatable refuses a pass for a volume that has no snapshot of an earlier one.
func ErrNotUpdatable(name string) error {
	return Conflict("volume %s already exists, and was not imported with --update, or its import's snapshot was deleted: choose another name", name).Because(api.ReasonAlreadyExists)
}

// CheckPass refuses a step of any pass but the volume's current one.
func CheckPass(entry *catalog.Volume, pass uuid.UUID) error {
	if pass == uuid.Nil || entry.Import.Pass != pass {
		return ErrPassReplaced(entry.Name)
	}
	return Allow(entry, UpdateImport)
}

// ErrPassReplaced is the refusal of CheckPass.
func ErrPassReplaced(name string) error {
	return Conflict("this import of volume %s was cancelled, or a later one has replaced it", name)
}

const newSourceAdvice = "if the source is right, add --new-source"

// CheckSource refuses a disk that does not seem to be that of the previous pass.
func CheckSource(entry *catalog.Volume, r api.BeginImport) error {
	switch was := entry.Import; {
	case r.NewSource:
		return nil
	case was.Source == "":
		return otherSource("volume %s was restored, so its source is not known", entry.Name)
	case was.Source != r.Source:
		return otherSource("volume %s was imported from %q, not from %q", entry.Name, was.Source, r.Source)
	case was.DiskID != "" && was.DiskID != r.DiskID:
		return otherSource("volume %s was imported from a disk with the identifier %s, and this disk has %s", entry.Name, was.DiskID, cmp.Or(r.DiskID, "none"))
	case r.SourceBytes == 0:
		return nil
	}
	return CheckSourceSize(entry, r.SourceBytes)
}

// CheckSourceSize refuses a disk that has shrunk, as one from a broken pipe seems to.
func CheckSourceSize(entry *catalog.Volume, size int64) error {
	if was := entry.Import.SourceBytes; size < was {
		return otherSource("volume %s was imported from a disk of %s, and this one is %s smaller", entry.Name, units.Size(was), units.Size(was-size))
	}
	return nil
}

func otherSource(format string, args ...any) error {
	return Conflict("%s: %s", fmt.Sprintf(format, args...), newSourceAdvice).Because(api.ReasonOtherSource)
}

// PassAdvice says how to end an unfinished pass.
func PassAdvice(entry *catalog.Volume) string {
	const resume = `wait for it, repeat "isergate volume import --update" if it was interrupted, or `
	if entry.Import.Plain {
		return "wait for it, repeat the import if it was interrupted, or delete the volume"
	} else if entry.InFirstImport() {
		return resume + "delete the volume"
	}
	return resume + fmt.Sprintf(`run "isergate volume import --cancel %s"`, entry.Name)
}
