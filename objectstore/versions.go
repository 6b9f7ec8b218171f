package objectstore

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

const (
	// nullVersion is the ID of an object that was stored without versioning.
	nullVersion     = "null"
	maxVersionsPage = 16 << 20 // bytes
)

// version is a version of an object, or a delete marker.
type version struct {
	Info
	id             string
	marker, latest bool
}

// versionPage is one response to ListObjectVersions.
type versionPage struct {
	versions []version // in the store's order, which is newest first for each key
	next     versionCursor
	more     bool
}

type versionCursor struct{ key, id string }

// parseVersions decodes a page. The SDK puts versions and delete markers in separate lists, which
// loses the order of those with equal timestamps.
func parseVersions(body []byte) (page versionPage, err error) {
	var doc struct {
		XMLName                                          xml.Name `xml:"ListVersionsResult"`
		IsTruncated                                      bool
		EncodingType, NextKeyMarker, NextVersionIdMarker string
		Others                                           []struct {
			XMLName        xml.Name
			Key, VersionId string
			IsLatest       bool
			LastModified   time.Time
			Size           int64
		} `xml:",any"`
	}
	if err := xml.Unmarshal(body, &doc); err != nil {
		return page, err
	}
	decode := func(key string) string {
		if plain, err := url.QueryUnescape(key); err == nil && doc.EncodingType == string(types.EncodingTypeUrl) {
			return plain
		}
		return key
	}
	page.more, page.next = doc.IsTruncated, versionCursor{decode(doc.NextKeyMarker), doc.NextVersionIdMarker}
	for _, e := range doc.Others {
		marker := e.XMLName.Local == "DeleteMarker"
		if !marker && e.XMLName.Local != "Version" {
			continue
		}
		if e.LastModified.IsZero() || e.Size < 0 {
			return versionPage{}, fmt.Errorf("a version of %.100q has no date or a negative size", e.Key)
		}
		if decode(e.Key) == doc.NextKeyMarker { // Ceph does not encode the marker
			page.next.key = doc.NextKeyMarker
		}
		page.versions = append(page.versions, version{Info{decode(e.Key), e.Size, e.LastModified}, cmp.Or(e.VersionId, nullVersion), marker, e.IsLatest})
	}
	return page, nil
}

// eachVersion passes every version and delete marker below the bucket's prefix to visit, with one
// request per page. Failed requests are retried. A store may list an entry twice.
func (b *s3Bucket) eachVersion(ctx context.Context, visit func(version)) error {
	retry := &retrying{next: b}
	retry.o.EnsureDefaults()
	seen := map[versionCursor]bool{}
	for page := (versionPage{more: true}); page.more; {
		from := page.next
		if seen[from] {
			return fail(OpList, "", ErrUnsupported, errors.New("the store's version listing does not advance"))
		}
		seen[from] = true
		if err := retry.do(ctx, OpList, "", func() (err error) {
			page, err = b.listVersions(ctx, from)
			return err
		}); err != nil {
			return err
		}
		for _, v := range page.versions {
			var inside bool
			if v.Key, inside = strings.CutPrefix(v.Key, b.root); inside && ValidateKey(v.Key) == nil {
				visit(v)
			}
		}
	}
	return nil
}

func (b *s3Bucket) listVersions(ctx context.Context, from versionCursor) (page versionPage, err error) {
	ctx, end, err := b.begin(ctx, OpList, "")
	if err != nil {
		return page, err
	}
	defer end()
	optional := func(s string) *string {
		if s == "" {
			return nil
		}
		return &s
	}
	read := func(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
		out, metadata, err := next.HandleDeserialize(ctx, in)
		resp, ok := out.RawResponse.(*smithyhttp.Response)
		if err != nil || !ok || resp.StatusCode != http.StatusOK {
			return out, metadata, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxVersionsPage))
		if resp.Body = http.NoBody; err != nil {
			return out, metadata, err
		}
		if page, err = parseVersions(body); err != nil {
			err = fail(OpList, "", ErrUnsupported, fmt.Errorf("invalid version listing: %w", err))
		}
		return out, metadata, err
	}
	// URL encoding keeps a key that XML cannot hold from breaking the listing.
	_, err = b.client.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{
		Bucket: &b.loc.Bucket, Prefix: optional(b.root), KeyMarker: optional(from.key), VersionIdMarker: optional(from.id),
		MaxKeys: aws.Int32(MaxListPage), EncodingType: types.EncodingTypeUrl,
	}, s3.WithAPIOptions(func(stack *middleware.Stack) error {
		return stack.Deserialize.Add(middleware.DeserializeMiddlewareFunc("VersionsInOrder", read), middleware.After)
	}))
	if err != nil {
		return page, b.s3Error(ctx, OpList, "", err)
	}
	return page, nil
}

// ulidTime returns the time in a version ID that is a ULID: 26 digits of Crockford's base 32, of
// which the first 10 count milliseconds. versitygw has such IDs, and its LastModified is wrong for
// delete markers and noncurrent versions.
func ulidTime(id string) (t time.Time, ok bool) {
	const digits = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	if len(id) != 26 || id[0] != '0' || strings.Trim(id, digits) != "" {
		return t, false
	}
	var ms int64
	for _, c := range []byte(id[:10]) {
		ms = ms<<5 | int64(strings.IndexByte(digits, c))
	}
	return time.UnixMilli(ms).UTC(), true
}
