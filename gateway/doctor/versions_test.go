package doctor

import (
	"testing"

	"github.com/isergate/isergate/internal/mockstore"
	"github.com/isergate/isergate/objectstore"
)

func TestVersionsAreSafeOnlyOnEvidence(t *testing.T) {
	reads := objectstore.VersionAccess{List: true, Read: true}
	expect(t, OK, "has refused", judgeVersions(reads, nil))
	expect(t, Warning, "cannot try", judgeVersions(reads, objectstore.ErrTransient))
	expect(t, Skipped, "cannot try", judgeVersions(objectstore.VersionAccess{}, objectstore.ErrUnsupported))
	expect(t, Warning, "deny it s3:DeleteObjectVersion", judgeVersions(objectstore.VersionAccess{Delete: true}, nil))
	expect(t, Warning, "once their locks have ended", judgeVersions(objectstore.VersionAccess{DeleteUnlocked: true}, nil))
	expect(t, Warning, "allow s3:ListBucketVersions, s3:GetObjectVersion;", judgeVersions(objectstore.VersionAccess{}, nil))
}

func TestDeleteMarkersThatStay(t *testing.T) {
	rule := func(prefix, action string) string {
		return "<Rule><Status>Enabled</Status><Filter><Prefix>" + prefix + "</Prefix></Filter>" + action + "</Rule>"
	}
	const markers = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
	versions := rule("", "<NoncurrentVersionExpiration><NoncurrentDays>10</NoncurrentDays></NoncurrentVersionExpiration>")
	for rules, result := range map[string]Result{versions: Warning, versions + rule("other/", markers): Warning, versions + rule("site/", markers): OK} {
		found := checkRetention(t.Context(), mockBucket(t, mockstore.Options{Settings: map[string]string{
			"versioning": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
			"lifecycle":  "<LifecycleConfiguration>" + rules + "</LifecycleConfiguration>",
		}}))
		expect(t, result, map[Result]string{Warning: "delete markers stay", OK: "for 10 days"}[result], found[0])
	}
}
