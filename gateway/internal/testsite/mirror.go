package testsite

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func AddMirror(t *testing.T, n *Node) (url string) {
	t.Helper()
	m, err := n.AddMirror(t.Context(), api.AddMirror{Name: "second", URL: "file://" + t.TempDir()})
	NoError(t, err)
	return m.URL
}

func WaitMirror(t *testing.T, n *Node) api.Mirror {
	t.Helper()
	m, err := n.WaitMirror(t.Context(), "second", api.WaitMirror{TimeoutSeconds: 60})
	NoError(t, err)
	return m
}

// LoseBucket takes a directory bucket away in one step.
func LoseBucket(t *testing.T, url string) {
	t.Helper()
	dir := strings.TrimPrefix(url, "file://")
	NoError(t, os.Rename(dir, dir+".lost"))
	Until(t, "the bucket is deleted", func() bool { return os.RemoveAll(dir+".lost") == nil })
}
