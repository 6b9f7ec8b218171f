package view

import (
	"fmt"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func DescribePrices(p api.Prices) string {
	return fmt.Sprintf("%g per GiB stored, %g per 1,000 PUT or LIST, %g per 1,000 GET or HEAD, and %g per GiB downloaded",
		p.StoragePerGiB, p.PutPerThousand, p.GetPerThousand, p.EgressPerGiB)
}

// Inspected says how far an inspection is.
func Inspected(read *gateway.ReadSoFar) string {
	return fmt.Sprintf("inspect: %s from the bucket so far, %s", units.Count(read.Reads.Load(), "read"), Size(read.Bytes.Load()))
}

func StoredState(v api.BucketVolume, keysGiven bool) string {
	switch {
	case v.Error != "" || len(v.Damaged) > 0:
		return "damaged"
	case v.Purging:
		return "purging"
	case len(v.Obstacles) > 0:
		return "not restorable"
	case v.BeyondCut > 0:
		return "incomplete"
	case keysGiven && v.Encrypted && !v.Authenticated:
		return "wrong key"
	}
	return "ok"
}
