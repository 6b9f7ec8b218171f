package isergate_test

import (
	"os"
	"regexp"
	"testing"
)

// With another version of the AWS SDK in the tests' S3 server, a first make test compiles the SDK twice.
func TestS3ServerSharesTheSDK(t *testing.T) {
	ours, servers := sdkVersions(t, "go.mod"), sdkVersions(t, ".ci/versitygw/go.mod")
	for name, version := range ours {
		if other, shared := servers[name]; shared && other != version {
			t.Errorf("the S3 server has %s; run: go get -C .ci/versitygw %s@%s", other, name, version)
		}
	}
}

func sdkVersions(t *testing.T, path string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	versions := map[string]string{}
	for _, m := range regexp.MustCompile(`(github\.com/aws/\S+) (v\S+)`).FindAllStringSubmatch(string(text), -1) {
		versions[m[1]] = m[2]
	}
	if len(versions) == 0 {
		t.Fatalf("%s names no module of the AWS SDK", path)
	}
	return versions
}
