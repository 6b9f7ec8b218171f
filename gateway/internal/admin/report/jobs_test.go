package report

import (
	"errors"
	"testing"
)

func TestDescribeFailureOmitsTheStoresWords(t *testing.T) {
	for text, want := range map[string]string{
		"volume v: objectstore: delete volumes/a/b: access denied: 403 InvalidAccessKeyId: no key AKIA1 (request 7)": "volume v: objectstore: delete volumes/a/b: access denied: 403 InvalidAccessKeyId",
		"objectstore: list: access denied: AccessDenied: user AKIA1: no\nobjectstore: get: AKIA1":                    "objectstore: list: access denied: AccessDenied",
		"rename /data/meter.new /data/meter: file exists":                                                            "rename /data/meter.new /data/meter: file exists",
	} {
		if got := describeFailure(errors.New(text)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
