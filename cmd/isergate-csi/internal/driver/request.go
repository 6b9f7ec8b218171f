package driver

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	mib          = 1 << 20
	defaultBytes = 1 << 30
	minXFSBytes  = 300 * mib // mkfs.xfs refuses less
	maxBytes     = 1 << 60   // keeps rounding from overflowing; the gateway has the real limit

	ext4 = "ext4"
	xfs  = "xfs"
)

// checkCapabilities refuses an empty list, and any use of a volume that could corrupt it.
func checkCapabilities(all ...*csi.VolumeCapability) error {
	if len(all) == 0 {
		return invalid("the volume capabilities are missing")
	}
	for _, c := range all {
		switch {
		case c.GetAccessType() == nil || c.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_UNKNOWN:
			return invalid("the volume capability needs an access type and an access mode")
		case c.GetBlock() != nil:
		case isShared(c) && !isReadOnly(c):
			return invalid("a file system cannot be shared with a writer on another node: use volumeMode Block, or ReadWriteOnce")
		case fileSystem(c) != ext4 && fileSystem(c) != xfs:
			return invalid("unsupported file system %.40q: use ext4 or xfs", fileSystem(c))
		}
	}
	return nil
}

func fileSystem(c *csi.VolumeCapability) string { return cmp.Or(c.GetMount().GetFsType(), ext4) }

func isShared(c *csi.VolumeCapability) bool {
	return strings.HasPrefix(c.GetAccessMode().GetMode().String(), "MULTI_NODE_")
}

func isReadOnly(c *csi.VolumeCapability) bool {
	return strings.HasSuffix(c.GetAccessMode().GetMode().String(), "_READER_ONLY")
}

// sizeWithin returns the smallest whole number of MiB that is in a range and has at least minBytes.
func sizeWithin(r *csi.CapacityRange, minBytes int64) (int64, error) {
	if r.GetRequiredBytes() < 0 || r.GetLimitBytes() < 0 {
		return 0, invalid("the capacity range is negative")
	}
	size, limit := max(r.GetRequiredBytes(), minBytes, mib), cmp.Or(r.GetLimitBytes(), maxBytes)
	if size <= maxBytes {
		size = (size + mib - 1) / mib * mib
	}
	if size > min(limit, maxBytes) {
		return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes, but may have at most %d", size, min(limit, maxBytes))
	}
	return size, nil
}

var (
	plainName     = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)
	initiatorName = regexp.MustCompile(`(?i)^(iqn|eui|naa)\.`)
)

// gatewayName returns prefix+name, with a hash in place of a name that the gateway would refuse.
func gatewayName(prefix, name string) string {
	if _, err := uuid.Parse(prefix + name); err != nil && plainName.MatchString(prefix+name) {
		return prefix + name
	}
	return prefix + "h" + digest(name)
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:31] }

// isID reports whether text is a UUID as the gateway prints it. The API would also take a name,
// which can pass to another volume.
func isID(text string) bool {
	id, err := uuid.Parse(text)
	return err == nil && id.String() == text
}

func notFound(what, id string) error {
	return status.Errorf(codes.NotFound, "there is no %s %.100q", what, id)
}
