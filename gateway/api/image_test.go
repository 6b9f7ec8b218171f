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

	"github.com/isergate/isergate/gateway/diskimage"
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

// failingExport is a service, its audit log, and a disk whose second half cannot be read.
type failingExport struct {
	Service
	ImageService
	outcome string
}

func (s *failingExport) Record(e AuditEntry) { s.outcome = e.Outcome }

func (s *failingExport) Size() int64 { return 1024 }

func (s *failingExport) Next(_ context.Context, off int64) (diskimage.Chunk, error) {
	if off > 0 {
		return diskimage.Chunk{}, Errorf(CodeUnavailable, "bucket unreachable")
	}
	return diskimage.Chunk{Data: make([]byte, 512)}, nil
}

func (s *failingExport) ExportImage(_ context.Context, _ string, read func(diskimage.Source) error) error {
	return read(s)
}

func TestInterruptedExportIsAuditedAsFailed(t *testing.T) {
	s, reply := new(failingExport), httptest.NewRecorder()
	Handler(Options{Service: s, Audit: s, Logger: slog.New(slog.DiscardHandler)}).ServeHTTP(reply, httptest.NewRequest("GET", "/v1/volumes/v/image", nil))
	if s.outcome != "unavailable" || reply.Body.Len() != 512 {
		t.Errorf("outcome %q, %d bytes sent", s.outcome, reply.Body.Len())
	}
}

func TestMistakenRequestsMoveNoData(t *testing.T) {
	s := importRecorder{got: make(chan ImportImage, 8)}
	h := Handler(Options{Service: s, Logger: slog.New(slog.DiscardHandler)})
	for _, c := range [][4]string{
		{"PUT", "", "multipart/form-data; boundary=x", "curl -T"},
		{"PUT", "", "application/x-www-form-urlencoded", "curl -T"},
		{"GET", "?snapshot=s", "", "this route takes format"},
	} {
		request, reply := httptest.NewRequest(c[0], "/v1/volumes/v/image"+c[1], strings.NewReader("x")), httptest.NewRecorder()
		request.Header.Set("Content-Type", c[2])
		if h.ServeHTTP(reply, request); reply.Code != 400 || !strings.Contains(reply.Body.String(), c[3]) || len(s.got) > 0 {
			t.Errorf("%q: %d %s", c, reply.Code, reply.Body)
		}
	}
}
