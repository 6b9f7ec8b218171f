package demo

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

func TestOnlyADemosPrefixCountsAsLeftBehind(t *testing.T) {
	const own = prefixStem + "abcdefgh2345"
	for url, want := range map[string]bool{
		"s3://bucket/a/" + own: true, "s3://bucket/" + own: true, "file:///srv/" + own: true,
		"": false, "s3://bucket": false, "s3://bucket/a": false, "s3://bucket/" + own[:len(own)-1]: false,
		"s3://bucket/x" + own: false, "s3://bucket/" + own + "/..": false, "s3://" + own: false, "file:///": false,
	} {
		if got := leftBehind(url) != nil; got != want {
			t.Errorf("%q: %t", url, got)
		}
	}
	here := leftBehind("s3://bucket/a/" + own)
	for url, want := range map[string]bool{
		"s3://bucket/a/" + prefixStem + "zzzzzzzzzzzz": true, "s3://bucket/b/" + own: false,
		"s3://bucket/a/" + own + "?endpoint=http://127.0.0.1:1": false,
	} {
		if here.adjoins(leftBehind(url)) != want {
			t.Errorf("%q adjoins: %t", url, !want)
		}
	}
}

func TestRemovalWaitsForALateUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := objectstore.NewMem()
		check(t, b.PutIfAbsent(t.Context(), "early", []byte{1}))
		time.AfterFunc(lateUploads/2, func() { check(t, b.PutIfAbsent(t.Context(), "late", []byte{1})) })
		check(t, empty(t.Context(), b))
		time.Sleep(lateUploads)
		if left, err := b.List(t.Context(), "", "", 10); err != nil || len(left) > 0 {
			t.Error(left, err)
		}
	})
}

func TestTrafficCountsAcrossRestarts(t *testing.T) {
	var used tally
	read := func(node int, since, mibs int64) {
		counts := api.MeterCounts{UploadedBytes: mibs * mib, Put: mibs}
		used.add(node, api.MeterReading{Since: time.Unix(since, 0), Totals: []api.MeterUsage{{Bucket: "own", MeterCounts: counts}, {Bucket: "mirror", MeterCounts: counts}}}, "own")
	}
	read(0, 1, 100)
	read(0, 1, 200)
	read(1, 1, 100)
	if read(0, 2, 211); used.reaches(storeLimit) || used.requests != 511 {
		t.Error(used.traffic)
	}
	if read(0, 2, 212); !used.reaches(storeLimit) {
		t.Error(used.traffic)
	}
}

func TestAnnouncementNamesThePriceAndWhatStays(t *testing.T) {
	s := leftBehind("s3://bucket/" + prefixStem + "abcdefgh2345?endpoint=https://s3.amazonaws.com")
	if text := s.announcement(); !strings.Contains(text, "USD 0.20") || strings.Contains(text, "version") {
		t.Error(text)
	}
	s.retention = objectstore.Retention{Versioned: true, Locked: true, LockDays: 365}
	if text := s.announcement(); !strings.Contains(text, "USD 0.33") || !strings.Contains(text, "until you delete") || !strings.Contains(text, "365 days") {
		t.Error(text)
	}
}

func TestAnnouncementSaysWhenPricesAreAssumed(t *testing.T) {
	for endpoint, assumed := range map[string]bool{"http://127.0.0.1:1": true, "https://s3.example.com": true, "https://s3.amazonaws.com": false} {
		text := leftBehind("s3://bucket/" + prefixStem + "abcdefgh2345?endpoint=" + endpoint).announcement()
		if strings.Contains(text, "assume those of Amazon S3") != assumed || !strings.Contains(text, "USD 0.20") {
			t.Error(text)
		}
	}
}
