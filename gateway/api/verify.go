package api

import (
	"context"
	"net/http"
)

// Verifier is implemented by a Service that can check a volume against its bucket.
type Verifier interface {
	// VerifyVolume reads every object that the volume needs and updates its known damage.
	VerifyVolume(ctx context.Context, name string) (Verification, error)
	// AcceptLoss stops reporting the objects now known to be damaged, and returns them.
	AcceptLoss(ctx context.Context, name string) ([]DamagedObject, error)
}

// Verification is the result of VerifyVolume.
type Verification struct {
	Objects int             `json:"objects"` // data objects checked
	Damaged []DamagedObject `json:"damaged"`
	// DamagedSnapshots has the first fault of each damaged snapshot, by its name.
	DamagedSnapshots map[string]string `json:"damaged_snapshots,omitempty"`
}

// DamagedObject is a missing or corrupt object that holds live data.
type DamagedObject struct {
	Key      string `json:"key"`
	Bytes    int64  `json:"bytes"` // of live data, which lies between the byte offsets Start and End
	Start    int64  `json:"start"`
	End      int64  `json:"end"`
	Accepted bool   `json:"accepted"` // an operator has accepted the loss
}

// VerifyVolume implements Verifier.
func (c *Client) VerifyVolume(ctx context.Context, name string) (Verification, error) {
	return call[Verification](ctx, c, http.MethodPost, volumePath(name)+"/verify", nil)
}

// AcceptLoss implements Verifier.
func (c *Client) AcceptLoss(ctx context.Context, name string) ([]DamagedObject, error) {
	return call[[]DamagedObject](ctx, c, http.MethodPost, volumePath(name)+"/accept-loss", nil)
}
