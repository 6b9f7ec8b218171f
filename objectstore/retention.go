package objectstore

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

const day = 24 * time.Hour

// Retention describes what a store keeps, or charges for, after an object is deleted.
type Retention struct {
	// Versioned means that a deleted object stays as a noncurrent version.
	Versioned bool
	// VersionDays is when a lifecycle rule removes noncurrent versions; 0 if none is known to.
	VersionDays int
	// Locked means that object lock is enabled. LockDays is its default retention, if any.
	Locked   bool
	LockDays int
	// MinAge is the minimum storage duration that is billed.
	MinAge time.Duration
	// ExpiresCurrent means that a lifecycle rule deletes objects that volumes still need.
	ExpiresCurrent bool
	// Unreadable names the settings that the store refused to show.
	Unreadable []string
}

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
	add(r.KeepsDeleted(), "versioning keeps deleted objects indefinitely")
	add(r.Versioned && r.VersionDays > 0, "versioning keeps deleted objects for %d days", r.VersionDays)
	add(r.Locked && r.LockDays == 0, "object lock is enabled")
	add(r.LockDays > 0, "object lock keeps each object for %d days", r.LockDays)
	add(r.MinAge > 0, "each object is billed for at least %.4g days", r.MinAge.Hours()/24)
	add(len(r.Unreadable) > 0, "no permission to read the settings for %s", strings.Join(r.Unreadable, ", "))
	return strings.Join(parts, "; ")
}

// DetectRetention reads the versioning, object lock and lifecycle settings of an unwrapped S3
// bucket. Other buckets retain nothing. An error means that the store did not answer.
func DetectRetention(ctx context.Context, b Bucket) (r Retention, failed error) {
	s, ok := b.(*s3Bucket)
	if !ok {
		return r, nil
	}
	r.MinAge = billedAge(aws.ToString(s.client.Options().BaseEndpoint), s.upload.StorageClass)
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
	}
	if out, err := s.client.GetObjectLockConfiguration(ctx, &s3.GetObjectLockConfigurationInput{Bucket: name}); answered("object lock", err) {
		r.addLock(out.ObjectLockConfiguration)
	}
	if out, err := s.client.GetBucketLifecycleConfiguration(ctx, &s3.GetBucketLifecycleConfigurationInput{Bucket: name}); answered("lifecycle", err) {
		for _, rule := range out.Rules {
			r.addRule(rule, s.root+"volumes/")
		}
	}
	return r, failed
}

func (r *Retention) addLock(c *types.ObjectLockConfiguration) {
	r.Locked = c != nil && c.ObjectLockEnabled == types.ObjectLockEnabledEnabled
	if r.Locked && c.Rule != nil && c.Rule.DefaultRetention != nil {
		r.LockDays = int(aws.ToInt32(c.Rule.DefaultRetention.Days) + 365*aws.ToInt32(c.Rule.DefaultRetention.Years))
	}
}

// addRule accounts for a lifecycle rule as it applies to untagged objects below root.
func (r *Retention) addRule(rule types.LifecycleRule, root string) {
	//lint:ignore SA1019 Stores still return rules in the old form.
	prefix := aws.ToString(rule.Prefix)
	var filter types.LifecycleRuleFilter
	var and types.LifecycleRuleAndOperator
	if rule.Filter != nil {
		if filter = *rule.Filter; filter.And != nil {
			and = *filter.And
		}
	}
	prefix = cmp.Or(prefix, aws.ToString(filter.Prefix), aws.ToString(and.Prefix))
	all := strings.HasPrefix(root, prefix)
	if rule.Status != types.ExpirationStatusEnabled || filter.Tag != nil || len(and.Tags) > 0 || !all && !strings.HasPrefix(prefix, root) {
		return
	}
	if e := rule.Expiration; e != nil && (aws.ToInt32(e.Days) > 0 || e.Date != nil) {
		r.ExpiresCurrent = true
	}
	// Each key is written once, so a rule that spares the newest versions removes nothing.
	bySize := cmp.Or(filter.ObjectSizeLessThan, and.ObjectSizeLessThan, filter.ObjectSizeGreaterThan, and.ObjectSizeGreaterThan) != nil
	if e := rule.NoncurrentVersionExpiration; e != nil && all && !bySize && aws.ToInt32(e.NewerNoncurrentVersions) == 0 {
		if days := int(aws.ToInt32(e.NoncurrentDays)); days > 0 {
			r.VersionDays = min(days, cmp.Or(r.VersionDays, days))
		}
	}
}

// billedAge returns the published minimum storage duration. No S3 request reveals it.
func billedAge(endpoint, class string) time.Duration {
	switch u, _ := url.Parse(endpoint); {
	case class == "GLACIER_IR", u != nil && strings.HasSuffix(u.Hostname(), ".wasabisys.com"):
		return 90 * day
	case class == "STANDARD_IA", class == "ONEZONE_IA":
		return 30 * day
	}
	return 0
}
