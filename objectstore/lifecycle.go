package objectstore

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

const intelligentTiering = "INTELLIGENT_TIERING"

// Objects in an archive class must be restored before they can be read.
var (
	archiveClasses = []string{"GLACIER", "DEEP_ARCHIVE"}
	onlineClasses  = []string{"STANDARD", "STANDARD_IA", "ONEZONE_IA", "GLACIER_IR", "REDUCED_REDUNDANCY", intelligentTiering}
)

// The keys that must stay readable, below the prefix of the bucket URL.
const (
	volumeKeys     = "volumes/"
	incompleteKeys = "incomplete/" // without its mark, an interrupted copy passes for a whole one
)

// selects reports whether a filter may select some of the objects below dir, none of which has tags.
// A size is no reason to rule that out: a volume has objects of many sizes.
func selects(dir, prefix string, tag *types.Tag, tags []types.Tag) bool {
	if tag != nil {
		tags = append([]types.Tag{*tag}, tags...)
	}
	// Some stores return an empty element for a filter without a tag.
	tagged := slices.ContainsFunc(tags, func(t types.Tag) bool { return aws.ToString(t.Key) != "" })
	return !tagged && (strings.HasPrefix(dir, prefix) || strings.HasPrefix(prefix, dir))
}

func (b *s3Bucket) lifecycleRules(ctx context.Context) (rules []types.LifecycleRule, err error) {
	in := &s3.GetBucketLifecycleConfigurationInput{Bucket: &b.loc.Bucket}
	if b.gcs {
		_, err := b.client.GetBucketLifecycleConfiguration(ctx, in, readGCSRules(&rules))
		return rules, err
	}
	out, err := b.client.GetBucketLifecycleConfiguration(ctx, in)
	if err != nil {
		return nil, err
	}
	return out.Rules, nil
}

// addRule accounts for a lifecycle rule as it applies to the keys below root. It returns the storage
// classes to which the rule moves objects of volumes.
func (r *Retention) addRule(rule types.LifecycleRule, root string) (classes []string) {
	if rule.Status != types.ExpirationStatusEnabled {
		return nil
	}
	var filter types.LifecycleRuleFilter
	var and types.LifecycleRuleAndOperator
	if rule.Filter != nil {
		if filter = *rule.Filter; filter.And != nil {
			and = *filter.And
		}
	}
	//lint:ignore SA1019 Stores still return rules in the old form.
	prefix := cmp.Or(aws.ToString(rule.Prefix), aws.ToString(filter.Prefix), aws.ToString(and.Prefix))
	volumes := selects(root+volumeKeys, prefix, filter.Tag, and.Tags)
	if e := rule.Expiration; e != nil && (aws.ToInt32(e.Days) > 0 || e.Date != nil) &&
		(volumes || selects(root+incompleteKeys, prefix, filter.Tag, and.Tags)) {
		r.ExpiresCurrent = true
	}
	if !volumes {
		return nil
	}
	for _, t := range rule.Transitions {
		class := strings.ToUpper(string(t.StorageClass))
		classes = append(classes, class)
		if slices.Contains(archiveClasses, class) {
			r.Archives = class
		} else if !slices.Contains(onlineClasses, class) {
			r.UnknownClass = string(t.StorageClass)
		}
	}
	// Each key is written once, so a rule that spares the newest versions removes nothing.
	all := strings.HasPrefix(root+volumeKeys, prefix)
	bySize := cmp.Or(filter.ObjectSizeLessThan, and.ObjectSizeLessThan, filter.ObjectSizeGreaterThan, and.ObjectSizeGreaterThan) != nil
	if e := rule.NoncurrentVersionExpiration; e != nil && all && !bySize && aws.ToInt32(e.NewerNoncurrentVersions) == 0 {
		if days := int(aws.ToInt32(e.NoncurrentDays)); days > 0 {
			r.VersionDays = min(days, cmp.Or(r.VersionDays, days))
		}
	}
	if e := rule.Expiration; e != nil && all && !bySize && aws.ToBool(e.ExpiredObjectDeleteMarker) {
		r.KeepsMarkers = false
	}
	return classes
}

// archiveTier names the optional tier of Intelligent-Tiering that is enabled for objects of volumes,
// if any. All optional tiers are archives.
func (b *s3Bucket) archiveTier(ctx context.Context) (string, error) {
	in := &s3.ListBucketIntelligentTieringConfigurationsInput{Bucket: &b.loc.Bucket}
	for {
		page, err := b.client.ListBucketIntelligentTieringConfigurations(ctx, in)
		if err != nil {
			return "", err
		}
		for _, c := range page.IntelligentTieringConfigurationList {
			filter := cmp.Or(c.Filter, new(types.IntelligentTieringFilter))
			and := cmp.Or(filter.And, new(types.IntelligentTieringAndOperator))
			prefix := cmp.Or(aws.ToString(filter.Prefix), aws.ToString(and.Prefix))
			if c.Status == types.IntelligentTieringStatusEnabled && len(c.Tierings) > 0 && selects(b.root+volumeKeys, prefix, filter.Tag, and.Tags) {
				return "an archive tier of Intelligent-Tiering", nil
			}
		}
		in.ContinuationToken = page.NextContinuationToken
		// A store that does not know the request may answer with a page of objects.
		if aws.ToString(in.ContinuationToken) == "" || len(page.IntelligentTieringConfigurationList) == 0 {
			return "", nil
		}
	}
}

// defaultsToStandard reports whether an upload that names no class gets the standard one. The only
// other default is Intelligent-Tiering.
func (b *s3Bucket) defaultsToStandard(ctx context.Context) (bool, error) {
	out, err := b.client.GetBucketDefaultStorageClass(ctx, &s3.GetBucketDefaultStorageClassInput{Bucket: &b.loc.Bucket})
	if err != nil {
		return false, err
	}
	c := out.DefaultStorageClassConfiguration
	return c != nil && c.DefaultStorageClass == types.BucketDefaultStorageClassStandard, nil
}
