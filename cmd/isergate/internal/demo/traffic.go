package demo

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore/backoff"
)

// traffic is what the nodes have asked of a store.
type traffic struct{ uploaded, downloaded, requests int64 }

// storeLimit ends a demo on the user's store.
var storeLimit = traffic{uploaded: 512 * mib, downloaded: 1024 * mib, requests: 20_000}

// storeConfig bounds what the nodes upload between two readings of their meters.
const storeConfig = "destage: {rate: 16MiB/s}\n"

// tally adds up the meters of nodes, which start again with each process.
type tally struct {
	traffic
	last map[meterID]traffic
}

type meterID struct {
	node  int
	since int64
}

func (t *tally) add(node int, r api.MeterReading, bucket string) {
	var now traffic
	for _, u := range r.Totals {
		if u.Bucket == bucket {
			now.uploaded += u.UploadedBytes
			now.downloaded += u.DownloadedBytes + u.ListedBytes
			now.requests += u.Get + u.Put + u.Head + u.List + u.Delete
		}
	}
	if t.last == nil {
		t.last = map[meterID]traffic{}
	}
	id := meterID{node, r.Since.UnixNano()}
	was := t.last[id]
	t.uploaded += max(0, now.uploaded-was.uploaded)
	t.downloaded += max(0, now.downloaded-was.downloaded)
	t.requests += max(0, now.requests-was.requests)
	t.last[id] = now
}

func (t traffic) reaches(limit traffic) bool {
	return t.uploaded >= limit.uploaded || t.downloaded >= limit.downloaded || t.requests >= limit.requests
}

func (t traffic) String() string {
	return fmt.Sprintf("%d MiB of uploads, %d MiB of downloads and %d requests", t.uploaded/mib, t.downloaded/mib, t.requests)
}

func socketOfNode(data string, number int) string {
	return "unix:" + filepath.Join(data, fmt.Sprint("node", number), config.SocketName)
}

// limitTraffic reads the nodes' meters every second, and fails at storeLimit. It has clients of its
// own, because a rebuild replaces the cluster.
func (s *site) limitTraffic(ctx context.Context) error {
	var nodes [nodeCount]*api.Client
	for i := range nodes {
		node, err := api.NewClient(socketOfNode(s.data, i+1), api.ClientOptions{})
		if err != nil {
			return err
		}
		defer node.Close()
		nodes[i] = node
	}
	for !s.used.reaches(storeLimit) {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
		for i, node := range nodes {
			asking, cancel := context.WithTimeout(ctx, 2*time.Second)
			reading, err := node.Meter(asking)
			if cancel(); err == nil { // otherwise the node is down
				s.used.add(i, reading, s.store.url())
			}
		}
	}
	return fmt.Errorf(`it has reached its limit on your store, with %s: for longer trials, use "isergate dev-cluster"`, s.used.traffic)
}
