package faulty

import (
	"fmt"
	"net/http"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/isergate/isergate/objectstore"
)

// Refusal returns the transient error for an S3 response with a status and an error code, such as
// 503 and "SlowDown". header may be nil.
func Refusal(status int, code string, header http.Header) error {
	return fmt.Errorf("%w: %w", objectstore.ErrTransient, &smithyhttp.ResponseError{
		Response: &smithyhttp.Response{Response: &http.Response{StatusCode: status, Header: header}},
		Err:      &smithy.GenericAPIError{Code: code},
	})
}
