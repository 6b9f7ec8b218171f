package objectstore

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// VersionAccess is what a key may do with the versions of objects.
type VersionAccess struct {
	List, Read bool
	// Delete means that the store has removed a version. DeleteUnlocked means that it has refused that,
	// but has removed a delete marker, which needs the same permission and has no lock.
	Delete, DeleteUnlocked bool
}

// ProbeVersions tries each kind of access on an object of its own below probe/. It leaves at most one
// noncurrent version and one delete marker. It returns ErrUnsupported unless b is an S3 bucket, or unwraps
// to one, that gives new objects a version ID.
func ProbeVersions(ctx context.Context, bucket Bucket) (VersionAccess, error) {
	var found VersionAccess
	b, ok := asS3(bucket)
	if !ok || b.gcs {
		return found, fail(OpPut, "", ErrUnsupported, errors.New("the bucket has no S3 versions"))
	}
	key := "probe/" + rand.Text() + "/version"
	in := &s3.PutObjectInput{Bucket: &b.loc.Bucket, Key: aws.String(b.root + key)}
	b.upload.apply(in)
	var id *string
	err := Retry(ctx, StandardRetries(), func() error {
		in.Body = strings.NewReader("version\n")
		out, err := b.client.PutObject(ctx, in, append([]func(*s3.Options){withContentMD5}, b.putOpts...)...)
		if err != nil {
			return b.s3Error(ctx, OpPut, key, err)
		}
		id = out.VersionId
		return nil
	})
	if err != nil {
		return found, err
	}
	hidden := false
	defer func() {
		if !hidden {
			_ = b.Delete(ctx, key) // a leftover does no harm
		}
	}()
	if version := aws.ToString(id); version == "" || version == nullVersion {
		return found, fail(OpPut, key, ErrUnsupported, errors.New("the store gave the object no version ID"))
	}
	var failures []error
	allowed := func(request func() error) bool {
		var refused bool
		err := Retry(ctx, StandardRetries(), func() error {
			err := request()
			class := Classify(err)
			refused = class == ClassDenied || class == ClassInvalid || class == ClassUnsupported // MinIO sends 400 for a lock
			if refused {
				return nil
			}
			return err
		})
		failures = append(failures, err)
		return err == nil && !refused
	}
	var marker *string
	remove := func(version *string) bool {
		return allowed(func() error {
			out, err := b.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: in.Bucket, Key: in.Key, VersionId: version})
			if err != nil {
				return b.s3Error(ctx, OpDelete, key, err)
			}
			marker = out.VersionId
			return nil
		})
	}
	inBatch := func() error { // SeaweedFS checks no permission for the objects of a batch
		out, err := b.client.DeleteObjects(ctx, &s3.DeleteObjectsInput{
			Bucket: in.Bucket, Delete: &types.Delete{Objects: []types.ObjectIdentifier{{Key: in.Key, VersionId: id}}},
		}, withContentMD5)
		if err != nil {
			return b.s3Error(ctx, OpDelete, key, err)
		} else if len(out.Errors) > 0 {
			return fail(OpDelete, key, ErrDenied, nil)
		}
		return nil
	}
	found.List = allowed(func() error { _, err := b.listVersions(ctx, key, "", versionCursor{}); return err })
	found.Read = allowed(func() error { _, err := b.get(ctx, key, id, 1<<10); return err })
	found.Delete = remove(id) || allowed(inBatch)
	hidden = found.Delete || remove(nil)
	if !found.Delete && aws.ToString(marker) != "" {
		found.DeleteUnlocked = remove(marker)
		hidden = !found.DeleteUnlocked
	}
	return found, errors.Join(failures...)
}
