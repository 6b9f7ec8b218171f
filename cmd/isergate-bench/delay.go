package main

import (
	"context"
	"io"
	"net"
	"sync"
	"time"
)

// startDelay relays TCP connections to server until ctx ends, adding delay to every round trip. It
// returns the address to connect to.
func startDelay(ctx context.Context, server string, delay time.Duration) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				if upstream, err := net.Dial("tcp", server); err == nil {
					go copyDelayed(upstream, client, delay)
					_, _ = io.Copy(client, upstream) // the client sees a failure as a closed connection
				}
			}()
		}
	}()
	return listener.Addr().String(), nil
}

type packet struct {
	due  time.Time
	n    int
	data [256 << 10]byte
}

var packets = sync.Pool{New: func() any { return new(packet) }}

// copyDelayed keeps reading while earlier bytes wait, as a long wire does. It closes to at the end.
func copyDelayed(to io.WriteCloser, from io.Reader, delay time.Duration) {
	wire := make(chan *packet, 256)
	defer close(wire)
	go func() {
		defer to.Close()
		for p := range wire {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data[:p.n]) // the other direction notices a failure
			packets.Put(p)
		}
	}()
	for err := error(nil); err == nil; {
		p := packets.Get().(*packet)
		p.n, err = from.Read(p.data[:])
		p.due = time.Now().Add(delay)
		wire <- p
	}
}
