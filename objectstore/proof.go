package objectstore

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// ProofKey names an object that stays in a bucket, so that one refused put proves that the store still
// honours conditional writes. Such a put leaves no version.
const ProofKey = "probe/condition"

// optionsOfPut keeps a proof's connection from being used again. MinIO closes it after a refusal
// without saying so, and the upload that has waited for the proof would fail.
func (b *s3Bucket) optionsOfPut(in *s3.PutObjectInput) []func(*s3.Options) {
	if *in.Key != b.root+ProofKey {
		return b.putOpts
	}
	closing := func(ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler) (middleware.BuildOutput, middleware.Metadata, error) {
		if request, ok := in.Request.(*smithyhttp.Request); ok {
			request.Close = true
		}
		return next.HandleBuild(ctx, in)
	}
	option := s3.WithAPIOptions(func(stack *middleware.Stack) error {
		return stack.Build.Add(middleware.BuildMiddlewareFunc("CloseConnection", closing), middleware.After)
	})
	return append([]func(*s3.Options){option}, b.putOpts...)
}
