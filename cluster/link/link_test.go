package link

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
)

// log is a log that can be read while it is written.
type log struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *log) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// patience ends what hangs, also on a machine that is busy with other things.
const patience = time.Minute

// lan is a set of nodes under one authority.
type lan struct {
	*testing.T
	authority *identity.Authority
	root      []byte
	peers     []identity.Peer
	log       log
}

func newLAN(t *testing.T) *lan {
	certificate, key, err := identity.NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	a, err := identity.LoadAuthority(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	return &lan{T: t, authority: a, root: certificate}
}

// credentials returns those of a node with a certificate issued then.
func (l *lan) credentials(name string, issued time.Time) *identity.Credentials {
	l.Helper()
	signer, key, err := identity.NewKey()
	if err != nil {
		l.Fatal(err)
	}
	chain, err := l.authority.Issue(name, signer.Public(), issued)
	if err != nil {
		l.Fatal(err)
	}
	c, err := (&identity.Identity{Key: key, Chain: chain, Roots: [][]byte{l.root}, Peers: l.peers}).Credentials()
	if err != nil {
		l.Fatal(err)
	}
	return c
}

// node adds a node to the cluster. Those that were there learn of it by meet.
func (l *lan) node(name string) (*Endpoint, uuid.UUID) {
	l.Helper()
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.Fatal(err)
	}
	id := uuid.New()
	l.peers = append(l.peers, identity.Peer{ID: id, Name: name, Address: socket.Addr().String()})
	e := Listen(socket, l.credentials(name, time.Now()), slog.New(slog.NewTextHandler(&l.log, nil)), nil)
	l.Cleanup(func() { e.Close() })
	return e, id
}

func (l *lan) open(e *Endpoint, protocol string) *Stream {
	l.Helper()
	s, err := e.Open(protocol)
	if err != nil {
		l.Fatal(err)
	}
	return s
}

// echo answers everybody with what they say, and who they are.
func echo(s *Stream) {
	for {
		c, err := s.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			id := c.(*Conn).Peer
			if _, err := c.Write(id[:]); err == nil {
				_, _ = io.Copy(c, c)
			}
		}()
	}
}

// who asks the other end who it takes us for. A certificate that is not wanted shows here only: TLS 1.3 tells a client late.
func who(c net.Conn) (id uuid.UUID, err error) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	_, err = io.ReadFull(c, id[:])
	return id, err
}

func TestNodesKnowEachOther(t *testing.T) {
	l := newLAN(t)
	a, idA := l.node("a")
	b, idB := l.node("b")
	a.Use(l.credentials("a", time.Now()))
	sa, sb := l.open(a, "x"), l.open(b, "x")
	go echo(sa)
	go echo(sb)
	if _, err := a.Open("x"); err == nil {
		t.Error("a protocol was opened twice")
	}
	c, err := sa.Dial(t.Context(), idB)
	if err != nil {
		t.Fatal(err)
	}
	if id, err := who(c); id != idA || err != nil {
		t.Fatalf("b takes a for %v, %v", id, err)
	}
	if _, err := sa.Dial(t.Context(), uuid.New()); !errors.Is(err, ErrNoNode) {
		t.Errorf("an unknown node: %v", err)
	}
	if _, err := l.open(a, "y").Dial(t.Context(), idB); err == nil {
		t.Error("b answers in a protocol that it does not speak")
	}

	// A node that is removed loses the connections that it has.
	c, err = sb.Dial(t.Context(), idA)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 16)); err != nil {
		t.Fatal(err)
	}
	all := l.peers
	l.peers = l.peers[:1]
	a.Use(l.credentials("a", time.Now()))
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("a node that was removed is heard")
	}
	c.Close()
	l.peers = all
	a.Use(l.credentials("a", time.Now()))

	// What ends a protocol ends its connections.
	c, err = sb.Dial(t.Context(), idA)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 16)); err != nil {
		t.Fatal(err)
	}
	sa.Close()
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("the connection outlived its protocol")
	}
	c.Close()
	sb.Close()
	if c, err := sb.Dial(t.Context(), idA); err == nil {
		if _, err := who(c); err == nil {
			t.Error("a closed protocol connects")
		}
	}
	go echo(l.open(a, "x")) // it can be spoken again

	// Another node listens where b did: the name on its certificate is not b's.
	l.peers[1].Address = a.Addr().String()
	a.Use(l.credentials("a", time.Now()))
	if _, err := l.open(a, "z").Dial(t.Context(), idB); err == nil {
		t.Error("a was taken for b")
	}
}

