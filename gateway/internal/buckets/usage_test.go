package buckets

import (
	"errors"
	"testing"
)

func TestOutageNamesNoVolume(t *testing.T) {
	const key = "volumes/88402fc2-072c-4dbc-b316-a5c47206e834/log/1/6"
	err := errors.New("objectstore: put " + key + `: store unavailable: Put "http://s3/b/` + key + `?x-id=PutObject": connection refused`)
	if why := detail(err); why != "objectstore: put: store unavailable: Put: connection refused" {
		t.Error(why)
	}
}
