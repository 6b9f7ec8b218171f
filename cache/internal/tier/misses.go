package tier

import "github.com/isergate/isergate/cache/extent"

// Misses returns how many extents of the home map begin with uncached data. It does no I/O.
func (t *Tier) Misses(list []extent.Extent) (n int) {
	for _, x := range list {
		if !t.isIndexed(firstPart(x)) {
			n++
		}
	}
	return n
}
