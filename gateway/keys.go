package gateway

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/internal/jobs"
)

// loadKeys replaces the master keys. After an error the previous ones stay.
func (n *Node) loadKeys(ctx context.Context, source config.Encryption) error {
	n.loadingKeys.Lock()
	defer n.loadingKeys.Unlock()
	keys, err := masterkey.Read(ctx, source)
	if err == nil {
		n.keys.Set(keys...)
	}
	return err
}

func (n *Node) reloadKeys(ctx context.Context) error { return n.loadKeys(ctx, n.current().Encryption) }

// retryKeys repeats a key command that failed at the start. An outage of a key service must not
// stop the volumes that are not encrypted.
func (n *Node) retryKeys(cause error) {
	var task jobs.Task
	n.term.Add(&task, jobs.Job{Name: "master-keys", Run: n.reloadKeys, Changed: func(err error) {
		if err != nil {
			n.events.Emit("error", "master_key_unavailable", uuid.Nil, fmt.Sprintf("%v; retrying; encrypted volumes stay locked on this node", err))
		} else {
			n.events.Emit("info", "master_key_available", uuid.Nil, "the master keys were loaded")
		}
	}})
	_ = task.Record(cause) // it returns cause
}
