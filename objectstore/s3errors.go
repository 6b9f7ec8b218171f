package objectstore

import (
	"errors"
	"net/http"
	"strings"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// diagnosis is the cause of a response that its HTTP status alone would misrepresent.
type diagnosis struct {
	sentinel error  // nil if the status decides
	advice   string // empty if the sentinel decides
}

// diagnose recognizes vendors' error codes and the error pages of proxies. Some stores report
// unrelated causes as AccessDenied, so the message counts too.
func diagnose(err error) diagnosis {
	var response *smithyhttp.ResponseError
	status, code, _ := httpStatus(err)
	if status < 300 || !errors.As(err, &response) {
		return diagnosis{}
	}
	says := func(text string) bool {
		var api smithy.APIError
		return errors.As(err, &api) && strings.Contains(strings.ToLower(api.ErrorMessage()), text)
	}
	page := strings.HasPrefix(response.Response.Header.Get("Content-Type"), "text/html")
	switch {
	case code == "InvalidObjectState":
		return diagnosis{sentinel: ErrArchived}
	case saysSlowDown(status, code):
		return diagnosis{ErrTransient, "The store is throttling requests: lower bucket.requests, or raise the request limit of the store or its KMS; the gateway keeps trying."}
	case status < 500 && (strings.HasPrefix(code, "KMS.") || strings.HasPrefix(code, "kms:") || says("kms:")),
		status == http.StatusNotImplemented && says("encryption"):
		return diagnosis{ErrDenied, "Server-side encryption failed: check bucket.sse, and that the KMS key exists, is enabled and allows kms:GenerateDataKey and kms:Decrypt; the gateway keeps trying."}
	case strings.HasSuffix(code, "QuotaExceeded"), // Ceph, MinIO, NooBaa, versitygw
		strings.HasSuffix(code, "StorageFull"), code == "InsufficientStorage", code == "InsufficientCapacity",
		says("no space left on device"), says("quota exceeded"), says("exceeds quota"), // gateways to file systems, Swift
		status == http.StatusForbidden && (says("quota is reached") || says("cap exceeded")): // Garage, Backblaze B2
		// Stores use the same words for limits on traffic, against which deleting data is useless.
		switch traffic := says("bandwidth") || says("transaction"); {
		case !traffic && !isRead(response.Response.Request):
			return diagnosis{sentinel: ErrFull}
		case status >= 500:
			return diagnosis{}
		}
		return diagnosis{ErrDenied, "The store has reached a cap or quota on downloads or requests: raise it at the provider, or wait until it resets; the gateway keeps trying."}
	case code == "InvalidStorageClass":
		return diagnosis{advice: "The store does not offer this storage class: correct bucket.storage_class."}
	case says("valid date or x-amz-date header"):
		return diagnosis{advice: "The store found no S3 date header: remove dialect=gcs from the bucket URL unless the store is Google Cloud Storage, and check that a proxy keeps the X-Amz-* headers."}
	case code == "SignatureDoesNotMatch":
		return diagnosis{advice: "Either the secret key is wrong, or a proxy changed the request: it must preserve the method, the path and the Host, Range, If-None-Match and X-Amz-* headers; the gateway keeps trying."}
	case status == http.StatusRequestEntityTooLarge:
		return diagnosis{advice: "The store or a proxy limits the size of uploads: remove the limit (nginx: client_max_body_size 0)."}
	case page && status < 400:
		return diagnosis{advice: "A web server redirected the request: set endpoint= to the final address of the S3 API, and check whether it needs https."}
	case page:
		return diagnosis{advice: "The response is a web page, not an S3 error: check the proxy in front of the store, and that endpoint= names the S3 API; the gateway keeps trying."}
	}
	return diagnosis{}
}

func isRead(r *http.Request) bool {
	return r != nil && (r.Method == http.MethodGet || r.Method == http.MethodHead)
}
