package campaign

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitetest"
)

const journalSize = 4 * units.MiB

// settings are the parts of the configuration in which gateways differ.
type settings struct {
	Name, DataDir, Socket, KeyFile, Bucket string
	Host                                   string // of a cluster node
	ReadCache                              int64
}

func (s settings) Config() (config.Config, error) {
	c := config.Config{DataDir: s.DataDir, Open: true, Portals: []config.Portal{{Listen: "127.0.0.1:0", Transport: config.TransportTCP}}}
	c.API.Socket, c.Bucket.URL, c.Encryption.KeyFile = s.Socket, s.Bucket, s.KeyFile
	if s.Host != "" {
		c.Portals[0].Listen, c.Cluster.Listen = s.Host+":7501", s.Host+":7502"
	}
	if faults := c.Complete(); faults != nil {
		return c, fmt.Errorf("invalid configuration: %v", faults)
	}
	// Below the configurable minimum, which is sized for commands of 4 MiB.
	c.Cache.Segment, c.Cache.Journal, c.Cache.ReadCache = units.MiB, journalSize, units.Size(s.ReadCache)
	c.Cache.Arena, c.Cache.MapMemory, c.Cache.ReadCacheMemory = 4*units.MiB, units.MiB, 4*units.MiB
	c.Cache.Object, c.Cache.ObjectAge = 64*units.KiB, time.Hour // a backlog stays until a barrier
	return c, nil
}

func (s settings) Start(ctx context.Context, c config.Config) (sitetest.Node, error) {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})).With("at", s.Name)
	return gateway.Start(ctx, gateway.Options{Config: c, Logger: log})
}

// node is one gateway.
type node struct {
	*api.Client
	settings
	backups []backup

	process *sitetest.Child // nil while it is stopped
	portal  string
}

// backup is a copy of a stopped node's files.
type backup struct {
	dir    string
	bucket *bucket // that its catalogue names
}

func (n *node) path(part string) string { return filepath.Join(n.DataDir, part) }

func (n *node) start(log io.Writer) (err error) {
	n.process, err = sitetest.StartChild(n.settings, log)
	return n.named(err)
}

func (n *node) reload() error { return n.named(n.process.Reload()) }
func (n *node) stop() error   { return n.end((*sitetest.Child).Stop) }
func (n *node) kill() error   { return n.end((*sitetest.Child).Kill) }

func (n *node) end(how func(*sitetest.Child) error) error {
	if n.process == nil {
		return nil
	}
	n.Close() // an idle connection could delay the stop
	err := how(n.process)
	n.Close()
	n.process = nil
	return n.named(err)
}

func (n *node) named(err error) error {
	if err != nil {
		return fmt.Errorf("gateway %s: %w", n.Name, err)
	}
	return nil
}
