package e2e

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestLockedBucketIsDetected(t *testing.T) {
	t.Parallel()
	testtier.Long.Only(t)
	server, name := s3test.New(t, s3test.Radosgw), new("locked")
	client := s3.New(s3.Options{
		BaseEndpoint: &server.Endpoint, Region: server.Region, UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(server.AccessKey, server.SecretKey, ""),
	})
	_, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: name, ObjectLockEnabledForBucket: new(true)})
	if err == nil {
		_, err = client.PutObjectLockConfiguration(t.Context(), &s3.PutObjectLockConfigurationInput{
			Bucket: name, ObjectLockConfiguration: &types.ObjectLockConfiguration{
				ObjectLockEnabled: types.ObjectLockEnabledEnabled,
				Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeGovernance, Days: new(int32(7))}},
			},
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	g := newGatewayOn(t, server.URL(*name, "site"), smallCache, "--open")
	if g.env = server.Env(); refused(t, g) {
		t.Log("the server ignores conditional writes in a versioned bucket")
		g.configure(singleWriter)
	}
	g.start().run("volume", "create", "v", "--size", "1MiB", "--target", target)
	g.overwrite(2)
	wantWords(t, g.run("volume", "gc", "v", "--wait", "--grace", "0"), "for 7 days", "indefinitely", "automatic compaction is off")
	wantWords(t, g.try("doctor").stdout, "expires noncurrent versions")
	// A version keeps its lock, so dead objects are deleted at once, and their locks are not extended.
	listing, err := client.ListObjectVersions(t.Context(), &s3.ListObjectVersionsInput{Bucket: name})
	if err != nil {
		t.Fatal(err)
	}
	var noncurrent int64
	for _, version := range listing.Versions {
		if !*version.IsLatest {
			noncurrent += *version.Size
		}
	}
	if current := g.audited("v").Bytes; current >= 2<<20 || noncurrent < 1<<20 {
		t.Errorf("after 1 MiB was overwritten, %d bytes are current and %d noncurrent", current, noncurrent)
	}
}
