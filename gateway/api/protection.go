package api

import (
	"context"
	"net/http"
)

// Protector is implemented by a Service that protects volumes against mistakes. Both calls can be
// repeated, and work while the volume has no owner.
type Protector interface {
	// ProtectVolume makes deletions, purges and rollbacks of a volume fail with ReasonVolumeProtected.
	ProtectVolume(ctx context.Context, name string) (Volume, error)
	// UnprotectVolume allows them again.
	UnprotectVolume(ctx context.Context, name string) (Volume, error)
}

// ProtectVolume implements Protector.
func (c *Client) ProtectVolume(ctx context.Context, name string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPut, volumePath(name)+"/protection", nil)
}

// UnprotectVolume implements Protector.
func (c *Client) UnprotectVolume(ctx context.Context, name string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodDelete, volumePath(name)+"/protection", nil)
}

// ErrProtected returns the error that refuses an action, such as "delete", on a protected volume.
func ErrProtected(action, name string) error {
	return Errorf(CodeConflict, `cannot %s volume %s, which is protected: run "isergate volume set %[2]s --protect=false" first`, action, name).Because(ReasonVolumeProtected)
}
