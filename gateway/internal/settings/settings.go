// Package settings describes each setting of a volume once: its validation, its format level, and
// the operations that keep it. Its functions do no I/O.
package settings

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
)

// Operation makes a volume from another, or brings it to another site.
type Operation uint8

// The operations. Founding a cluster keeps every setting.
const (
	Clone Operation = 1 << iota
	Restore
	Import // of an exported configuration
	Promotion
)

// setting is an entry of the table. A function that does not apply is nil.
type setting struct {
	name  string
	kept  Operation
	field func(*catalog.Volume) any // a pointer to its comparable field

	given func(Patch) bool // if not, needs and apply are skipped, and any value matches
	needs func(Patch) (rules.Feature, bool)
	apply func(Site, *catalog.Volume, Patch) error

	export func(*catalog.Volume, *api.ExportedVolume)
	merge  func(*Merge, *catalog.Volume, api.ExportedVolume) error
}

func (s setting) in(v *catalog.Volume) reflect.Value { return reflect.ValueOf(s.field(v)).Elem() }

// Site is what settings are validated against.
type Site struct {
	Clustered     bool
	JournalBytes  int64
	RecoveryPoint time.Duration // the default
}

// Patch is the settings that one request gives.
type Patch struct {
	api.ChangeVolume
	Protect, Encrypt bool // only for a new volume
}

// Pins reports whether the patch pins the volume.
func (p Patch) Pins() bool { return p.Cache != nil && *p.Cache == api.CachePinned }

func (p Patch) given() []setting {
	return slices.DeleteFunc(slices.Clone(table), func(s setting) bool { return s.given == nil || !s.given(p) })
}

// Features returns what the patch needs of the format level.
func (p Patch) Features() (all []rules.Feature) {
	for _, s := range p.given() {
		if s.needs == nil {
			continue
		}
		if feature, needed := s.needs(p); needed {
			all = append(all, feature)
		}
	}
	return all
}

// Apply changes an entry, or leaves it as it is and reports every invalid setting. Size and history
// are only validated, because the engine stores them.
func (p Patch) Apply(site Site, v *catalog.Volume) error {
	next := *v
	var faults []error
	if p.SizeBytes != nil {
		faults = append(faults, checkSize(*p.SizeBytes, v.BlockSize))
	}
	for _, s := range p.given() {
		faults = append(faults, s.apply(site, &next, p))
	}
	if err := Invalid(faults...); err != nil {
		return err
	}
	*v = next
	return nil
}

// Init gives a new entry, which has its size, the defaults or its parent's settings, and then those
// of the patch. The parent may be nil.
func (p Patch) Init(site Site, s *catalog.State, v, parent *catalog.Volume) error {
	if v.Policy, v.Compress = cache.DefaultPolicy, s.Finalized(); site.Clustered {
		v.Policy = cache.ClusterPolicy
	}
	if parent != nil {
		Inherit(Clone, v, parent)
	}
	p.SizeBytes = &v.SizeBytes
	err := p.Apply(site, v)
	v.CacheNotice = nil // no initiator has seen another policy
	v.Lowered = catalog.Lowered{Ack: v.Lowered.Ack && p.Ack == nil, Flush: v.Lowered.Flush && p.Flush == nil}
	return err
}

// Inherit copies the settings that an operation keeps.
func Inherit(op Operation, to, from *catalog.Volume) {
	for _, s := range table {
		if s.field != nil && s.kept&op != 0 {
			s.in(to).Set(s.in(from))
		}
	}
}

// Differs names a setting of the patch in which two entries differ, or is empty.
func (p Patch) Differs(a, b *catalog.Volume) string {
	for _, s := range p.given() {
		if s.field != nil && !s.in(a).Equal(s.in(b)) {
			return s.name
		}
	}
	return ""
}

// Invalid returns one error for all faults of a request, or nil if all are nil.
func Invalid(faults ...error) error {
	if err := errors.Join(faults...); err != nil {
		return rules.Invalid("%s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return nil
}

func checkSize(size int64, block int32) error {
	if size < catalog.MinVolumeBytes || size > catalog.MaxVolumeBytes {
		return fmt.Errorf("size %s is outside 1MiB to 64TiB", units.Size(size))
	}
	if size%int64(block) != 0 {
		return fmt.Errorf("size %s is not a multiple of the block size %d", units.Size(size), block)
	}
	return nil
}

// Duration converts the seconds of a request, without overflow.
func Duration(seconds float64) time.Duration {
	return time.Duration(math.Round(max(-1e9, min(seconds, 1e9)) * float64(time.Second)))
}

func nonZero[T comparable](value T) *T {
	if value == *new(T) {
		return nil
	}
	return &value
}

func isSet(seconds *float64) bool { return seconds != nil && *seconds != 0 }
