package storeterms

import (
	"fmt"

	"github.com/isergate/isergate/internal/bucketsetup"
)

// layouts says what a store can keep of deleted objects.
type layouts struct {
	best bucketsetup.Layout
	why  string // it allows no better one; a predicate of the store's name
}

// LayoutWarning explains why the store cannot have a layout. It is empty if the store can, or if
// that is unknown.
func (t *Terms) LayoutWarning(l bucketsetup.Layout) string {
	if t.layouts == nil || l <= t.layouts.best {
		return ""
	}
	return fmt.Sprintf("%s %s, so its buckets cannot be %s: use the layout %s, and add a mirror at another store",
		t.Name, t.layouts.why, bucketsetup.Layouts[l], bucketsetup.Layouts[t.layouts.best])
}

// PolicyWarning says what to do at a store that has no IAM policies. Otherwise it is empty.
func (t *Terms) PolicyWarning() string {
	if t.keyAdvice == "" {
		return ""
	}
	return t.Name + " does not accept IAM policies: " + t.keyAdvice
}
