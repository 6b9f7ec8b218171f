package tier

import (
	"context"

	"github.com/isergate/isergate/cache/internal/workingset"
)

// LoadHot loads lines as an owner loads those of its working set.
func (t *Tier) LoadHot(ctx context.Context, lines []uint32) error {
	p := t.newPass(workingset.List{Hot: workingset.RunsOf(lines)})
	return t.finish(ctx, &p)
}
