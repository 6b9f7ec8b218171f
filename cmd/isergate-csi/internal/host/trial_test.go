package host

import (
	"os"
	"strings"
	"testing"
	"time"
)

var (
	overTCP  = []string{"tcp a:1 1/3", "tcp b:1 1/3"}
	overISER = []string{"iser a:1 1/3", "iser b:1 1/3"}
)

func TestNewHostChoosesOnEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		fault    func(*kernel)
		sessions []string
		logins   int
		says     string
	}{
		"all works":         {func(*kernel) {}, overISER, 2, ""},
		"another network":   {func(k *kernel) { k.routed = "other" }, overTCP, 2, ""},
		"the port is down":  {func(k *kernel) { k.links[0].Active = false }, overTCP, 2, ""},
		"one MTU is wrong":  {func(k *kernel) { k.narrow = "b:1" }, overTCP, 4, "a large read from b:1 has failed"},
		"every login fails": {func(k *kernel) { k.refused["iser a:1"], k.refused["iser b:1"] = true, true }, overTCP, 4, "no login has succeeded"},
	} {
		runWithKernel(t, name, func(k *kernel) {
			c.fault(k)
			h := k.host(Auto)
			a := k.connect(h, 0)
			time.Sleep(lastPause)
			k.check(h.Restore(k.Context(), a))
			k.has(c.sessions...)
			_, wrong := h.WrongPaths(a)
			said := k.log.String()
			if k.logins != c.logins || wrong > 0 || !strings.Contains(said, c.says) || strings.Count(said, "level=WARN") != min(len(c.says), 1) {
				k.Errorf("%d logins, %d wrong paths and the log %q; want %d, none and %q", k.logins, wrong, said, c.logins, c.says)
			}
		})
	}
}

func runWithKernel(t *testing.T, name string, test func(*kernel)) {
	t.Run(name, func(t *testing.T) { withKernel(t, test) })
}

// An earlier release has logged in over TCP, and the host now has an adapter.
func TestTCPHostIsToldButNotMoved(t *testing.T) {
	withKernel(t, func(k *kernel) {
		a := k.connect(k.host(TCP), 0)
		k.check(os.Remove(historyFile(testTarget)))
		h := k.host(Auto)
		for range 2 {
			k.check(h.Restore(k.Context(), a))
		}
		k.has(overTCP...)
		if n := strings.Count(k.log.String(), "iSER is available"); n != 1 {
			k.Errorf("the log says %d times that iSER is available, want once", n)
		}
		k.forgetSessions()
		k.connect(k.host(Auto), 0)
		k.has(overTCP...)
	})
}

func TestISERHostReturnsWithItsAdapter(t *testing.T) {
	withKernel(t, func(k *kernel) {
		k.connect(k.host(Auto), 0)
		k.forgetSessions()
		k.links[0].Active = false
		h := k.host(Auto)
		a := k.connect(h, 0)
		k.has(overTCP...)
		k.links[0].Active = true
		time.Sleep(linkInterval)
		k.check(h.Restore(k.Context(), a))
		k.has(overISER...)
	})
}

// The plugin ends after each step in turn, and starts again.
func TestInterruptedTrialProvesNothing(t *testing.T) {
	for steps, crashed := 1, true; crashed && !t.Failed(); steps++ {
		withKernel(t, func(k *kernel) {
			k.narrow = "a:1"
			left := steps
			k.onStep = func() {
				left--
				if left == 0 {
					panic("crash")
				}
			}
			func() {
				defer func() { crashed = recover() == "crash" }()
				k.connect(k.host(Auto), 0)
			}()
			k.onStep = func() {}
			k.connect(k.host(Auto), 0)
			k.has(overTCP...)
		})
	}
}
