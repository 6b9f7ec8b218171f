package cmdshared

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// MinAnnounced is the smallest download that a command announces.
const MinAnnounced = int64(units.MiB)

// announceDownload says on standard error how much a command will download from a bucket, and at what
// price. An empty URL is the bucket of new volumes. It never fails the command.
func announceDownload(ctx context.Context, c *cli.Env, node *api.Client, bucket string, bytes int64) {
	Announce(ctx, c, node, bucket, "about", bytes)
}

// AnnounceVolumes announces a download of all volumes in a bucket, with their snapshots. It returns
// their bytes, and those of the node that owns the most.
func AnnounceVolumes(ctx context.Context, c *cli.Env, node *api.Client, bucket string) (bytes, largestShare int64) {
	if bucket == "" {
		status, _ := node.Status(ctx) // the command itself reports a failure
		bucket = status.Bucket.URL
	}
	all, _ := node.Volumes(ctx)
	byOwner := map[string]int64{}
	for _, v := range all {
		if v.Bucket == bucket {
			bytes += storedBytes(v)
			byOwner[v.Owner] += storedBytes(v)
			largestShare = max(largestShare, byOwner[v.Owner])
		}
	}
	announceDownload(ctx, c, node, bucket, bytes)
	return bytes, largestShare
}

// AnnounceVolume announces a download from one volume's bucket. bound is "about" or "up to". For a
// clone it is always "up to".
func AnnounceVolume(ctx context.Context, c *cli.Env, node *api.Client, name, bound string, bytes func(SizedVolume) int64) {
	v, err := sizeVolume(ctx, node, name)
	if err != nil { // the command itself reports a failure
		return
	}
	if v.Origin != nil {
		bound = "up to"
	}
	Announce(ctx, c, node, v.Bucket, bound, bytes(v))
}

// SizedVolume is a volume with a bound of the data that it inherits, which its own figures omit.
type SizedVolume struct {
	api.Volume
	originBytes int64
}

func sizeVolume(ctx context.Context, node *api.Client, name string) (v SizedVolume, err error) {
	if v.Volume, err = node.Volume(ctx, name); err != nil || v.Origin == nil {
		return v, err
	}
	v.originBytes = v.SizeBytes // if the origin is deleted, or beyond the token's scope
	if origin, err := sizeVolume(ctx, node, v.Origin.VolumeUUID); err == nil {
		v.originBytes = min(v.SizeBytes, SnapshotBytes(origin))
	}
	return v, nil
}

func Announce(ctx context.Context, c *cli.Env, node *api.Client, bucket, bound string, bytes int64) {
	if bytes >= MinAnnounced {
		prices, _ := node.Prices(ctx, bucket) // an older gateway, or a scoped token, gives none
		c.Note("%s", downloadNote(bound, bytes, prices))
	}
}

func downloadNote(bound string, bytes int64, p api.Prices) string {
	text := fmt.Sprintf("this downloads %s %s", bound, view.Size(bytes))
	switch amount := float64(bytes) / float64(units.GiB) * p.EgressPerGiB; {
	case amount == 0:
		return text
	case amount < 0.01:
		return fmt.Sprintf("%s (under %s 0.01 at the configured prices)", text, p.Currency)
	default:
		return fmt.Sprintf("%s (%s %s %.2f at the configured prices)", text, bound, p.Currency, amount)
	}
}

// DataBytes bounds a volume's current data, with what it inherits.
func DataBytes(v SizedVolume) int64 {
	if v.Origin == nil {
		return v.ObjectBytes
	}
	return min(v.SizeBytes, max(v.ObjectBytes, VerifiedBytes(v)))
}

// SnapshotBytes bounds the data of any snapshot of a volume. Snapshots may hold much more than the
// current data, so an empty volume that is unmeasured has only its size as a bound.
func SnapshotBytes(v SizedVolume) int64 {
	bytes := max(v.ObjectBytes, storedBytes(v.Volume)-v.Storage.ReclaimableBytes+v.originBytes)
	if bytes < MinAnnounced && v.Storage.Measured.IsZero() {
		return v.SizeBytes
	}
	return min(v.SizeBytes, bytes)
}

// UncachedBytes is the data that the owner's read cache lacks.
func UncachedBytes(v SizedVolume) int64 { return DataBytes(v) - v.Cache.ResidentBytes }

// storedBytes is the size of a volume's own objects, or a guess until that is measured.
func storedBytes(v api.Volume) int64 {
	switch {
	case !v.Storage.Measured.IsZero():
		return v.Storage.StoredBytes
	case v.Origin != nil:
		return v.Storage.UploadedBytes
	}
	return v.ObjectBytes
}

// InheritedBytes bounds the data that a clone still shares with its origin.
func InheritedBytes(v SizedVolume) int64 {
	return max(0, min(v.originBytes, v.SizeBytes-v.Storage.LiveBytes))
}

// VerifiedBytes is what a verification reads: the volume's objects, and the data that it inherits.
func VerifiedBytes(v SizedVolume) int64 { return storedBytes(v.Volume) + v.originBytes }

// CollectedBytes bounds what a full cycle rewrites: the data that the volume and its snapshots need.
// Without defragmenting, it rewrites only around garbage, at most nine bytes for each.
func CollectedBytes(v api.Volume, defragment string) int64 {
	s := v.Storage
	needed := storedBytes(v) - s.ReclaimableBytes
	if defragment == "off" && !s.Measured.IsZero() {
		return min(needed, 9*(s.ReclaimableBytes+s.PinnedGarbageBytes))
	}
	return needed
}