func TestStrangersAreRefused(t *testing.T) {
	l := newLAN(t)
	e, id := l.node("a")
	x := l.open(e, "x")
	go echo(x)
	everybody, err := e.OpenToAll("hello")
	if err != nil {
		t.Fatal(err)
	}
	go echo(everybody)

	foreign := newLAN(t)
	foreign.peers = l.peers
	stranger := foreign.credentials("a", time.Now())
	stranger.Roots = l.credentials("a", time.Now()).Roots // it believes us, we do not believe it
	removed := l.credentials("gone", time.Now())
	for name, config := range map[string]*tls.Config{
		"another authority":        {Certificates: []tls.Certificate{stranger.Certificate}, NextProtos: []string{"x"}},
		"not a node any more":      {Certificates: []tls.Certificate{removed.Certificate}, NextProtos: []string{"x"}},
		"no certificate":           {NextProtos: []string{"x"}},
		"no certificate, two ways": {NextProtos: []string{"hello", "x"}},
		"no protocol":              {Certificates: []tls.Certificate{l.credentials("a", time.Now()).Certificate}},
		"unknown protocol":         {Certificates: []tls.Certificate{l.credentials("a", time.Now()).Certificate}, NextProtos: []string{"y"}},
		"old TLS":                  {Certificates: []tls.Certificate{l.credentials("a", time.Now()).Certificate}, NextProtos: []string{"x"}, MaxVersion: tls.VersionTLS12},
	} {
		config.InsecureSkipVerify = true
		c, err := tls.Dial("tcp", e.Addr().String(), config)
		if err == nil {
			_, err = who(c)
		}
		if err == nil {
			t.Errorf("%s: let in", name)
		}
	}
	for began := time.Now(); !strings.Contains(l.log.String(), "belongs to no node"); time.Sleep(time.Millisecond) { // who is refused may know it before the log
		if time.Since(began) > patience {
			t.Fatalf("the log does not say why: %s", &l.log)
		}
	}

	// Without a certificate there is the open protocol, and the node proves itself.
	c, err := DialOpen(t.Context(), e.Addr().String(), "hello", identity.Fingerprint(l.root), nil)
	if err != nil {
		t.Fatal(err)
	}
	if id, err := who(c); id != uuid.Nil || err != nil {
		t.Errorf("%v, %v", id, err)
	}
	if _, err := DialOpen(t.Context(), e.Addr().String(), "hello", identity.Fingerprint(foreign.root), nil); err == nil {
		t.Error("the node was taken for one of another authority")
	}

	// Nodes get through while strangers send garbage, or nothing, on as many connections as they like.
	var silent []net.Conn
	for n := range 2 * MaxPending {
		c, err := net.Dial("tcp", e.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if n%4 == 0 {
			_, _ = c.Write(bytes.Repeat([]byte{byte(n)}, 100))
		}
		silent = append(silent, c)
	}
	node, err := x.Dial(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := who(node); got != id || err != nil {
		t.Fatal(got, err)
	}
	_ = silent[1].SetReadDeadline(time.Now().Add(HandshakeTimeout / 2))
	if _, err := io.ReadAll(silent[1]); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the oldest of too many connections was kept")
	}
	if n := strings.Count(l.log.String(), "refused"); n > 40 {
		t.Errorf("%d lines in the log", n)
	}
}

func TestDatesAreIgnored(t *testing.T) {
	l := newLAN(t)
	a, idA := l.node("a")
	b, idB := l.node("b")
	a.Use(l.credentials("a", time.Now().AddDate(0, 0, -400)))
	b.Use(l.credentials("b", time.Now().AddDate(0, 0, 400)))
	sa, sb := l.open(a, "x"), l.open(b, "x")
	go echo(sa)
	go echo(sb)
	for want, dial := range map[uuid.UUID]func() (*Conn, error){
		idA: func() (*Conn, error) { return sa.Dial(t.Context(), idB) },
		idB: func() (*Conn, error) { return sb.DialAddress(t.Context(), a.Addr().String()) },
	} {
		c, err := dial()
		if err != nil {
			t.Fatal(err)
		}
		if id, err := who(c); id != want || err != nil {
			t.Errorf("%v, %v", id, err)
		}
	}
}

func TestWrongServersAndOpenCallersAreRefused(t *testing.T) {
	l, foreign := newLAN(t), newLAN(t)
	b, idB := l.node("b")
	a, _ := l.node("a")
	sa := l.open(a, "x")
	go echo(l.open(b, "x"))
	for name, shown := range map[string]*identity.Credentials{"another node": l.credentials("a", time.Now()), "another authority": foreign.credentials("b", time.Now())} {
		own := l.credentials("b", time.Now())
		own.Certificate = shown.Certificate
		b.Use(own)
		if _, err := sa.Dial(t.Context(), idB); err == nil {
			t.Errorf("the certificate of %s was taken for that of b", name)
		}
	}

	open, err := a.OpenToAll("hello")
	if err != nil {
		t.Fatal(err)
	}
	go echo(open)
	c, err := tls.Dial("tcp", a.Addr().String(), &tls.Config{
		InsecureSkipVerify: true, NextProtos: []string{"hello"}, Certificates: []tls.Certificate{foreign.credentials("b", time.Now()).Certificate},
	})
	if err == nil {
		_, err = who(c)
	}
	if err == nil {
		t.Error("the open protocol let another authority's certificate in")
	}
}

func TestCloseLeavesNothing(t *testing.T) {
	l := newLAN(t)
	e, id := l.node("a")
	s := l.open(e, "x")
	c, err := net.Dial("tcp", e.Addr().String()) // says nothing
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	done := make(chan error)
	go func() { // accepted by nobody
		c, err := s.Dial(context.Background(), id)
		if err == nil {
			_, err = who(c)
		}
		done <- err
	}()
	start := time.Now()
	for { // until both are there
		e.mu.Lock()
		n := len(e.pending)
		e.mu.Unlock()
		if n == 2 {
			break
		}
		if time.Since(start) > patience {
			t.Fatal("no connections")
		}
		time.Sleep(time.Millisecond)
	}
	e.Close()
	e.Close()
	if err := <-done; err == nil {
		t.Error("the connection lives on")
	}
	if _, err := e.Open("x"); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
	if _, err := s.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
}

func TestPortCheckIsNotLogged(t *testing.T) {
	l := newLAN(t)
	e, _ := l.node("a")
	server, client := net.Pipe()
	client.Close()
	e.greet(server)
	if text := l.log.String(); text != "" {
		t.Error(text)
	}
}
