//go:build verbs && cgo && (amd64 || arm64) && !race

package verbs

import (
	"os"
	"runtime"
	"testing"

	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/rdma"
)

// VB9. This also fails on a release of Go that unscheduled.go does not admit yet.
func TestPostsAndPollsBypassTheScheduler(t *testing.T) {
	const messages = 8
	d, _, host := adapter(t)
	if d.software() && os.Getenv(standInVariable) == "" {
		t.Skip("a software device posts by cgo calls")
	}
	client, server := rdmatest.Connect(t, d, host)
	received := server.(*queuePair).recv.cq
	exchange := func() {
		_, err := server.PostRecv([]rdma.RecvWR{{}})
		if err == nil {
			_, err = client.PostSend([]rdma.SendWR{{Op: rdma.OpSend}})
		}
		if err == nil {
			_, err = received.Wait(t.Context(), make([]rdma.WC, 1), false)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	// The connection manager and the runtime make cgo calls too, but not during every message.
	fewest := int64(1 << 62)
	for range messages {
		before := runtime.NumCgoCall()
		exchange()
		fewest = min(fewest, runtime.NumCgoCall()-before)
	}
	if fewest != 0 {
		t.Errorf("a message takes %d cgo calls, want 0: review unscheduled.go for %s", fewest, runtime.Version())
	}
}
