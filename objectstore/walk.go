package objectstore

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// pageTimeout bounds one page of a walk, with its retries.
const pageTimeout = time.Minute

// Walk calls visit with each page of the objects below prefix, in the store's own order, and retries
// failed requests. Unlike List, it works at stores that sort directories in their own way.
func Walk(ctx context.Context, b Bucket, prefix string, o RetryOptions, visit func([]Info) error) error {
	o.EnsureDefaults()
	retry, asked := &retrying{o: o}, map[string]bool{}
	for token, last := "", ""; !asked[token]; {
		asked[token] = true
		var page []Info
		var next string
		paging, cancel := context.WithTimeout(ctx, pageTimeout)
		err := retry.do(paging, OpList, prefix, func() (err error) {
			page, next, err = ListPage(paging, b, prefix, token)
			return err
		})
		cancel()
		if err != nil {
			return err
		}
		page = slices.DeleteFunc(page, func(o Info) bool { return o.Key == last }) // SeaweedFS repeats it
		if len(page) > 0 {
			last, err = page[len(page)-1].Key, visit(page)
		}
		if err != nil || next == "" {
			return err
		}
		token = next
	}
	return fail(OpList, prefix, ErrUnsupported, errors.New("the store's listing does not advance"))
}

// PageLister is a Bucket that continues a listing from the store's own token.
type PageLister interface {
	ListPage(ctx context.Context, prefix, token string) (page []Info, next string, err error)
}

// ListPage is one request of Walk. token is empty for the first page, and next is empty after the last.
// It falls back on List unless b is a PageLister, so a wrapper must pass that on.
func ListPage(ctx context.Context, b Bucket, prefix, token string) (page []Info, next string, err error) {
	if l, ok := b.(PageLister); ok {
		return l.ListPage(ctx, prefix, token)
	}
	page, err = b.List(ctx, prefix, token, MaxListPage)
	if err == nil && len(page) == MaxListPage {
		next = page[len(page)-1].Key
	}
	return page, next, err
}

// ListPage follows the store's continuation tokens.
func (b *s3Bucket) ListPage(ctx context.Context, prefix, token string) (page []Info, next string, err error) {
	if err := checkList(prefix, "", MaxListPage); err != nil {
		return nil, "", err
	}
	ctx, end, err := b.begin(ctx, OpList, prefix)
	if err != nil {
		return nil, "", err
	}
	defer end()
	in := &s3.ListObjectsV2Input{Bucket: &b.loc.Bucket, MaxKeys: aws.Int32(MaxListPage)}
	if full := b.root + prefix; full != "" {
		in.Prefix = &full
	}
	if token != "" {
		in.ContinuationToken = &token
	}
	out, err := b.client.ListObjectsV2(ctx, in)
	if err != nil {
		return nil, "", b.s3Error(ctx, OpList, prefix, err)
	}
	for _, o := range out.Contents {
		key, ok := strings.CutPrefix(aws.ToString(o.Key), b.root)
		if !ok || !strings.HasPrefix(key, prefix) {
			return nil, "", fail(OpList, prefix, ErrUnsupported, errors.New("the store listed keys outside of the prefix"))
		}
		if ValidateKey(key) == nil { // we have not written the others
			page = append(page, Info{Key: key, Size: aws.ToInt64(o.Size), Modified: aws.ToTime(o.LastModified)})
		}
	}
	if !aws.ToBool(out.IsTruncated) {
		return page, "", nil
	}
	if next = aws.ToString(out.NextContinuationToken); next == "" {
		return nil, "", fail(OpList, prefix, ErrUnsupported, errors.New("the store truncated a listing without a continuation token"))
	}
	return page, next, nil
}
