// Package mockstore imitates hosted object stores, which tests cannot reach. It follows the vendors'
// documentation and has never been compared with the services.
package mockstore

import (
	"bytes"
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
	"testing"
	"time"
)

// The credentials that a Store accepts.
const (
	AccessKey = "GOOGKEY"
	SecretKey = "secret"
)

// Options select the behaviour of a Store.
type Options struct {
	// GCS selects the XML API of Google Cloud Storage instead of S3.
	GCS bool
	// KeyLimit refuses a put within a second of the last change of its key, as Cloudflare R2 may.
	// With GCS it refuses such a delete too.
	KeyLimit bool
	// Settings holds the bucket's configuration documents by query parameter, such as "lifecycle".
	Settings map[string]string
}

// Store serves one bucket on loopback.
type Store struct {
	// URL is a bucket URL with the prefix "site".
	URL string

	opt     Options
	mu      sync.Mutex // guards the rest
	objects map[string]object
	changed map[string]time.Time
	limited int
}

type object struct {
	body   []byte
	header http.Header
}

// Start starts a Store for the duration of a test.
func Start(t testing.TB, o Options) *Store {
	s := &Store{opt: o, objects: map[string]object{}, changed: map[string]time.Time{}}
	server := httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(server.Close)
	if s.URL = "s3://bucket/site?endpoint=" + server.URL; o.GCS {
		s.URL += "&dialect=gcs"
	}
	return s
}

// Configure replaces Options.Settings.
func (s *Store) Configure(settings map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opt.Settings = settings
}

// Objects returns the headers with which each object was put, by key.
func (s *Store) Objects() map[string]http.Header {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]http.Header{}
	for key, o := range s.objects {
		all[key] = o.header
	}
	return all
}

// Limited returns how many changes were refused for KeyLimit.
func (s *Store) Limited() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.limited
}

type refusal struct {
	status int
	code   string
}

var tooMany = &refusal{http.StatusTooManyRequests, "TooManyRequests"}

func (s *Store) serve(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	var refused *refusal
	if s.opt.GCS {
		refused = checkGCS(r, body)
	}
	if refused == nil {
		refused = s.handle(w, r, body)
	}
	if refused != nil {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(refused.status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", refused.code)
	}
}

func (s *Store) handle(w http.ResponseWriter, r *http.Request, body []byte) *refusal {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, key, _ := strings.Cut(r.URL.Path[1:], "/")
	o, exists := s.objects[key]
	switch {
	case key == "":
		return s.handleBucket(w, r, body)
	case r.Method == http.MethodPut:
		ifAbsent := r.Header.Get("If-None-Match") == "*"
		if s.opt.GCS { // If-None-Match applies only to reads
			ifAbsent = r.Header.Get("X-Goog-If-Generation-Match") == "0"
		}
		if s.tooSoonLocked(key) {
			return tooMany
		} else if exists && ifAbsent {
			return &refusal{http.StatusPreconditionFailed, "PreconditionFailed"}
		}
		s.objects[key], s.changed[key] = object{body, r.Header.Clone()}, time.Now()
	case !exists:
		return &refusal{http.StatusNotFound, "NoSuchKey"}
	case r.Method == http.MethodDelete:
		if !s.deleteLocked(key) {
			return tooMany
		}
		w.WriteHeader(http.StatusNoContent)
	case len(o.body) == 0 && r.Header.Get("Range") != "":
		return &refusal{http.StatusRequestedRangeNotSatisfiable, "InvalidRange"}
	default:
		http.ServeContent(w, r, "", s.changed[key], bytes.NewReader(o.body))
	}
	return nil
}

func (s *Store) tooSoonLocked(key string) bool {
	if !s.opt.KeyLimit || time.Since(s.changed[key]) >= time.Second {
		return false
	}
	s.limited++
	return true
}

func (s *Store) deleteLocked(key string) bool {
	if _, exists := s.objects[key]; !exists {
		return true
	} else if s.opt.GCS && s.tooSoonLocked(key) {
		return false
	}
	delete(s.objects, key)
	s.changed[key] = time.Now()
	return true
}

func (s *Store) handleBucket(w http.ResponseWriter, r *http.Request, body []byte) *refusal {
	type entry struct {
		Key          string
		Code         string `xml:",omitempty"`
		Size         int
		LastModified time.Time
	}
	var result struct {
		XMLName               xml.Name
		Contents, Error       []entry
		IsTruncated           bool
		NextContinuationToken string `xml:",omitempty"`
	}
	switch query := r.URL.Query(); {
	case query.Has("delete"):
		var request struct{ Object []entry }
		if xml.Unmarshal(body, &request) != nil || len(request.Object) > 1000 {
			return &refusal{http.StatusBadRequest, "MalformedXML"}
		}
		result.XMLName.Local = "DeleteResult"
		for _, o := range request.Object {
			if !s.deleteLocked(o.Key) {
				result.Error = append(result.Error, entry{Key: o.Key, Code: tooMany.code})
			}
		}
	case query.Get("list-type") == "2":
		result.XMLName.Local = "ListBucketResult"
		most, _ := strconv.Atoi(query.Get("max-keys"))
		after := max(query.Get("start-after"), query.Get("continuation-token"))
		for _, key := range slices.Sorted(maps.Keys(s.objects)) {
			if key <= after || !strings.HasPrefix(key, query.Get("prefix")) {
				continue
			}
			if len(result.Contents) == most {
				result.IsTruncated, result.NextContinuationToken = true, after
				break
			}
			result.Contents, after = append(result.Contents, entry{Key: key, Size: len(s.objects[key].body), LastModified: s.changed[key].UTC()}), key
		}
	default:
		for name, document := range s.opt.Settings {
			if query.Has(name) {
				fmt.Fprint(w, document)
				return nil
			}
		}
		return &refusal{http.StatusNotFound, "NoSuchConfiguration"}
	}
	_ = xml.NewEncoder(w).Encode(result) // the client reports a broken response
	return nil
}
