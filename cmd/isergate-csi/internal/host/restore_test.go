package host

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// withKernel runs a test in simulated time.
func withKernel(t *testing.T, test func(k *kernel)) {
	synctest.Test(t, func(t *testing.T) { test(newKernel(t)) })
}

func (k *kernel) failsWith(text string, err error) {
	k.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		k.Fatalf("got %v, want an error with %q", err, text)
	}
}

// fallBack returns a host with two disks, whose iSER login at the first node has failed.
func (k *kernel) fallBack() (*Host, api.Attachment) {
	h := k.host(Auto)
	k.refused["iser a:1"] = true
	k.connect(h, 0)
	return h, k.connect(h, 1)
}

func TestRestoreEndsAFallback(t *testing.T) {
	withKernel(t, func(k *kernel) {
		h, a := k.fallBack()
		k.has("iser b:1 1/3", "tcp a:1 1/3")
		if transport, n := h.WrongPaths(a); transport != ISER || n != 1 || h.Incomplete(a) {
			k.Errorf("%d paths are not on %s", n, transport)
		}

		before := k.logins
		for range 120 {
			_ = h.Restore(k.Context(), a) // it reports each attempt
			time.Sleep(30 * time.Second)
		}
		if n := k.logins - before; n < 6 || n > 12 {
			k.Errorf("%d logins in an hour", n)
		}
		k.has("iser b:1 1/3", "tcp a:1 1/3")

		clear(k.refused)
		time.Sleep(lastPause)
		k.check(h.Restore(k.Context(), a))
		k.has("iser a:1 1/3", "iser b:1 1/3")
		if _, n := h.WrongPaths(a); n != 0 {
			k.Errorf("%d paths are still reported", n)
		}
	})
}

func TestRestoreBetweenPorts(t *testing.T) {
	withKernel(t, func(k *kernel) {
		k.portals = []api.Path{
			{Node: "a", Address: "a:1", Transports: []string{ISER}}, {Node: "a", Address: "a:2", Transports: []string{TCP}},
			{Node: "b", Address: "b:1", Transports: []string{ISER}},
		}
		h, a := k.fallBack()
		k.has("iser b:1 1/3", "tcp a:2 1/3")
		k.records["a:2"][timers[1].setting] = "9"
		clear(k.refused)
		k.check(h.Restore(k.Context(), a))
		k.has("iser a:1 1/9", "iser b:1 1/3")
		if up, wanted := h.CountPaths(a); up != 2 || wanted != 2 || h.Incomplete(a) {
			k.Errorf("%d of %d paths", up, wanted)
		}
	})
}

func TestRestoreFollowsTheSetting(t *testing.T) {
	withKernel(t, func(k *kernel) {
		k.refused["iser a:1"] = true
		h := k.host(ISER)
		a := k.connect(h, 0)
		k.has("iser b:1 1/3") // this setting never falls back
		h = k.host(TCP)
		k.connect(h, 0)
		k.check(h.Restore(k.Context(), a))
		k.has("tcp a:1 1/3", "tcp b:1 1/3")

		clear(k.refused)
		k.check(k.host(ISER).Restore(k.Context(), a))
		k.has("iser a:1 1/3", "iser b:1 1/3")

		k.links = nil // the port goes down
		k.check(k.host(Auto).Restore(k.Context(), a))
		k.has("iser a:1 1/3", "iser b:1 1/3")
	})
}

func TestRestoreKeepsTheOldPathUntilTheNewOneWorks(t *testing.T) {
	withKernel(t, func(k *kernel) {
		h, a := k.fallBack()
		clear(k.refused)
		k.broken[ISER] = true
		k.failsWith("does not work", h.Restore(k.Context(), a))
		clear(k.broken)
		time.Sleep(firstPause)
		k.check(h.Restore(k.Context(), a))
		k.has("iser a:1 1/3", "iser b:1 1/3")
	})
}

func TestRestoreGivesAFailedDiskNoPath(t *testing.T) {
	withKernel(t, func(k *kernel) {
		a := k.connect(k.host(TCP), 0)
		k.broken[TCP] = true
		k.failsWith("has no working path", k.host(ISER).Restore(k.Context(), a))
		if n := len(k.allPaths()); n != 2 {
			k.Errorf("the disk has %d devices", n)
		}
	})
}

func TestRestoreSparesReservations(t *testing.T) {
	withKernel(t, func(k *kernel) {
		h, a := k.fallBack()
		clear(k.refused)
		k.keys = "    0xabc\n"
		k.failsWith("persistent reservations", h.Restore(k.Context(), a))
		k.has("iser b:1 1/3", "tcp a:1 1/3")
	})
}

// useDefaultTimers makes the sessions and records those of an earlier release.
func (k *kernel) useDefaultTimers() {
	for _, s := range sessionsOf(testTarget) {
		for _, t := range timers {
			k.put(s.connection()+"/"+t.attribute, "5")
			k.records[s.portal()][t.setting] = "5"
		}
	}
}

// The plugin ends after each step in turn, and starts again.
func TestRestoreContinuesAfterACrash(t *testing.T) {
	for steps, crashed := 1, true; crashed && !t.Failed(); steps++ {
		withKernel(t, func(k *kernel) {
			h, a := k.fallBack()
			k.useDefaultTimers()
			clear(k.refused)
			left := steps
			k.onStep = func() {
				left--
				if left == 0 {
					panic("crash")
				}
			}
			func() {
				defer func() { crashed = recover() == "crash" }()
				k.check(h.Restore(k.Context(), a))
			}()
			k.onStep = func() {}
			k.check(k.host(Auto).Restore(k.Context(), a))
			k.has("iser a:1 1/3", "iser b:1 1/3")
		})
	}
}

func TestTimersOfAnAdministratorStay(t *testing.T) {
	withKernel(t, func(k *kernel) {
		k.conf[timers[1].setting] = "20"
		h := k.host(TCP)
		a := k.connect(h, 0)
		k.has("tcp a:1 1/20", "tcp b:1 1/20")

		k.conf[timers[1].setting] = "5"
		k.useDefaultTimers()
		k.records["a:1"][timers[0].setting] = "7"
		k.check(h.Restore(k.Context(), a))
		k.has("tcp a:1 7/3", "tcp b:1 1/3")

		before := k.logins
		time.Sleep(lastPause)
		k.check(h.Restore(k.Context(), a))
		if k.logins != before {
			k.Error("a session with the right timers was replaced")
		}
	})
}

func FuzzParseRecord(f *testing.F) {
	f.Add("# BEGIN RECORD 2.1.11\nnode.conn[0].timeo.noop_out_interval = 5\nnode.session.auth.username = a = b\n")
	f.Fuzz(func(t *testing.T, text string) {
		for name, value := range parseRecord(text) {
			if strings.Contains(name+value, "\n") {
				t.Errorf("got %q = %q", name, value)
			}
		}
	})
}

func TestFirstISERPathStaysIdle(t *testing.T) {
	withKernel(t, func(k *kernel) {
		a := k.connect(k.host(TCP), 0)
		reloads, began := k.reloads, time.Now()
		k.check(k.host(ISER).Restore(k.Context(), a))
		k.has("iser a:1 1/3", "iser b:1 1/3")
		if took := time.Since(began); k.reloads != reloads+2 || took < drainTime || isMoving() {
			k.Errorf("%d reloads in %v, and the settings remain: %v", k.reloads-reloads, took, isMoving())
		}
	})
}
