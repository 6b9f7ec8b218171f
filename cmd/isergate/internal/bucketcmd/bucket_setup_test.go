package bucketcmd

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestBucketSetupIsPrinted(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL", "")
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	s := clitest.OfflineShell(t)
	s.OK("bucket policy s3://one/a/b s3://two --lock-days 30", `"arn:aws:s3:::one/a/b/*"`, `"arn:aws:s3:::two/*"`, `"32"`, "IntelligentTiering")
	s.OK("bucket policy s3://one?region=cn-north-1 --read-only", `"arn:aws-cn:s3:::one"`)
	s.OK("bucket policy s3://one --principal arn:aws:iam:::user/u", `"Principal"`, `"arn:aws:iam:::user/u"`)
	s.OK("bucket lifecycle s3://one/a s3://one/b --days 7", `"Prefix": "a/"`, `"Prefix": "b/"`, `"NoncurrentDays": 7`, `"ExpiredObjectDeleteMarker": true`)
	for line, want := range map[string]string{
		"policy file:///srv/bucket":                         "only S3",
		"policy s3://one --layout worm":                     "plain, versioned, locked",
		"policy s3://one/a*":                                "as a pattern",
		"policy s3://one --principal *":                     "name one user",
		"policy s3://one --lock-days 0":                     "invalid retention",
		"policy s3://one?endpoint=http://proxy&dialect=gcs": "Storage Object User",
		"lifecycle s3://one --layout plain":                 "needs no lifecycle rule",
		"lifecycle s3://one --days -1":                      "invalid period",
		"lifecycle s3://one s3://two":                       "prefixes of one bucket",
	} {
		s.Exits(clitest.ExitUsage, "bucket "+line, want)
	}
}

func TestBucketSetupWarnsOfWhatAStoreLacks(t *testing.T) {
	const r2, spaces = " s3://one?endpoint=https://a.r2.cloudflarestorage.com", " s3://one?endpoint=https://ams3.digitaloceanspaces.com"
	s := clitest.OfflineShell(t)
	for line, want := range map[string]string{
		"policy" + r2:                                     "cannot be locked: use the layout plain",
		"policy --layout plain" + r2:                      "does not accept IAM policies",
		"lifecycle --layout versioned" + r2 + r2:          "cannot be versioned",
		"lifecycle" + spaces:                              "use the layout versioned",
		"lifecycle --layout versioned" + spaces:           "",
		"policy s3://one?endpoint=https://s3.example.com": "",
	} {
		printed, said := s.Exits(0, "bucket "+line)
		rightWarning := strings.Count(said, want) == 1 // "" counts once only in an empty text
		if !json.Valid([]byte(printed)) || !rightWarning {
			t.Errorf("%s: printed %q with the warning %q, want a document and %q", line, printed, said, want)
		}
	}
}
