package objectstore

import (
	"errors"
	"strings"
	"testing"
)

func TestInvalidUploadOptions(t *testing.T) {
	for want, u := range map[string]UploadOptions{
		"unknown sse":  {SSE: "yes"},
		"requires sse": {SSE: "AES256", KMSKeyID: "key"},
		"printable":    {StorageClass: "A\nB"},
		"STANDARD_IA":  {StorageClass: "STANDARD-IA"},
		"unreadable":   {StorageClass: "glacier"},
	} {
		if _, err := Open(t.Context(), "mem:", Options{Upload: u}); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", u, err, want)
		}
	}
}
