package format

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/google/uuid"
)

// Position is a place in the log: the object Seq of Epoch. The first one of a
// volume is {1, 0}; the zero Position means the start of the log.
type Position struct {
	Epoch uint64
	Seq   uint64
}

// Before tells whether p comes before q in the log.
func (p Position) Before(q Position) bool {
	return p.Epoch < q.Epoch || (p.Epoch == q.Epoch && p.Seq < q.Seq)
}

// Compare orders positions as the log does.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Epoch, q.Epoch), cmp.Compare(p.Seq, q.Seq))
}

// IsZero tells whether p is the zero Position.
func (p Position) IsZero() bool { return p == Position{} }

func (p Position) String() string { return fmt.Sprintf("%d/%d", p.Epoch, p.Seq) }

const (
	VolumesPrefix = "volumes/"
	HexDigits     = 16
)

func VolumePrefix(id uuid.UUID) string     { return VolumesPrefix + id.String() + "/" }
func LogPrefix(id uuid.UUID) string        { return VolumePrefix(id) + "log/" }
func CheckpointPrefix(id uuid.UUID) string { return VolumePrefix(id) + "checkpoint/" }
func PartPrefix(id uuid.UUID) string       { return VolumePrefix(id) + "checkpoint-part/" }

func (p Position) Path() string { return fmt.Sprintf("%016x/%016x", p.Epoch, p.Seq) }

// LogKey is the key of the log object at p, relative to the bucket's prefix.
func LogKey(id uuid.UUID, p Position) string { return LogPrefix(id) + p.Path() }

func CheckpointKey(id uuid.UUID, p Position) string { return CheckpointPrefix(id) + p.Path() }

func PartKey(id uuid.UUID, p Position, attempt uuid.UUID, n int) string {
	return fmt.Sprintf("%s%s/%s/%08x", PartPrefix(id), p.Path(), attempt, n)
}

// JustBefore is a key that is smaller than the log key of p and not smaller than
// that of any position before p.
func JustBefore(id uuid.UUID, p Position) string {
	if p.Seq == 0 {
		return LogPrefix(id) + fmt.Sprintf("%016x/", p.Epoch)
	}
	return LogKey(id, Position{p.Epoch, p.Seq - 1})
}

// ParsePosition reads "<epoch>/<seq>" and nothing else.
func ParsePosition(s string) (Position, bool) {
	if len(s) != 2*HexDigits+1 || s[HexDigits] != '/' {
		return Position{}, false
	}
	e, ok1 := ParseHex(s[:HexDigits])
	q, ok2 := ParseHex(s[HexDigits+1:])
	return Position{e, q}, ok1 && ok2
}

func ParseHex(s string) (uint64, bool) {
	if strings.ContainsAny(s, "ABCDEF+-_") {
		return 0, false
	}
	v, err := strconv.ParseUint(s, 16, 64)
	return v, err == nil
}

// Window is the objects of a log from one position to before another. A zero To means no end, so the
// zero Window is the whole log.
type Window struct{ From, To Position }

// Has reports whether the window includes p.
func (w Window) Has(p Position) bool { return !p.Before(w.From) && (w.To.IsZero() || p.Before(w.To)) }

// HasKey reports whether a key of a volume sorts into the window. Checkpoints and parts sort before
// the log, and snapshot manifests after it.
func (w Window) HasKey(id uuid.UUID, key string) bool {
	return (w.From.IsZero() || key >= LogKey(id, w.From)) && (w.To.IsZero() || key < LogKey(id, w.To))
}
