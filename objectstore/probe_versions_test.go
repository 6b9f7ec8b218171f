package objectstore_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

func TestProbeVersions(t *testing.T) {
	for name, c := range map[string]struct {
		read, version, batch, marker int // the statuses of reading a version, of deleting it in both ways, and of deleting its marker
		want                         objectstore.VersionAccess
		fails                        bool
	}{
		"policy":     {200, 403, 403, 403, objectstore.VersionAccess{List: true, Read: true}, false},
		"no reads":   {403, 403, 403, 403, objectstore.VersionAccess{}, false},
		"any right":  {200, 204, 403, 204, objectstore.VersionAccess{List: true, Read: true, Delete: true}, false},
		"in a batch": {200, 403, 200, 403, objectstore.VersionAccess{List: true, Read: true, Delete: true}, false},
		"lock only":  {200, 400, 403, 204, objectstore.VersionAccess{List: true, Read: true, DeleteUnlocked: true}, false},
		"no answer":  {200, 507, 403, 403, objectstore.VersionAccess{List: true, Read: true}, true},
	} {
		var visible atomic.Bool
		got, err := objectstore.ProbeVersions(t.Context(), openHandler(t, func(w http.ResponseWriter, r *http.Request) {
			switch version := r.URL.Query().Get("versionId"); {
			case r.Method == http.MethodPut:
				w.Header().Set("X-Amz-Version-Id", "object")
				visible.Store(true)
			case r.Method == http.MethodGet:
				w.WriteHeader(c.read)
				fmt.Fprint(w, "<ListVersionsResult></ListVersionsResult>")
			case r.Method == http.MethodPost:
				w.WriteHeader(c.batch)
				visible.Store(c.batch != http.StatusOK)
			case version == "":
				w.Header().Set("X-Amz-Version-Id", "marker")
				w.WriteHeader(http.StatusNoContent)
				visible.Store(false)
			case version == "object":
				w.WriteHeader(c.version)
				visible.Store(c.version != http.StatusNoContent)
			default:
				w.WriteHeader(c.marker)
				visible.Store(c.marker == http.StatusNoContent)
			}
		}))
		if got != c.want || (err != nil) != c.fails || visible.Load() {
			t.Errorf("%s: got %+v, %v; the object is left: %t", name, got, err, visible.Load())
		}
	}
}

func TestDeniedBatchIsDeletedSingly(t *testing.T) {
	for _, denied := range []bool{false, true} {
		var singles atomic.Int32
		err := openHandler(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete {
				singles.Add(1)
			}
			if denied || r.Method == http.MethodPost {
				w.WriteHeader(http.StatusForbidden)
			}
		}).Delete(t.Context(), "a", "b", "c")
		if want := map[bool]int32{false: 3, true: 1}[denied]; (err != nil) != denied || singles.Load() != want {
			t.Errorf("%d single deletions, want %d: %v", singles.Load(), want, err)
		}
	}
}
