package objectstore

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/isergate/isergate/internal/fair"
)

// newTransport tunes the SDK's transport, which carries the trusted authorities.
func newTransport(client *awshttp.BuildableClient, o Options) *pool {
	t, dialer := client.GetTransport(), newAddressDialer(client.GetDialer())
	dialUploadConns(t, dialer)
	t.MaxIdleConns = o.Connections
	t.MaxIdleConnsPerHost = o.Connections
	t.ResponseHeaderTimeout = 0 // the watchdog counts it from when the socket has sent the request
	t.ReadBufferSize = 64 << 10
	t.WriteBufferSize = 64 << 10
	// One connection for all requests would line them up; S3 speaks HTTP/1.1.
	t.ForceAttemptHTTP2 = false
	t.TLSNextProto = map[string]func(string, *tls.Conn) http.RoundTripper{}
	if t.TLSClientConfig != nil { // cloning a transport adds h2 to the protocols that it offers
		t.TLSClientConfig.NextProtos = []string{"http/1.1"}
		if o.Clock != nil {
			t.TLSClientConfig.Time = o.Clock.Now
		}
	}
	return &pool{Transport: t, dialer: dialer}
}

// newHTTPClient returns the client of one bucket. It does not follow redirects: they mean
// another region, and the signature would not hold there.
func newHTTPClient(t http.RoundTripper, o Options) *http.Client {
	return &http.Client{
		Transport:     &watchdog{next: dated{t, o.Clock}, stall: o.StallTimeout, header: o.ResponseHeaderTimeout},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// leastRate is what a transfer has to reach over the stall time, in bytes per second. A connection that trickles would otherwise hold an
// object, and with it all that come after it, for hours, while a new connection may be fine.
const leastRate = 4 << 10

// maxReason is how much of a refusal is read, in bytes.
const maxReason = 64 << 10

// watchdog aborts a request when less than leastRate of its body or of the answer's body moves for
// the stall time. Such a transfer otherwise lasts until the caller's context ends;
// faster ones, however slow, must not be cut. Requests that share a thin link need that rate only together.
type watchdog struct {
	next          http.RoundTripper
	stall, header time.Duration

	requests, moved atomic.Int64 // those in flight, and the bytes of all so far
}

// stalledError is the cause of an aborted request.
type stalledError struct {
	after      time.Duration
	unanswered bool // the store has had the whole request
}

func (e *stalledError) Error() string {
	if e.unanswered {
		return fmt.Sprintf("timeout awaiting response headers for %v", e.after)
	}
	return fmt.Sprintf("no progress, or less than %d bytes/s, for %v", leastRate, e.after)
}

// Timeout implements net.Error.
func (e *stalledError) Timeout() bool { return e.unanswered }

// Temporary implements net.Error.
func (e *stalledError) Temporary() bool { return true }

// RoundTrip implements http.RoundTripper.
func (w *watchdog) RoundTrip(req *http.Request) (*http.Response, error) {
	p := w.watch(req.Context())
	ctx := httptrace.WithClientTrace(p.ctx, &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { p.enter(answerPhase) }})
	out := req.WithContext(ctx)
	if req.Body != nil && req.Body != http.NoBody {
		upload := &watchedUpload{body: req.Body, p: p, left: req.ContentLength}
		// The length differs if the SDK has framed the body to append a checksum. A refresh of
		// credentials shares the context, but is no PUT.
		if memory, _ := ctx.Value(putBody{}).([]byte); req.Method == http.MethodPut && int64(len(memory)) == req.ContentLength {
			upload.memory = memory
		}
		defer upload.revoke()
		out.Body = upload
		out.GetBody = nil
		if ctx.Value(awaitContinue{}) != nil {
			// The SDK sets no version, and without one net/http does not wait for 100 Continue.
			out.ProtoMajor, out.ProtoMinor = 1, 1
		}
	} else {
		// Nothing to upload: connecting comes first, then the wait for the answer.
		p.enter(flushPhase)
	}
	resp, err := w.next.RoundTrip(out)
	if err != nil {
		p.stop()
		return nil, p.cause(err)
	}
	p.enter(downloadPhase)
	resp.Body = &watchedBody{ReadCloser: resp.Body, p: p}
	if err := decompress(resp); err != nil {
		resp.Body.Close()
		return nil, err
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		// A store may refuse before it has read the whole request. The SDK ends the request's body first and reads the reason then, but a
		// transport whose upload breaks off closes the connection.
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, maxReason)) // without it the status remains
		resp.Body.Close()
		resp.Body = io.NopCloser(bytes.NewReader(reason))
	}
	return resp, nil
}

