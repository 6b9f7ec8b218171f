package doctor

import (
	"testing"

	"github.com/isergate/isergate/internal/mockstore"
)

func mockBucket(t *testing.T, o mockstore.Options) store {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", mockstore.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", mockstore.SecretKey)
	return store{url: mockstore.Start(t, o).URL}
}

func TestBucketLimitsChangesOfAKey(t *testing.T) {
	for _, gcs := range []bool{false, true} {
		f, _ := checkBucket(t.Context(), mockBucket(t, mockstore.Options{GCS: gcs, KeyLimit: true}))
		expect(t, OK, "probe passed", f)
	}
}

func TestLifecycleRules(t *testing.T) {
	transition := func(class string) string {
		return "<Status>Enabled</Status><Transition><Days>1</Days><StorageClass>" + class + "</StorageClass></Transition>"
	}
	for _, c := range []struct {
		gcs    bool
		rule   string
		result Result
		text   string
	}{
		{false, transition("DEEP_ARCHIVE"), Failed, "DEEP_ARCHIVE"},
		{false, transition("TAPE"), Warning, "TAPE"},
		{false, transition("GLACIER_IR"), OK, ""},
		{false, "<Status>Enabled</Status><Expiration><Days>1</Days></Expiration>", Failed, "destroys volumes"},
		{true, "<Action><Delete/></Action><Condition><Age>1</Age></Condition>", Failed, "destroys volumes"},
	} {
		// A setting that cannot be read must not hide a failure.
		settings := map[string]string{"lifecycle": "<LifecycleConfiguration><Rule>" + c.rule + "</Rule></LifecycleConfiguration>"}
		if c.result == Failed {
			settings["versioning"] = "<VersioningConfiguration><Status>"
		}
		expect(t, c.result, c.text, checkRetention(t.Context(), mockBucket(t, mockstore.Options{GCS: c.gcs, Settings: settings}))...)
	}
}
