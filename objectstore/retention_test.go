package objectstore_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

func TestDetectRetention(t *testing.T) {
	cleanAWS(t)
	const (
		enabled    = "<Status>Enabled</Status>"
		noncurrent = "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>"
		current    = "<Expiration><Days>30</Days></Expiration>"
		forever    = "versioning keeps deleted objects indefinitely"
		expires    = "a lifecycle rule expires current objects, which destroys volumes"
		tag        = "<Tag><Key>a</Key><Value>b</Value></Tag>"
	)
	rule := func(filter, action string) string {
		return "<Rule>" + enabled + "<Filter>" + filter + "</Filter>" + action + "</Rule>"
	}
	moveTo := func(class string) string {
		return "<Transition><Days>0</Days><StorageClass>" + class + "</StorageClass></Transition>"
	}
	archived := func(class string) string {
		return "a rule moves current objects to " + class + ", which makes volumes unreadable"
	}
	tiering := func(status, filter string) string {
		return "<IntelligentTieringConfiguration>" + status + "<Filter>" + filter + "</Filter>" +
			"<Tiering><AccessTier>ARCHIVE_ACCESS</AccessTier><Days>90</Days></Tiering></IntelligentTieringConfiguration>"
	}
	defaultClass := func(class string) string { return "<DefaultStorageClass>" + class + "</DefaultStorageClass>" }
	tierArchived := archived("an archive tier of Intelligent-Tiering")
	for name, c := range map[string]struct {
		versioning, lock, lifecycle, tiering, class, usual string
		status                                             int // of the settings that are not given
		want                                               string
	}{
		"plain":            {},
		"not implemented":  {status: 501},
		"outage":           {status: 503},
		"denied":           {status: 403, want: "no permission to read the settings for versioning, object lock, lifecycle"},
		"versioned":        {versioning: enabled, want: forever},
		"versions expire":  {versioning: enabled, lifecycle: rule("<Prefix>site/</Prefix>", noncurrent), want: "versioning keeps deleted objects for 7 days"},
		"another prefix":   {versioning: enabled, lifecycle: rule("<Prefix>logs/</Prefix>", noncurrent+current+moveTo("GLACIER")), want: forever},
		"tagged objects":   {lifecycle: rule(tag, current+moveTo("GLACIER"))},
		"delete markers":   {lifecycle: rule("", "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>")},
		"expiry":           {lifecycle: rule("", current), want: expires},
		"empty tag":        {lifecycle: rule("<Tag></Tag>", current), want: expires},
		"marks of copies":  {lifecycle: rule("<Prefix>site/incomplete/</Prefix>", current), want: expires},
		"probe objects":    {lifecycle: rule("<Prefix>site/probe/</Prefix>", current)},
		"deep archive":     {lifecycle: rule("", moveTo("STANDARD_IA")+moveTo("DEEP_ARCHIVE")), want: archived("DEEP_ARCHIVE")},
		"large objects":    {lifecycle: rule("<And><Prefix>site/volumes/0</Prefix><ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></And>", moveTo("GLACIER")), want: archived("GLACIER")},
		"disabled":         {lifecycle: "<Rule><Status>Disabled</Status>" + moveTo("GLACIER") + "</Rule>"},
		"online class":     {lifecycle: rule("", moveTo("GLACIER_IR"))},
		"old versions":     {lifecycle: rule("", strings.ReplaceAll(moveTo("GLACIER"), "Transition", "NoncurrentVersionTransition"))},
		"own class":        {lifecycle: rule("", moveTo("tape")), want: `a lifecycle rule moves current objects to the unknown storage class "tape"`},
		"tier by class":    {class: "INTELLIGENT_TIERING", tiering: tiering(enabled, ""), want: tierArchived},
		"tier by rule":     {lifecycle: rule("", moveTo("INTELLIGENT_TIERING")), tiering: tiering(enabled, "<Prefix>site</Prefix>"), want: tierArchived},
		"tier by default":  {usual: defaultClass("INTELLIGENT_TIERING"), tiering: tiering(enabled, ""), want: tierArchived},
		"default unused":   {usual: defaultClass("INTELLIGENT_TIERING"), class: "STANDARD", tiering: tiering(enabled, "")},
		"default online":   {usual: defaultClass("INTELLIGENT_TIERING")},
		"standard default": {usual: defaultClass("STANDARD"), tiering: tiering(enabled, "")},
		"default denied": {
			tiering: tiering(enabled, ""), status: 403,
			want: archived("an archive tier of Intelligent-Tiering if that is the bucket's default class (to rule that out, set bucket.storage_class, or allow s3:GetBucketDefaultStorageClass)") +
				"; no permission to read the settings for versioning, object lock, lifecycle",
		},
		"objects instead": {tiering: "<NextContinuationToken>again</NextContinuationToken>"},
		"tier not used":   {tiering: tiering(enabled, "")},
		"tier for others": {class: "INTELLIGENT_TIERING", tiering: tiering(enabled, tag) + tiering(enabled, "<Prefix>logs</Prefix>") + tiering("<Status>Disabled</Status>", "")},
		"tier denied":     {class: "INTELLIGENT_TIERING", status: 403, want: "no permission to read the settings for versioning, object lock, lifecycle, Intelligent-Tiering"},
		"storage class":   {class: "STANDARD_IA", want: "each object is billed for at least 30 days"},
		"locked": {
			lock: "<ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Years>1</Years></DefaultRetention></Rule>",
			want: "object lock keeps each object for 365 days",
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				for query, body := range map[string]string{"versioning": c.versioning, "object-lock": c.lock, "lifecycle": c.lifecycle, "intelligent-tiering": c.tiering, "default-storage-class": c.usual} {
					if r.URL.Query().Has(query) && body != "" {
						fmt.Fprintf(w, "<Configuration>%s</Configuration>", body)
						return
					}
				}
				w.WriteHeader(cmp.Or(c.status, 404))
			}))
			defer server.Close()
			b, err := objectstore.Open(t.Context(), "s3://bucket/site?endpoint="+server.URL, objectstore.Options{
				Credentials: &objectstore.Credentials{AccessKeyID: "a", SecretAccessKey: "b"}, Upload: objectstore.UploadOptions{StorageClass: c.class},
			})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()
			if got, err := objectstore.DetectRetention(t.Context(), b); got.String() != c.want || (err != nil) != (c.status == 503) {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
		})
	}
}
