package main

import (
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/objectstore/s3test"
)

// standInArg makes this program an S3 stand-in.
const standInArg = "s3-stand-in"

const (
	storeDelay = 30 * time.Millisecond
	pageBytes  = 256 << 10
	emptyPath  = "/empty" // a request for it deletes all objects
)

// standIn is an S3 server for one bucket that costs little more than receiving the bytes. It checks
// neither signatures nor checksums, and reuses the memory of deleted objects.
type standIn struct {
	mu      sync.Mutex
	objects map[string]*standInObject
	free    [][]byte // pages; the last was used most recently
}

type standInObject struct {
	Key          string
	Size         int64
	LastModified time.Time

	mu    sync.RWMutex
	pages [][]byte // nil once deleted; an object smaller than a page has its own memory
}

// startStandIn runs a stand-in in a process of its own.
func (h *harness) startStandIn() (*s3test.Server, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self, standInArg, fmt.Sprint(4*h.o.Size))
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if _, err := h.launcher.start("S3 stand-in", h.dir, cmd); err != nil {
		return nil, err
	}
	server := &s3test.Server{Region: "us-east-1", AccessKey: "unchecked", SecretKey: "unchecked"}
	_, err = fmt.Fscanln(out, &server.Endpoint)
	return server, err
}

// serveStandIn prints its endpoint, and serves until it is killed. It uses up to two thirds of the
// machine's memory, and touches the expected bytes first, so that the first site does not pay for that.
func serveStandIn(expected int) error {
	memory, err := unix.Mmap(-1, 0, int(machine("").MemoryMiB*2/3)<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
	if err != nil {
		return err
	}
	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE) // only faster
	for i := 0; i < min(expected, len(memory)); i += 4096 {
		memory[i] = 1
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Printf("http://%s\n", listener.Addr())
	return http.Serve(listener, newStandIn(memory))
}

func newStandIn(memory []byte) *standIn {
	s := &standIn{objects: map[string]*standInObject{}, free: slices.Collect(slices.Chunk(memory, pageBytes))}
	slices.Reverse(s.free)
	return s
}

func s3Error(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

// ServeHTTP answers each request after storeDelay.
func (s *standIn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	if r.Method == http.MethodPut && r.ContentLength >= 0 {
		s.put(w, r, key)
		time.Sleep(storeDelay) // the answer leaves on return
		return
	}
	time.Sleep(storeDelay)
	switch {
	case r.URL.Query().Has("list-type"):
		s.list(w, r)
	case key != "" && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		s.get(w, r, key)
	case r.Method == http.MethodDelete:
		s.remove(key)
		w.WriteHeader(http.StatusNoContent)
	case r.URL.Query().Has("delete"):
		var batch struct {
			Keys []string `xml:"Object>Key"`
		}
		if xml.NewDecoder(r.Body).Decode(&batch) != nil {
			s3Error(w, http.StatusBadRequest, "MalformedXML")
			return
		}
		s.remove(batch.Keys...)
		fmt.Fprint(w, "<DeleteResult/>")
	case r.URL.Path == emptyPath:
		s.mu.Lock()
		keys := slices.Collect(maps.Keys(s.objects))
		s.mu.Unlock()
		s.remove(keys...)
	default:
		s3Error(w, http.StatusNotImplemented, "NotImplemented")
	}
}

func (s *standIn) put(w http.ResponseWriter, r *http.Request, key string) {
	o := &standInObject{Key: key, Size: r.ContentLength, LastModified: time.Now().UTC().Truncate(time.Second)}
	if !s.allocate(o) {
		fmt.Fprintln(os.Stderr, "the S3 stand-in is out of memory: use a smaller -journal or -time")
		s3Error(w, http.StatusInsufficientStorage, "InsufficientStorage")
		return
	}
	var err error
	for i := 0; i < len(o.pages) && err == nil; i++ {
		_, err = io.ReadFull(r.Body, o.pages[i][:min(pageBytes, int(o.Size)-i*pageBytes)])
	}
	s.mu.Lock()
	switch {
	case err != nil:
		s3Error(w, http.StatusBadRequest, "IncompleteBody")
	case s.objects[key] != nil && r.Header.Get("If-None-Match") == "*":
		s3Error(w, http.StatusPreconditionFailed, "PreconditionFailed")
	default:
		s.objects[key], o = o, s.objects[key]
	}
	s.mu.Unlock()
	s.recycle(o)
}

func (s *standIn) allocate(o *standInObject) bool {
	if o.Size < pageBytes {
		o.pages = [][]byte{make([]byte, o.Size)}
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	left := len(s.free) - int((o.Size+pageBytes-1)/pageBytes)
	if left >= 0 {
		o.pages, s.free = slices.Clone(s.free[left:]), s.free[:left]
	}
	return left >= 0
}

// recycle frees the pages of an object, which may be nil, once its readers have finished.
func (s *standIn) recycle(o *standInObject) {
	if o == nil || o.Size < pageBytes {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free, o.pages = append(s.free, o.pages...), nil
}

func (s *standIn) remove(keys ...string) {
	for _, key := range keys {
		s.mu.Lock()
		o := s.objects[key]
		delete(s.objects, key)
		s.mu.Unlock()
		s.recycle(o)
	}
}

// ReadAt reads a range that lies within the object.
func (o *standInObject) ReadAt(p []byte, off int64) (n int, _ error) {
	for n < len(p) {
		at := int(off) + n
		n += copy(p[n:], o.pages[at/pageBytes][at%pageBytes:])
	}
	return n, nil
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
	if o.pages == nil {
		s3Error(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	http.ServeContent(w, r, "", o.LastModified, io.NewSectionReader(o, 0, o.Size))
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
