package objectstore

import (
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"net/http"
)

// unsignedHeaders are rewritten or dropped by proxies and by Google Cloud Storage. If-None-Match
// stays signed: a request that loses it must fail rather than overwrite an object.
var unsignedHeaders = []string{"Accept-Encoding", "Amz-Sdk-Invocation-Id", "Amz-Sdk-Request"}

// hideUnsigned removes unsignedHeaders from h until restore is called.
func hideUnsigned(h http.Header) (restore func()) {
	hidden := http.Header{}
	for _, name := range unsignedHeaders {
		if values, ok := h[name]; ok {
			hidden[name] = values
			delete(h, name)
		}
	}
	return func() { maps.Copy(h, hidden) }
}

// decompress decodes a response that was compressed because a proxy rewrote Accept-Encoding.
func decompress(resp *http.Response) error {
	if resp.Header.Get("Content-Encoding") != "gzip" {
		return nil
	}
	plain, err := gzip.NewReader(resp.Body)
	if err == io.EOF { // no body, as for HEAD
		return nil
	} else if err != nil {
		return fmt.Errorf("decode the compressed response: %w", err)
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{plain, resp.Body}
	resp.ContentLength = -1
	resp.Header.Del("Content-Length")
	resp.Header.Del("Content-Encoding")
	return nil
}
