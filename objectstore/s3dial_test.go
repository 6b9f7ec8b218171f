package objectstore

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func resolveTo(list string) func(context.Context, string) ([]net.IPAddr, error) {
	return func(context.Context, string) (ips []net.IPAddr, _ error) {
		for ip := range strings.FieldsSeq(list) {
			ips = append(ips, net.IPAddr{IP: net.ParseIP(ip)})
		}
		return ips, nil
	}
}

func TestDialFindsAWorkingAddress(t *testing.T) {
	const good, slow, refusing, timeout = "192.0.2.1", "192.0.2.2", "192.0.2.3", 30 * time.Second
	for name, c := range map[string]struct {
		ips           string // any others are silent
		first, second time.Duration
		err           error
	}{
		"silent addresses": {ips: "192.0.2.8 192.0.2.9 " + good, first: 2 * dialStagger},
		"silent family":    {ips: "2001:db8::1 2001:db8::2 2001:db8::3 " + good, first: dialStagger},
		"refusal":          {ips: refusing + " " + good},
		"slow link":        {ips: slow + " 192.0.2.9", first: timeout / 2, second: timeout / 2},
		"all fail":         {refusing + " 192.0.2.9", timeout, timeout, syscall.ECONNREFUSED},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newAddressDialer(new(net.Dialer))
			d.lookup = resolveTo(c.ips)
			d.connect = func(ctx context.Context, _, address string) (net.Conn, error) {
				takes, err := timeout, os.ErrDeadlineExceeded
				switch strings.TrimSuffix(address, ":80") {
				case good:
					takes, err = 0, nil
				case slow:
					takes, err = timeout/2, nil
				case refusing:
					takes, err = 0, syscall.ECONNREFUSED
				}
				select {
				case <-time.After(takes):
					return new(net.TCPConn), err
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}
			dial := func(want time.Duration) {
				t.Helper()
				began := time.Now()
				if _, err := d.dial(t.Context(), "tcp", "store.test:80"); !errors.Is(err, c.err) || time.Since(began) != want {
					t.Errorf("%s: %v after %v, want %v after %v", name, err, time.Since(began), c.err, want)
				}
			}
			dial(c.first)
			dial(c.second)
			time.Sleep(avoidFor + time.Second)
			dial(c.first)
		})
	}
}
