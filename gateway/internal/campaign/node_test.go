package campaign

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

const journalSize = 4 * units.MiB

// settings are the parts of the configuration in which gateways differ.
type settings struct {
	Name, DataDir, Socket, KeyFile, Bucket string
	Host                                   string // of a cluster node
	ReadCache                              int64
}

func (s settings) config() (config.Config, error) {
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

// serve is the child process. It prints a line once it has started, reloads and prints another for
// each line of input, and stops cleanly at the end of the input. So it never outlives the test.
func serve(text string) error {
	var s settings
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return err
	}
	c, err := s.config()
	if err != nil {
		return err
	}
	ctx := context.Background()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})).With("at", s.Name)
	n, err := gateway.Start(ctx, gateway.Options{Config: c, Logger: log})
	if err != nil {
		return err
	}
	fmt.Println()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); fmt.Println() {
		if _, err := n.Reload(ctx, s.config); err != nil {
			return err
		}
	}
	return n.Stop(ctx)
}

// node is one gateway.
type node struct {
	*api.Client
	settings
	backups []backup

	process *exec.Cmd // nil while it is stopped
	portal  string
	input   io.WriteCloser
	output  io.Reader
}

// backup is a copy of a stopped node's files.
type backup struct {
	dir    string
	bucket *bucket // that its catalogue names
}

func (n *node) path(part string) string { return filepath.Join(n.DataDir, part) }

func (n *node) start(log io.Writer) (err error) {
	text, _ := json.Marshal(n.settings)
	cmd := exec.Command("/proc/self/exe")
	cmd.Env, cmd.Stderr = append(os.Environ(), gatewayEnv+"="+string(text)), log
	if n.input, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if n.output, err = cmd.StdoutPipe(); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	n.process = cmd
	if err := n.awaitReply(); err != nil {
		return fmt.Errorf("gateway %s did not start: %w", n.Name, errors.Join(err, n.stop()))
	}
	return nil
}

// watchdog makes a gateway that hangs log its stacks and exit.
func (n *node) watchdog() *time.Timer {
	p := n.process.Process
	return time.AfterFunc(timeout, func() { _ = p.Signal(syscall.SIGQUIT) })
}

func (n *node) awaitReply() error {
	defer n.watchdog().Stop()
	_, err := n.output.Read(make([]byte, 1))
	return err
}

func (n *node) reload() error {
	if _, err := fmt.Fprintln(n.input); err != nil {
		return err
	}
	return n.awaitReply()
}

// stop returns an error unless the gateway ran until now, and stopped cleanly.
func (n *node) stop() error {
	if n.process == nil {
		return nil
	}
	defer n.watchdog().Stop()
	n.Close()
	_ = n.input.Close()
	err := n.process.Wait()
	n.process = nil
	if err != nil {
		return fmt.Errorf("gateway %s: %w", n.Name, err)
	}
	return nil
}

// kill sends SIGKILL. It returns an error if the gateway had already ended in another way.
func (n *node) kill() error {
	cmd := n.process
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	n.Close()
	n.process = nil
	if cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		return fmt.Errorf("gateway %s: %v", n.Name, cmd.ProcessState)
	}
	return nil
}
