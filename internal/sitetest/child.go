package sitetest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/isergate/isergate/gateway/config"
)

// childEnv holds the settings of a child as JSON.
const childEnv = "ISERGATE_TEST_CHILD"

// Settings describe a child. Their exported fields are sent to it, and their methods run there.
type Settings interface {
	Config() (config.Config, error)
	Start(ctx context.Context, c config.Config) (Node, error)
}

// Child is a gateway in a copy of the test binary. It can be killed like the real program, but it can
// also have hooks, and sizes below the configurable minimum. It never outlives the test binary.
type Child struct {
	*Process
	requests io.Writer
	replies  io.Reader
}

// StartChild returns once the gateway has started. TestMain must call ServeIfChild.
func StartChild(s Settings, log io.Writer) (*Child, error) {
	text, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	c, cmd := new(Child), exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), childEnv+"="+string(text), "GORACE=halt_on_error=1 "+os.Getenv("GORACE"))
	cmd.Stderr = log
	if c.requests, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if c.replies, err = cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	if c.Process, err = Launch(cmd); err != nil {
		return nil, err
	}
	if err := c.awaitReply(); err != nil {
		return nil, fmt.Errorf("the gateway did not start: %w", errors.Join(err, c.Wait()))
	}
	return c, nil
}

// Reload returns once the gateway has reloaded its configuration.
func (c *Child) Reload() error {
	if _, err := fmt.Fprintln(c.requests); err != nil {
		return err
	}
	return c.awaitReply()
}

func (c *Child) awaitReply() error {
	defer c.watchdog().Stop()
	_, err := c.replies.Read(make([]byte, 1))
	return err
}

// ServeIfChild runs the gateway and exits if StartChild started this process. Otherwise it returns.
func ServeIfChild[S Settings]() {
	text := os.Getenv(childEnv)
	if text == "" {
		return
	}
	var s S
	err := json.Unmarshal([]byte(text), &s)
	if err == nil {
		err = serve(s)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// serve prints a line after the first start, and after the reload that each line of input asks for.
func serve(s Settings) error {
	ctx, stop, reload := context.Background(), make(chan os.Signal, 1), make(chan struct{}, 1)
	signal.Notify(stop, syscall.SIGTERM)
	go func() {
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			reload <- struct{}{}
		}
		os.Exit(1) // the parent has ended
	}()
	c, err := s.Config()
	if err != nil {
		return err
	}
	n, err := s.Start(ctx, c)
	if err == nil {
		fmt.Println()
	}
	for err == nil {
		select {
		case <-stop:
			return n.Stop(ctx)
		case <-reload:
			if c, err = n.Reload(ctx, s.Config); err == nil {
				fmt.Println()
			}
		case <-n.Again(): // it has become a member of a cluster
			if err = n.Stop(ctx); err == nil {
				n, err = s.Start(ctx, c)
			}
		}
	}
	return err
}
