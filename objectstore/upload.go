package objectstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// UploadOptions say how an S3 store keeps new objects. An empty field means the bucket's default.
type UploadOptions struct {
	SSE          string // server-side encryption: AES256, aws:kms or aws:kms:dsse
	KMSKeyID     string // ID, alias or ARN
	StorageClass string
}

var headerWord = regexp.MustCompile(`^[!-~]*$`)

// Validate reports every fault at once.
func (u UploadOptions) Validate() error {
	var faults []error
	if !slices.Contains([]string{"", "AES256", "aws:kms", "aws:kms:dsse"}, u.SSE) {
		faults = append(faults, fmt.Errorf("unknown sse %q: use AES256, aws:kms or aws:kms:dsse", u.SSE))
	}
	if u.KMSKeyID != "" && !strings.HasPrefix(u.SSE, "aws:kms") {
		faults = append(faults, errors.New("sse_kms_key_id requires sse aws:kms or aws:kms:dsse"))
	}
	if !headerWord.MatchString(u.KMSKeyID + u.StorageClass) {
		faults = append(faults, errors.New("sse_kms_key_id and storage_class must be printable ASCII without spaces"))
	}
	if class := strings.ToUpper(u.StorageClass); slices.Contains(archiveClasses, class) {
		faults = append(faults, fmt.Errorf("storage_class %s would make volumes unreadable: use a class with immediate access, such as STANDARD_IA", class))
	}
	// Stores may define their own classes, so only a misspelling of a known one is refused.
	meant := types.StorageClass(strings.ToUpper(strings.ReplaceAll(u.StorageClass, "-", "_")))
	if string(meant) != u.StorageClass && slices.Contains(meant.Values(), meant) {
		faults = append(faults, fmt.Errorf("storage_class %q is spelled %s", u.StorageClass, meant))
	}
	if len(faults) > 0 {
		return joinFaults(faults)
	}
	return nil
}

func (u UploadOptions) apply(in *s3.PutObjectInput) {
	in.ServerSideEncryption = types.ServerSideEncryption(u.SSE)
	in.StorageClass = types.StorageClass(u.StorageClass)
	if u.KMSKeyID != "" {
		in.SSEKMSKeyId = &u.KMSKeyID
	}
}

const (
	probeUploadBytes   = 9 << 20 // a full data object with its header
	probeUploadTimeout = 5 * time.Second
)

// awaitContinue is a context key. It makes a large upload wait for the server's consent, which costs
// a round trip but keeps a connection reset from hiding a refusal.
type awaitContinue struct{}

// probeBody is never written, so it takes no memory.
var probeBody [probeUploadBytes]byte

// ProbeUpload complements Probe with one upload of realistic size, which finds a proxy's limit on
// request bodies. Only a refusal for size is an error: a slow link does not make a store unfit.
// It does nothing unless b is an S3 bucket.
func ProbeUpload(ctx context.Context, b Bucket) error {
	if !strings.HasPrefix(b.URL(), "s3:") {
		return nil
	}
	key := "probe/" + rand.Text() + "/large"
	uploading, cancel := context.WithTimeout(context.WithValue(ctx, awaitContinue{}, true), probeUploadTimeout)
	defer cancel()
	if err := b.PutIfAbsent(uploading, key, probeBody[:]); errors.Is(err, ErrTooLarge) {
		return fmt.Errorf("test upload of %d MiB: %w", probeUploadBytes>>20, err)
	}
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeUploadTimeout)
	defer cancel()
	_ = rewrite(cleanup, func() error { return b.Delete(cleanup, key) }) // nothing reads a leftover
	return nil
}
