package objectstore

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"syscall"
)

var s3Code = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9.]{0,63}$`)

// Explain says in one short clause why the bucket at l fails, such as "S3 at host:9000 refuses
// connections". Of the store's answer it quotes only the status and the error code.
func (l Location) Explain(err error) string {
	store := "the S3 bucket " + l.Bucket
	if endpoint, parseErr := url.Parse(l.Endpoint); parseErr == nil && endpoint.Host != "" {
		store = "S3 at " + endpoint.Host
	} else if l.Scheme != "s3" {
		store = "the bucket directory " + l.Dir
	}
	text := store + " " + l.symptom(err)
	var errno syscall.Errno
	if status, code, ok := httpStatus(err); ok && status >= 300 && s3Code.MatchString(code) {
		text += fmt.Sprintf(" (%d %s)", status, code)
	} else if ok && status >= 300 {
		text += fmt.Sprintf(" (%d)", status)
	} else if l.Scheme == "file" && errors.As(err, &errno) && !errors.Is(err, fs.ErrNotExist) {
		text += fmt.Sprintf(" (%v)", errno)
	}
	return text
}

func (l Location) symptom(err error) string {
	var timeout net.Error
	switch {
	case errors.Is(err, errNoCredentials):
		return "needs credentials, and none were found"
	case errors.Is(err, ErrNoConditionalPut):
		return "has no conditional writes"
	case errors.Is(err, ErrNoBucket) && l.Scheme == "file":
		return "is missing or empty"
	case errors.Is(err, ErrNoBucket) && l.Endpoint == "":
		return "does not exist"
	case errors.Is(err, ErrNoBucket):
		return "has no bucket " + l.Bucket
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refuses connections"
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return "drops connections"
	case errors.As(err, new(*net.DNSError)):
		return "has a host name that does not resolve"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "has a certificate that this node does not trust"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "does not speak TLS"
	case errors.As(err, &timeout) && timeout.Timeout():
		return "does not answer in time"
	case Classify(err) == ClassTransient && !Answered(err):
		return "is unreachable"
	}
	return cmp.Or(map[Class]string{
		ClassDenied:      "denies access",
		ClassCorrupt:     "returns corrupt data",
		ClassFull:        "is out of space or quota",
		ClassWrongRegion: "expects another region or endpoint",
		ClassClockSkew:   "rejects this node's clock",
		ClassUnsupported: "lacks a feature that the gateway needs",
		ClassInvalid:     "rejects requests",
	}[Classify(err)], "fails requests")
}