// watchedUpload is the body of a request until its RoundTrip has returned. A transport may go on sending after that, when the
// request was given up or answered early; by then the memory holds something else.
type watchedUpload struct {
	p    *progress
	turn fair.Yielder

	mu      sync.Mutex // held while the body's memory is read
	body    io.ReadCloser
	memory  []byte // all of the body, if known; it is then read in place of body
	left    int64  // only the sending goroutine uses it
	revoked bool
}

var errRevoked = errors.New("the request has ended")

// revoke ends the use of the body's memory: nobody reads it when revoke has returned.
func (u *watchedUpload) revoke() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.revoked = true
}

// Close implements io.Closer.
func (u *watchedUpload) Close() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.body.Close()
}

// lend passes the next piece of the memory to take, which returns how much it used and must not block.
func (u *watchedUpload) lend(take func([]byte) (int, error)) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.revoked {
		return 0, errRevoked
	}
	n, err := take(u.unsent()[:min(u.left, sendBytes)])
	if err == nil {
		u.left -= int64(n)
	}
	return n, err
}

func (u *watchedUpload) unsent() []byte { return u.memory[int64(len(u.memory))-u.left:] }

// Read implements io.Reader, for what uploadConn does not send from memory.
func (u *watchedUpload) Read(b []byte) (n int, err error) {
	if u.memory != nil && u.left == 0 {
		return 0, io.EOF
	}
	u.turn.Step()
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.revoked:
		return 0, errRevoked
	case u.memory != nil:
		n = copy(b, u.unsent())
	default:
		n, err = u.body.Read(b)
	}
	u.left -= int64(n)
	u.p.move(n)
	if u.left <= 0 || err != nil {
		u.p.enter(flushPhase)
	}
	return n, err
}

type watchedBody struct {
	io.ReadCloser
	p *progress
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.p.move(n)
	if err != nil {
		err = b.p.cause(err)
		b.p.stop()
	}
	return n, err
}

func (b *watchedBody) Close() error {
	err := b.ReadCloser.Close()
	b.p.stop()
	return err
}

// storeError is the answer of a store in few words; Unwrap gives the SDK's error.
type storeError struct {
	status  int
	code    string
	message string
	region  string // where the bucket is, if the store said it
	id      string
	err     error
}

func (e *storeError) Error() string {
	s := fmt.Sprintf("%d", e.status)
	if e.code != "" {
		s += " " + e.code
	} else {
		s += " " + http.StatusText(e.status)
	}
	if e.message != "" {
		s += fmt.Sprintf(": %.300s", e.message)
	}
	if e.region != "" {
		s += ": the bucket is in region " + e.region
	}
	if e.id != "" {
		s += " (request " + e.id + ")"
	}
	return s
}

func (e *storeError) Unwrap() error { return e.err }

// shortCause strips what the SDK wraps around an error.
func shortCause(err error) error {
	var re *smithyhttp.ResponseError
	if errors.As(err, &re) && re.Response != nil && re.Response.Response != nil {
		if re.HTTPStatusCode() == 0 {
			return re.Err // nothing came back
		}
		e := &storeError{status: re.HTTPStatusCode(), err: err}
		var ae smithy.APIError
		if errors.As(err, &ae) {
			e.code, e.message = ae.ErrorCode(), ae.ErrorMessage()
		} else {
			e.message = re.Err.Error()
		}
		h := re.Response.Header
		e.id = h.Get("X-Amz-Request-Id")
		if s := statusSentinel(e.status, e.code); s == ErrWrongRegion {
			e.region = h.Get("X-Amz-Bucket-Region")
		}
		return e
	}
	var oe *smithy.OperationError
	if errors.As(err, &oe) {
		return oe.Err
	}
	return err
}
