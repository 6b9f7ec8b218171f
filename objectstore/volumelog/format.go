package volumelog

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// Types of the stored formats. Package [format] documents them.
type (
	ErrShort      = format.ErrShort
	Encoding      = format.Encoding
	Features      = format.Features
	RecordType    = format.RecordType
	Record        = format.Record
	Location      = format.Location
	Kind          = format.Kind
	ExtentKind    = format.ExtentKind
	Extent        = format.Extent
	Identity      = format.Identity
	Attributes    = format.Attributes
	Header        = format.Header
	HistoryPoint  = format.HistoryPoint
	Holds         = format.Holds
	Position      = format.Position
	Layer         = format.Layer
	Entry         = format.Entry
	Manifest      = format.Manifest
	Part          = format.Part
	PartRef       = format.PartRef
	Window        = format.Window
	Snapshot      = format.Snapshot
	Ancestor      = format.Ancestor
	Base          = format.Base
	SnapshotTable = format.SnapshotTable
	EditOp        = format.EditOp
	TableEdit     = format.TableEdit
	Pin           = format.Pin
)

// Constants of the stored formats. Package [format] documents them.
const (
	MaxFrameBytes      = format.MaxFrameBytes
	Format2            = format.Format2
	Format3            = format.Format3
	FeatureCompressed  = format.FeatureCompressed
	FeatureEncrypted   = format.FeatureEncrypted
	FeatureRelocation  = format.FeatureRelocation
	FeatureRangeFence  = format.FeatureRangeFence
	FeatureLayers      = format.FeatureLayers
	FeatureSums        = format.FeatureSums
	RecordOptional     = format.RecordOptional
	FramePayload       = format.FramePayload
	FrameTrailer       = format.FrameTrailer
	FrameBytes         = format.FrameBytes
	HeaderBlock        = format.HeaderBlock
	MaxHeader          = format.MaxHeader
	MaxExtents         = format.MaxExtents
	MaxPayload         = format.MaxPayload
	MaxName            = format.MaxName
	MaxSize            = format.MaxSize
	MaxSameBlock       = format.MaxSameBlock
	KindOpen           = format.KindOpen
	KindData           = format.KindData
	KindFence          = format.KindFence
	ExtentData         = format.ExtentData
	ExtentZero         = format.ExtentZero
	ExtentSame         = format.ExtentSame
	AnchorSchedule     = format.AnchorSchedule
	MaxAnchors         = format.MaxAnchors
	MaxPart            = format.MaxPart
	MaxParts           = format.MaxParts
	MaxSnapshots       = format.MaxSnapshots
	MaxClones          = format.MaxClones
	MaxCloneDepth      = format.MaxCloneDepth
	MaxSnapshotsLevel4 = format.MaxSnapshotsLevel4
	MaxClonesLevel5    = format.MaxClonesLevel5
	EditCreate         = format.EditCreate
	EditDelete         = format.EditDelete
	EditRollback       = format.EditRollback
	EditPin            = format.EditPin
	EditUnpin          = format.EditUnpin
	EditFlatten        = format.EditFlatten
	EditHistory        = format.EditHistory
	EditHolds          = format.EditHolds
)

// Errors of the stored formats. Package [format] documents them.
var (
	ErrVersion        = format.ErrVersion
	ErrUnsupported    = format.ErrUnsupported
	ErrInvalid        = format.ErrInvalid
	ErrNoHistory      = format.ErrNoHistory
	ErrNoSnapshot     = format.ErrNoSnapshot
	ErrSnapshotExists = format.ErrSnapshotExists
	ErrSnapshotLimit  = format.ErrSnapshotLimit
)

// FrameSpan returns the byte range of n frames from first on in the object of loc.
// The last frame of an object may be shorter, so that the range may reach over its end.
// It does not apply to compressed objects; use a Reader.
func FrameSpan(loc Location, first, n int) (off int64, length int) {
	return format.FrameSpan(loc, first, n)
}

// VerifyFrames checks wire, which holds whole frames of the object of loc from
// frame first on, and moves their payloads together at the start of wire. It returns
// the payload, which is a part of wire. All but the last frame of wire are full; a
// shorter last one is the last of the object, if the object was read to its end.
// An error Is objectstore.ErrCorrupt, and wire is then undefined. Compressed and encrypted
// frames are ErrUnsupported; use a Reader.
func VerifyFrames(id uuid.UUID, loc Location, first int, wire []byte) ([]byte, error) {
	return format.VerifyFrames(id, loc, first, wire)
}

// NewIdentity returns an identity of node that was never used before.
func NewIdentity(node uuid.UUID) Identity { return format.NewIdentity(node) }

// DecodeHeader decodes the header at the start of b, which may hold more or less than the header.
// It returns ErrShort if b holds less, ErrVersion for a version and ErrUnsupported for compression or
// encryption that this program does not know, and otherwise an error that Is objectstore.ErrCorrupt.
// The result does not refer to b. Who fetched the header by its key compares identity with the key.
func DecodeHeader(b []byte) (*Header, error) { return format.DecodeHeader(b) }

// LogKey is the key of the log object at p, relative to the bucket's prefix.
func LogKey(id uuid.UUID, p Position) string { return format.LogKey(id, p) }

// DecodeManifest decodes a whole manifest. Errors are those of DecodeHeader, with
// objectstore.ErrCorrupt instead of ErrShort.
func DecodeManifest(b []byte) (*Manifest, error) { return format.DecodeManifest(b) }

// SnapshotKey returns the key of the manifest of the snapshot at p.
func SnapshotKey(id uuid.UUID, p Position) string { return format.SnapshotKey(id, p) }

// ValidateSnapshotName returns ErrInvalid for a name that no snapshot can have.
func ValidateSnapshotName(name string) error { return format.ValidateSnapshotName(name) }

// DroppedPins returns the pins of was whose clones have none in now.
func DroppedPins(was, now []Pin) []Pin { return format.DroppedPins(was, now) }
