package testsite

import (
	"context"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/internal/seam"
)

// Node is a gateway and its components.
type Node struct {
	*gateway.Node
	Parts *seam.Parts
}

func startOn(ctx context.Context, m seam.Machine, o gateway.Options) (*Node, error) {
	n, parts, err := seam.Start(ctx, m, o)
	if err != nil {
		return nil, err
	}
	return &Node{n.(*gateway.Node), parts}, nil
}
