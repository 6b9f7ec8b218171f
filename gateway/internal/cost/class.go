package cost

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
)

const classOmissions = " Retrieval fees, minimum storage durations and minimum billed sizes, such as 128 KB per object, are not included."

func isStandard(class string) bool { return class == "" || class == "STANDARD" }

// ClassNote says why an amount may be wrong for a storage class. It is empty for the standard class.
func ClassNote(class string) string {
	if isStandard(class) {
		return ""
	}
	return "The default prices are those of the standard class, not of the storage class " + class + ": set its prices with \"isergate config set\"." + classOmissions
}

// NoteClasses adds notes on storage classes to the estimate for a catalogue.
// classOf returns the class of uploads to a bucket.
func NoteClasses(out *api.Cost, prices config.Cost, state *catalog.State, classOf func(url string) string) {
	byVolume := make(map[string][]string, len(state.Volumes))
	for _, v := range state.Volumes {
		id, class := v.ID.String(), classOf(v.Bucket)
		if !isStandard(class) {
			byVolume[id] = []string{ClassNote(class)}
		}
		for _, m := range state.Mirrors {
			if _, priced := ownPrices(prices, &m); priced || m.Source != v.Bucket || m.Switched || m.StorageClass == class {
				continue
			}
			if !isStandard(m.StorageClass) {
				byVolume[id] = append(byVolume[id], "Mirror "+m.Name+" uses the storage class "+m.StorageClass+", but cost.mirrors has no prices for it."+classOmissions)
			} else if !isStandard(class) && configured(prices, state, m.URL) == configured(prices, state, m.Source) {
				byVolume[id] = append(byVolume[id], "Mirror "+m.Name+" does not use the storage class "+class+", but is priced like its source.")
			}
		}
	}
	var all []string
	for i, v := range out.Volumes {
		out.Volumes[i].Notes = slices.Insert(v.Notes, 0, byVolume[v.UUID]...)
		all = append(all, byVolume[v.UUID]...)
	}
	slices.Sort(all)
	out.Notes = slices.Insert(out.Notes, 0, slices.Compact(all)...)
}
