// Package doctor diagnoses a gateway and the machine it runs on.
package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks"
)

// Result is the outcome of a check.
type Result string

// The results. Only Failed means that the gateway cannot work as configured.
const (
	OK      Result = "ok"
	Skipped Result = "skipped"
	Warning Result = "warning"
	Failed  Result = "failed"
)

// Finding is what one check found. Every warning and failure has a remedy.
type Finding struct {
	Check  string `json:"check"`
	Result Result `json:"result"`
	Detail string `json:"detail"`
	Remedy string `json:"remedy,omitempty"`
}

// Timeout bounds each check that waits for a disk, a bucket or a gateway.
const Timeout = 15 * time.Second

// Run checks the gateway of a complete configuration, whether it is running or not. It writes
// only temporary files and probe objects, and removes them.
func Run(ctx context.Context, c *config.Config) []Finding {
	gateway := checkGateway(ctx, c)
	store, skew := checkStore(ctx, c)
	return slices.Concat(checkLimits(c), checkRDMA(ctx, c), checkDisks(ctx, c), store, []Finding{checkClock(clockSynchronized(), skew)}, checkKeys(ctx, c.Encryption), gateway)
}

func checkGateway(ctx context.Context, c *config.Config) []Finding {
	socket := c.API.Socket
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	failed := func(err error) []Finding {
		return []Finding{{"gateway", Failed, err.Error(), "run as root or as the gateway's user, and read the gateway's log"}}
	}
	node, err := api.NewClient("unix:"+socket, api.ClientOptions{})
	if err != nil {
		return failed(err)
	}
	defer node.Close()
	status, err := node.Status(ctx)
	if api.Unreachable(err) {
		return []Finding{{"gateway", Skipped, "not running at " + socket, "start it to check its volumes and peers"}}
	} else if err != nil {
		return failed(err)
	}
	found, notices := findings(ctx, node, status)
	if len(found) == 0 {
		found = []Finding{{"gateway", OK, fmt.Sprintf("serving, version %s", status.Version), ""}}
	}
	found = append(found, notices...)
	if cluster, err := node.Cluster(ctx); err == nil { // findings has reported an error
		found = slices.Concat(found, checkZones(cluster.Survives), checkPeers(ctx, cluster, status.NarrowLinks...))
	}
	if hasEncryptedVolumes(ctx, node) {
		found = append(found, checkDiskEncryption(c, disks.EncryptionOf)...)
	}
	return found
}
