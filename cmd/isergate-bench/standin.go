package main

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// standInArg makes this program an S3 stand-in.
const standInArg = "s3-stand-in"

// standInObjects is how many large log objects stay readable.
const standInObjects = 128

// standIn is an S3 server for one bucket that costs little more than receiving the bytes. It checks
// neither signatures nor checksums, and reuses the memory of old log objects.
type standIn struct {
	mu      sync.Mutex
	objects map[string]*standInObject
	large   []*standInObject // oldest first
}

type standInObject struct {
	Key          string
	Size         int64
	LastModified time.Time

	mu   sync.RWMutex
	body []byte // nil once it is reused
}

// standInEndpoints is how to reach a stand-in.
type standInEndpoints struct {
	HTTP, HTTPS string
	Certificate []byte // PEM
}

// serveStandIn writes its standInEndpoints to out, and serves until in ends.
func serveStandIn(in io.Reader, out io.Writer) error {
	s := &standIn{objects: map[string]*standInObject{}}
	plain, secure := httptest.NewServer(s), httptest.NewTLSServer(s)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	if err := json.NewEncoder(out).Encode(standInEndpoints{plain.URL, secure.URL, certificate}); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, in)
	return err
}

func s3Error(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

// ServeHTTP answers each request after tierDelay.
func (s *standIn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	if r.Method == http.MethodPut && r.ContentLength >= 0 {
		s.put(w, r, key)
		time.Sleep(tierDelay) // the answer leaves on return
		return
	}
	time.Sleep(tierDelay)
	switch {
	case r.URL.Query().Has("list-type"):
		s.list(w, r)
	case key != "" && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		s.get(w, r, key)
	case r.Method == http.MethodDelete:
		s.mu.Lock()
		delete(s.objects, key)
		s.mu.Unlock()
		w.WriteHeader(http.StatusNoContent)
	default:
		s3Error(w, http.StatusNotImplemented, "NotImplemented")
	}
}

func (s *standIn) put(w http.ResponseWriter, r *http.Request, key string) {
	o := &standInObject{Key: key, Size: r.ContentLength, LastModified: time.Now().UTC().Truncate(time.Second)}
	large := o.Size > 1<<20 && strings.Contains(key, "/log/")
	if large {
		o.body = s.recycle()
	}
	o.body = slices.Grow(o.body[:0], int(o.Size))[:o.Size]
	_, err := io.ReadFull(r.Body, o.body)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err != nil:
		s3Error(w, http.StatusBadRequest, "IncompleteBody")
	case s.objects[key] != nil && r.Header.Get("If-None-Match") == "*":
		s3Error(w, http.StatusPreconditionFailed, "PreconditionFailed")
	default:
		if s.objects[key] = o; large {
			s.large = append(s.large, o)
		}
	}
}

// recycle returns memory for a large object.
func (s *standIn) recycle() (memory []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.large) < standInObjects {
		return make([]byte, objectBytes+objectBytes/8)
	}
	oldest := s.large[0]
	oldest.mu.Lock()
	defer oldest.mu.Unlock()
	memory, oldest.body, s.large = oldest.body, nil, s.large[1:]
	return memory
}

func (s *standIn) get(w http.ResponseWriter, r *http.Request, key string) {
	s.mu.Lock()
	o := s.objects[key]
	s.mu.Unlock()
	if o == nil {
		s3Error(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	o.mu.RLock()
	defer o.mu.RUnlock()
	if int64(len(o.body)) < o.Size {
		s3Error(w, http.StatusServiceUnavailable, "ServiceUnavailable")
		return
	}
	http.ServeContent(w, r, "", o.LastModified, bytes.NewReader(o.body))
}

func (s *standIn) list(w http.ResponseWriter, r *http.Request) {
	var page struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		Contents              []*standInObject
		IsTruncated           bool
		NextContinuationToken string `xml:",omitempty"`
	}
	query := r.URL.Query()
	most, err := strconv.Atoi(query.Get("max-keys"))
	if err != nil || most < 1 {
		most = 1000
	}
	prefix, after := query.Get("prefix"), max(query.Get("start-after"), query.Get("continuation-token"))
	s.mu.Lock()
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		if key > after && strings.HasPrefix(key, prefix) {
			page.Contents = append(page.Contents, s.objects[key])
		}
	}
	s.mu.Unlock()
	if len(page.Contents) > most {
		page.Contents, page.IsTruncated, page.NextContinuationToken = page.Contents[:most], true, page.Contents[most-1].Key
	}
	_ = xml.NewEncoder(w).Encode(&page) // the client reports a broken answer
}
