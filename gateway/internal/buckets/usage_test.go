package buckets

import (
	"errors"
	"testing"
)

func TestOutageNamesNoVolume(t *testing.T) {
	const url, key = "file:///b", "volumes/88402fc2-072c-4dbc-b316-a5c47206e834/log/1/6"
	err := errors.New("objectstore: put " + key + `: store unavailable: Put "http://s3/b/` + key + `?x-id=PutObject": connection refused`)
	b := &Set{failed: map[string]*trouble{url: {err: err}}}
	if _, why := b.Outage(url); why != "objectstore: put: store unavailable: Put: connection refused" {
		t.Error(why)
	}
}
