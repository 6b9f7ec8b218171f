package cache

import "testing"

func TestPromotionOfACloneThatWasFlattenedSince(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.snapshot(r.v, "s")
		clone, err := r.v.Clone(t.Context(), "s", r.config(2))
		succeed(t, err)
		site := r.elsewhere()
		f, err := site.e.Follow(site.config(2))
		succeed(t, err)
		succeed(t, f.CatchUp(t.Context()))
		succeed(t, clone.Flatten(t.Context(), nil))
		succeed(t, r.v.ReleaseClones(t.Context()))
		if pins := r.v.storedTable().Pins(); len(pins) > 0 {
			t.Fatalf("pins %v", pins)
		}
		site.want(site.restore(2), "aaaa")
	})
}
