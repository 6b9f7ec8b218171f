package api

// Durability names a pair of persistence levels. Requests carry the levels, not the name.
type Durability string

// The presets, weakest first. The usual level is quorum in a cluster, and local otherwise.
const (
	DurabilityFast     Durability = "fast"     // writes return from memory, and flushes at the usual level
	DurabilityStandard Durability = "standard" // writes and flushes return at the usual level; the default
	DurabilityOffsite  Durability = "offsite"  // writes return at the usual level, and flushes from the bucket
)

// Durabilities lists the presets, weakest first.
func Durabilities() []Durability {
	return []Durability{DurabilityFast, DurabilityStandard, DurabilityOffsite}
}

// Levels returns the ack and flush levels of a preset, or empty strings for an unknown one.
func (d Durability) Levels(clustered bool) (ack, flush string) {
	usual := "local"
	if clustered {
		usual = "quorum"
	}
	switch d {
	case DurabilityFast:
		return "memory", usual
	case DurabilityStandard:
		return usual, usual
	case DurabilityOffsite:
		return usual, "object"
	}
	return "", ""
}

// Durability returns the preset that has the policy's levels, or "" if there is none.
func (p Policy) Durability(clustered bool) Durability {
	for _, d := range Durabilities() {
		if ack, flush := d.Levels(clustered); ack == p.Ack && flush == p.Flush {
			return d
		}
	}
	return ""
}
