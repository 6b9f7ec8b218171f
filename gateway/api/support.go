package api

import (
	"context"
	"net/http"
	"regexp"
	"strconv"
	"strings"
)

// SupportService is implemented by a Service that helps to diagnose its own node.
type SupportService interface {
	// NodeConfig returns the configuration in force, without secrets.
	NodeConfig(ctx context.Context) (NodeConfig, error)
	// SupportBundle returns a gzipped tar archive that describes the node and its cluster, without secrets.
	SupportBundle(ctx context.Context) ([]byte, error)
	// TestWebhook sends one message to the node's webhook.
	TestWebhook(ctx context.Context) error
}

// NodeConfig is the configuration of a running node, with its defaults and flags.
type NodeConfig struct {
	YAML string `json:"yaml"`
}

// NodeConfig implements SupportService.
func (c *Client) NodeConfig(ctx context.Context) (NodeConfig, error) {
	return call[NodeConfig](ctx, c, http.MethodGet, "/v1/node/config", nil)
}

// SupportBundle implements SupportService.
func (c *Client) SupportBundle(ctx context.Context) ([]byte, error) {
	body, err := c.send(ctx, http.MethodGet, "/v1/support-bundle", nil)
	if err != nil {
		return nil, err
	}
	return c.readReply(body)
}

func serveSupportBundle(s SupportService, c request, w http.ResponseWriter) error {
	bundle, err := s.SupportBundle(c.ctx)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", octetStream)
	w.Header().Set("Content-Disposition", `attachment; filename="isergate-support.tar.gz"`)
	w.Header().Set("Content-Length", strconv.Itoa(len(bundle)))
	w.Header().Set("Cache-Control", "no-store")
	if _, err := w.Write(bundle); err != nil {
		return interrupted{err}
	}
	return nil
}

// TestWebhook implements SupportService.
func (c *Client) TestWebhook(ctx context.Context) error {
	return only(call[none](ctx, c, http.MethodPost, "/v1/webhook/test", nil))
}

var (
	bucketEndpoint = regexp.MustCompile(`s3://\S*[?&]endpoint=[^&\s]+`)
	needless       = strings.NewReplacer("%3A", ":", "%2F", "/")
)

// ReadableURLs removes the needless escapes from the endpoints of the bucket URLs in a text. The
// URLs stay valid.
func ReadableURLs(text string) string {
	return bucketEndpoint.ReplaceAllStringFunc(text, func(u string) string {
		bucket, query, _ := strings.Cut(u, "?")
		return bucket + "?" + needless.Replace(query)
	})
}
