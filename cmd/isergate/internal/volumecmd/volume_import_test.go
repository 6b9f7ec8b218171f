package volumecmd

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

func TestImportShowsTheTimeLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirty := 5 << 20
		node := api.NewClientOver("gateway", func(context.Context) (net.Conn, error) {
			client, server := net.Pipe()
			dirty -= 1 << 20
			reply := fmt.Sprintf("HTTP/1.0 200 OK\r\n\r\n{\"dirty_bytes\": %d}", dirty)
			go func() {
				defer server.Close()
				_, _ = http.ReadRequest(bufio.NewReader(server))
				_, _ = server.Write([]byte(reply))
			}()
			return client, nil
		})
		var stderr strings.Builder
		c := &cli.Env{Stderr: &stderr, Output: "table"}
		disk, stop := importProgress(t.Context(), c, node, "v", diskimage.ReadRaw(bytes.NewReader(make([]byte, 4<<20)), 4<<20), false)
		time.Sleep(time.Second / 2)
		err := diskimage.Each(t.Context(), disk, func(diskimage.Chunk) error { time.Sleep(time.Second); return nil })
		time.Sleep(2 * time.Second)
		stop()
		for _, want := range []string{"2 MiB of 4 MiB (50%), 1 MiB/s, 2s left", "upload to the bucket, 3 MiB, 1 MiB/s, 3s left"} {
			if err != nil || !strings.Contains(stderr.String(), want) {
				t.Errorf("want %q in %q (%v)", want, &stderr, err)
			}
		}
	})
}
