package objectstore

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/isergate/isergate/internal/storeterms"
)

// Retention describes what a store keeps, or charges for, after an object is deleted.
type Retention struct {
	// Versioned means that a deleted object stays as a noncurrent version.
	Versioned bool
	// VersionDays is when a lifecycle rule removes noncurrent versions; 0 if none is known to.
	VersionDays int
	// KeepsMarkers means that no lifecycle rule is known to remove the delete markers that remain then.
	KeepsMarkers bool
	// Locked means that object lock is enabled. LockDays is its default retention, if any.
	Locked   bool
	LockDays int
	// LockMode is the mode of the default retention: COMPLIANCE or GOVERNANCE.
	LockMode string
	// MinAge is the minimum storage duration that is billed.
	MinAge time.Duration
	// ExpiresCurrent means that a lifecycle rule deletes objects that volumes still need.
	ExpiresCurrent bool
	// Archives names the storage class or tier to which the bucket moves such objects, if they
	// cannot be read there without a restore.
	Archives string
	// UnknownClass names a store's own class to which a lifecycle rule moves them. It may be an archive.
	UnknownClass string
	// Unreadable names the settings that the store refused to show.
	Unreadable []string
}

// Unsafe reports whether the bucket deletes or archives objects that volumes need.
func (r Retention) Unsafe() bool { return r.ExpiresCurrent || r.Archives != "" }

// KeepsDeleted reports whether deleting an object frees no space, now or later.
func (r Retention) KeepsDeleted() bool { return r.Versioned && r.VersionDays == 0 }

// String describes the retention for an administrator. It is empty if deletion frees space at once.
func (r Retention) String() string {
	var parts []string
	add := func(when bool, format string, args ...any) {
		if when {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(r.ExpiresCurrent, "a lifecycle rule expires current objects, which destroys volumes")
	add(r.Archives != "", "a rule moves current objects to %s, which makes volumes unreadable", r.Archives)
	add(r.UnknownClass != "", "a lifecycle rule moves current objects to the unknown storage class %.64q", r.UnknownClass)
	add(r.KeepsDeleted(), "versioning keeps deleted objects indefinitely")
	add(r.Versioned && r.VersionDays > 0, "versioning keeps deleted objects for %d days", r.VersionDays)
	add(r.Locked && r.LockDays == 0, "object lock is enabled")
	add(r.LockDays > 0, "object lock keeps each object for %d days", r.LockDays)
	add(r.MinAge > 0, "each object is billed for at least %.4g days", r.MinAge.Hours()/24)
	add(len(r.Unreadable) > 0, "no permission to read the settings for %s", strings.Join(r.Unreadable, ", "))
	return strings.Join(parts, "; ")
}

// DetectRetention reads the versioning, object lock, lifecycle and tiering settings of an unwrapped
// S3 bucket. Other buckets retain nothing. An error means that the store did not answer for some of
// the settings; the result has the others.
func DetectRetention(ctx context.Context, b Bucket) (r Retention, failed error) {
	s, ok := asS3(b)
	if !ok {
		return r, nil
	}
	store := storeterms.OfEndpoint(aws.ToString(s.client.Options().BaseEndpoint), s.gcs)
	r.MinAge = store.MinAge(s.upload.StorageClass)
	answered := func(setting string, err error) bool {
		switch status, _, _ := httpStatus(err); {
		case err == nil:
			return true
		case status == http.StatusForbidden:
			r.Unreadable = append(r.Unreadable, setting)
		case status == http.StatusNotFound, status == http.StatusBadRequest, status == http.StatusMethodNotAllowed, status == http.StatusNotImplemented:
		default:
			failed = fmt.Errorf("cannot read the bucket's settings for %s: %w", setting, shortCause(err))
		}
		return false
	}
	name := &s.loc.Bucket
	if out, err := s.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: name}); answered("versioning", err) {
		r.Versioned = out.Status == types.BucketVersioningStatusEnabled
		r.KeepsMarkers = r.Versioned && !s.gcs // Google has none
	}
	if out, err := s.client.GetObjectLockConfiguration(ctx, &s3.GetObjectLockConfigurationInput{Bucket: name}); answered("object lock", err) {
		r.addLock(out.ObjectLockConfiguration)
	}
	classes := []string{s.upload.StorageClass}
	if rules, err := s.lifecycleRules(ctx); answered("lifecycle", err) {
		for _, rule := range rules {
			classes = append(classes, r.addRule(rule, s.root)...)
		}
	}
	named := slices.Contains(classes, intelligentTiering)
	usesDefault := s.upload.StorageClass == "" && !s.gcs
	if !named && !usesDefault {
		return r, failed
	}
	tier, err := s.archiveTier(ctx)
	if named || store == storeterms.Amazon { // other stores refuse the unknown request in many ways
		answered("Intelligent-Tiering", err)
	}
	if tier == "" {
		return r, failed
	}
	if named {
		r.Archives = tier
		return r, failed
	}
	standard, err := s.defaultsToStandard(ctx)
	status, _, _ := httpStatus(err)
	if status == http.StatusForbidden { // the printed policy lacks the permission, which only this case needs
		r.Archives = tier + " if that is the bucket's default class (to rule that out, set bucket.storage_class, or allow s3:GetBucketDefaultStorageClass)"
	} else if answered("the default storage class", err) && !standard {
		r.Archives = tier
	}
	return r, failed
}

func (r *Retention) addLock(c *types.ObjectLockConfiguration) {
	r.Locked = c != nil && c.ObjectLockEnabled == types.ObjectLockEnabledEnabled
	if r.Locked && c.Rule != nil && c.Rule.DefaultRetention != nil {
		r.LockMode = string(c.Rule.DefaultRetention.Mode)
		r.LockDays = int(aws.ToInt32(c.Rule.DefaultRetention.Days) + 365*aws.ToInt32(c.Rule.DefaultRetention.Years))
	}
}
