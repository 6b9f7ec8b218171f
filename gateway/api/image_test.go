package api

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
)

type importRecorder struct {
	Service
	ImageService
	got chan ImportImage
}

func (s importRecorder) ImportImage(_ context.Context, r ImportImage, _ io.Reader) (Volume, error) {
	s.got <- r
	return Volume{}, nil
}

// A setting that was dropped on the way, such as encryption, would go unnoticed.
func TestImportCarriesEverySetting(t *testing.T) {
	s := importRecorder{got: make(chan ImportImage, 8)}
	server := httptest.NewServer(Handler(Options{Service: s, Logger: slog.New(slog.DiscardHandler)}))
	defer server.Close()
	c := NewClientOver("test", func(context.Context) (net.Conn, error) { return net.Dial("tcp", server.Listener.Addr().String()) })
	want := ImportImage{Format: "raw", Length: 1, Volume: CreateVolume{
		Name: "v", SizeBytes: 1 << 45, BlockSize: 4096, Ack: "a&b", Flush: "1", OnUnmet: "error", DirtyBudgetBytes: 7,
		Target: "t//u", LUN: new(0), Labels: &Labels{"k": "v"}, Compress: new(false), Encrypt: true,
	}}
	if _, err := c.ImportImage(t.Context(), want, strings.NewReader("x")); err != nil {
		t.Fatal(err)
	}
	if got := <-s.got; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	for _, query := range []string{"encrypted=true", "encrypt=yes", "encrypt", "encrypt=true;lun=1", "block_size=4294967808"} {
		if _, err := call[Volume](t.Context(), c, "PUT", "/v1/volumes/v/image?"+query, nil); CodeOf(err) != CodeInvalid {
			t.Errorf("%s: %v", query, err)
		}
	}
}
