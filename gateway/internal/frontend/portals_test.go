package frontend

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/internal/network"
)

func listening(t *testing.T, addresses ...string) (*Frontend, error) {
	c, log := new(config.Config), slog.New(slog.DiscardHandler)
	for _, address := range addresses {
		c.Portals = append(c.Portals, config.Portal{Listen: address, Transport: config.TransportTCP})
	}
	f, err := New(Options{Config: c, Paths: SinglePath{}, Events: events.New(log), Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close(context.Background()) })
	return f, f.Listen(t.Context(), c.Portals)
}

func TestMissingAddressStopsOnlyItsPortal(t *testing.T) {
	const missing = "203.0.113.77:3260"
	if !network.Missing(missing) {
		t.Skip("this machine can bind any address")
	}
	f, err := listening(t, missing, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("tcp", f.Addresses()[1])
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	if got := f.Faults(); len(got) != 1 || got[0].Type != "portal_address_missing" || !strings.Contains(got[0].Text, missing) {
		t.Errorf("%+v", got)
	}
	if _, err := listening(t, missing); !errors.Is(err, syscall.EADDRNOTAVAIL) {
		t.Errorf("without a usable portal: %v", err)
	}
	if _, err := listening(t, "127.0.0.1:0", f.Addresses()[1]); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("with a port in use: %v", err)
	}
}
