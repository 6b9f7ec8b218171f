package portmap

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strings"
	"syscall"
	"time"
)

// Port is the port mapper's UDP port.
const Port = 3935

// reviewInterval is how often Serve tries a port that was taken, and looks for the machine's own daemon.
const reviewInterval = 5 * time.Second

var errDaemon = errors.New("the port is left to iwpmd, which this machine's iWARP adapter needs")

// Serve answers requests at a UDP address until ctx ends. It does without the port while another
// program has it, or while the machine is to run its own daemon.
func Serve(ctx context.Context, address string, log *slog.Logger) {
	serve(ctx, address, log, func() bool { return hasDaemon(os.DirFS("/")) }, reviewInterval)
}

func serve(ctx context.Context, address string, log *slog.Logger, yield func() bool, interval time.Duration) {
	logged := false
	for {
		err := respond(ctx, address, yield, interval)
		if ctx.Err() != nil {
			return
		}
		if !logged {
			log.Info("not answering the iWARP port mapper", "address", address, "err", err)
			logged = true
		}
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return
		}
	}
}

// respond holds the port until ctx ends, the socket fails, or yield reports true.
func respond(ctx context.Context, address string, yield func() bool, interval time.Duration) error {
	if yield() {
		return errDaemon
	}
	config := net.ListenConfig{Control: sharePort}
	c, err := config.ListenPacket(ctx, "udp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	for !yield() {
		_ = c.SetDeadline(time.Now().Add(interval)) // if the socket is closed, the read fails too
		err := answerAll(c)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
	return errDaemon
}

func answerAll(c net.PacketConn) error {
	request := make([]byte, requestLen+1) // a longer datagram is cut to an invalid length
	for {
		n, peer, err := c.ReadFrom(request)
		if err != nil {
			return err
		}
		reply := answer(request[:n])
		if reply != nil {
			_, _ = c.WriteTo(reply, peer) // the peer asks again
		}
	}
}

// sharePort lets all portals and gateways of a machine listen, since they give the same answers.
// iwpmd does not set the option, so its port stays its own.
func sharePort(_, _ string, socket syscall.RawConn) (err error) {
	closed := socket.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) })
	return errors.Join(closed, err)
}

// hasDaemon reports whether iwpmd is installed, and the machine has an adapter for which udev starts
// it. The daemon exits if its port is taken, so a free port is not enough: it may be restarting.
func hasDaemon(root fs.FS) bool {
	_, err := fs.Stat(root, "usr/sbin/iwpmd")
	if err != nil {
		return false
	}
	cards, _ := fs.Glob(root, "sys/class/infiniband/*/device/uevent") // the pattern is valid
	for _, card := range cards {
		text, _ := fs.ReadFile(root, card)
		for line := range strings.Lines(string(text)) {
			if line == "DRIVER=cxgb4\n" || line == "DRIVER=i40e\n" {
				return true
			}
		}
	}
	return false
}
