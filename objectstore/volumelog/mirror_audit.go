package volumelog

import (
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// Lacks returns those of a volume's keys that the copy does not have. It lists from each key on, so
// consecutive keys share a request.
func (b *Pair) Lacks(ctx context.Context, id uuid.UUID, keys []string) (missing []string, err error) {
	const slack = 32 // for other keys among the wanted ones
	keys = slices.Sorted(slices.Values(keys))
	for after := ""; len(keys) > 0; {
		prefix := volumePrefix(id) + strings.SplitAfterN(strings.TrimPrefix(keys[0], volumePrefix(id)), "/", 2)[0]
		limit := min(request.ListMax, len(keys)+min(len(keys)-1, slack))
		page, err := steady(b.To).List(ctx, prefix, max(after, shortlyBefore(keys[0])), limit)
		if err != nil {
			return nil, about("list", prefix, err)
		}
		listed := map[string]bool{}
		for _, o := range page {
			listed[o.Key], after = true, o.Key
		}
		for ; len(keys) > 0 && strings.HasPrefix(keys[0], prefix) && (len(page) < limit || keys[0] <= after); keys = keys[1:] {
			if !listed[keys[0]] {
				missing = append(missing, keys[0])
			}
		}
	}
	return missing, nil
}

// shortlyBefore returns where a listing must start to return key, and few others before it.
func shortlyBefore(key string) string {
	const digits = "0123456789abcdef"
	stem, last := key[:len(key)-1], key[len(key)-1]
	if i := strings.IndexByte(digits, last); i > 0 {
		return stem + digits[i-1:i]
	}
	return stem
}

// Continues reports, with one request, whether the copy's log has an object at end or later.
func (b *Pair) Continues(ctx context.Context, id uuid.UUID, end Position) (bool, error) {
	page, err := steady(b.To).List(ctx, logPrefix(id), format.JustBefore(id, end), fetchWindow) // thinned versions come first
	return len(page) > 0 && page[len(page)-1].Key >= LogKey(id, end), err
}
