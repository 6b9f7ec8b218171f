package api

import (
	"context"
	"net/http"
	"net/url"
)

// RotateCHAP holds the new secrets of an ACL entry. Its user names stay the same.
type RotateCHAP struct {
	CHAPSecret   []byte `json:"chap_secret"`
	MutualSecret []byte `json:"mutual_secret"` // empty: unchanged
}

// CHAPRotationService is implemented by a Service that can change CHAP secrets without ending
// sessions. Both calls are idempotent.
type CHAPRotationService interface {
	// RotateCHAP sets new secrets. The previous ones stay valid until FinishCHAPRotation.
	RotateCHAP(ctx context.Context, target, initiator string, r RotateCHAP) (ACL, error)
	// FinishCHAPRotation refuses further logins with the previous secrets.
	FinishCHAPRotation(ctx context.Context, target, initiator string) (ACL, error)
}

func rotationPath(target, initiator string) string {
	return targetPath(target) + "/acls/" + url.PathEscape(initiator) + "/rotation"
}

// RotateCHAP implements CHAPRotationService.
func (c *Client) RotateCHAP(ctx context.Context, target, initiator string, r RotateCHAP) (ACL, error) {
	return call[ACL](ctx, c, http.MethodPost, rotationPath(target, initiator), r)
}

// FinishCHAPRotation implements CHAPRotationService.
func (c *Client) FinishCHAPRotation(ctx context.Context, target, initiator string) (ACL, error) {
	return call[ACL](ctx, c, http.MethodDelete, rotationPath(target, initiator), nil)
}
