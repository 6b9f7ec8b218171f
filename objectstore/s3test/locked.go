package s3test

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// CreateLockedBucket creates a versioned bucket whose default retention is some days in compliance mode.
func (s *Server) CreateLockedBucket(ctx context.Context, name string, days int32) error {
	client := s.client()
	_, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: &name, ObjectLockEnabledForBucket: aws.Bool(true)})
	if err == nil {
		_, err = client.PutObjectLockConfiguration(ctx, &s3.PutObjectLockConfigurationInput{Bucket: &name, ObjectLockConfiguration: &types.ObjectLockConfiguration{
			ObjectLockEnabled: types.ObjectLockEnabledEnabled,
			Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeCompliance, Days: &days}},
		}})
	}
	if err != nil {
		return fmt.Errorf("s3test: create locked bucket %s: %w", name, err)
	}
	return nil
}

// Wipe does to a bucket of this server what its key allows. It tries to remove every version and
// delete marker, then overwrites every key, and deletes every second one. It returns the number of
// versions that the server refused to remove.
func (s *Server) Wipe(ctx context.Context, name string) (refused int, err error) {
	client := s.client()
	var markers, versions []s3.DeleteObjectInput
	for pages := s3.NewListObjectVersionsPaginator(client, &s3.ListObjectVersionsInput{Bucket: &name}); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return 0, fmt.Errorf("s3test: list the versions of %s: %w", name, err)
		}
		for _, v := range page.Versions {
			versions = append(versions, s3.DeleteObjectInput{Bucket: &name, Key: v.Key, VersionId: v.VersionId})
		}
		for _, m := range page.DeleteMarkers {
			markers = append(markers, s3.DeleteObjectInput{Bucket: &name, Key: m.Key, VersionId: m.VersionId})
		}
	}
	for _, in := range markers {
		_, _ = client.DeleteObject(ctx, &in) // some stores lock markers too
	}
	keys := map[string]bool{}
	for _, in := range versions {
		if _, err := client.DeleteObject(ctx, &in); err != nil {
			refused++
		}
		keys[*in.Key] = len(keys)%2 == 0
	}
	for key, remove := range keys {
		_, err := client.PutObject(ctx, &s3.PutObjectInput{Bucket: &name, Key: &key, Body: strings.NewReader("overwritten")})
		if err == nil && remove {
			_, err = client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &name, Key: &key})
		}
		if err != nil {
			return refused, fmt.Errorf("s3test: overwrite %s: %w", key, err)
		}
	}
	return refused, nil
}
