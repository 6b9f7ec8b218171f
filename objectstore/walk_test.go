package objectstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

func openHandler(t *testing.T, handler http.HandlerFunc) objectstore.Bucket {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	b, err := objectstore.Open(t.Context(), "s3://bucket/site?endpoint="+server.URL,
		objectstore.Options{Credentials: &objectstore.Credentials{AccessKeyID: "a", SecretAccessKey: "b"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

func walkedKeys(t *testing.T, b objectstore.Bucket) (keys []string, err error) {
	err = objectstore.Walk(t.Context(), b, "", objectstore.StandardRetries(), func(page []objectstore.Info) error {
		for _, o := range page {
			keys = append(keys, o.Key)
		}
		return nil
	})
	return keys, err
}

func TestWalkFollowsTokens(t *testing.T) {
	for name, c := range map[string]struct {
		pages map[string]string // by token: the keys, and after ">" the next token
		want  string            // empty for a refusal
	}{
		"unordered":     {map[string]string{"": "site/a/1 site/a-b/1 >t", "t": "site/a-b/2"}, "a/1 a-b/1 a-b/2"},
		"repeated key":  {map[string]string{"": "site/a >t", "t": "site/a site/b"}, "a b"},
		"empty page":    {map[string]string{"": ">t", "t": "site/dir/ site/b"}, "b"},
		"circle":        {map[string]string{"": "site/a >t", "t": "site/b >u", "u": "site/c >t"}, ""},
		"no token":      {map[string]string{"": "site/a >"}, ""},
		"another place": {map[string]string{"": "other/a"}, ""},
	} {
		got, err := walkedKeys(t, openHandler(t, func(w http.ResponseWriter, r *http.Request) {
			keys, next, more := strings.Cut(c.pages[r.URL.Query().Get("continuation-token")], ">")
			fmt.Fprintf(w, "<ListBucketResult><IsTruncated>%t</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", more, next)
			for key := range strings.FieldsSeq(keys) {
				fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
			}
			fmt.Fprint(w, "</ListBucketResult>")
		}))
		right := err == nil && strings.Join(got, " ") == c.want
		if c.want == "" {
			right = errors.Is(err, objectstore.ErrUnsupported)
		}
		if !right {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestWalkPagesAnyBucketAndRetries(t *testing.T) {
	b := faulty.Wrap(objectstore.NewMem())
	var want []string
	for i := range objectstore.MaxListPage + 1 {
		want = append(want, fmt.Sprintf("%04d", i))
		if err := b.PutIfAbsent(t.Context(), want[i], nil); err != nil {
			t.Fatal(err)
		}
	}
	b.Add(faulty.Fault{Op: objectstore.OpList, Nth: 2, Times: 1})
	got, err := walkedKeys(t, b)
	if err != nil || !slices.Equal(got, want) || b.Calls(objectstore.OpList) != 3 {
		t.Errorf("%d keys in %d requests: %v", len(got), b.Calls(objectstore.OpList), err)
	}
}
