package invariants

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestAssertionsThatHoldAllocateNothing(t *testing.T) {
	n := int64(1000)
	allocations := testing.AllocsPerRun(100, func() {
		n++
		True("X1: true", n > 0)
		Equal("X2: equal", n, n)
		Ordered("X3: ordered", 0, n, n, n+1)
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func TestFailureCannotBeRecovered(t *testing.T) {
	const variable = "BROKEN_INVARIANT"
	broken := map[string]func(){
		"X1: a":                func() { True("X1: a", false) },
		"X2: b: got 1, want 2": func() { Equal("X2: b", 1, 2) },
		"X3: c: got [1 3 2]":   func() { Ordered("X3: c", 1, 3, 2) },
	}
	if assert := broken[os.Getenv(variable)]; assert != nil {
		defer func() { _ = recover() }()
		assert()
		return
	}
	for want := range broken {
		child := exec.Command(os.Args[0], "-test.run", t.Name())
		child.Env = append(os.Environ(), variable+"="+want)
		out, err := child.CombinedOutput()
		if text := string(out); err == nil || !strings.Contains(text, "panic: broken invariant "+want) || !strings.Contains(text, t.Name()) {
			t.Errorf("want %q with the caller's stack, got %v:\n%s", want, err, out)
		}
	}
}

func TestEnabledInTestsOnly(t *testing.T) {
	const variable = "PRINT_ENABLED"
	if os.Getenv(variable) != "" {
		fmt.Println(Enabled)
		return
	}
	t.Setenv(variable, "1")
	for _, c := range []struct {
		want    string
		command []string
	}{
		{"true", []string{os.Args[0], "-test.run", t.Name(), "-test.benchtime=1x"}},
		{"false", []string{os.Args[0], "-test.run", t.Name(), "-test.bench=."}},
		{"false", []string{"go", "run", "./testdata/enabled"}},
		{"true", []string{"go", "run", "-ldflags", LinkerFlag, "./testdata/enabled"}},
	} {
		out, err := exec.Command(c.command[0], c.command[1:]...).Output()
		if err != nil || !strings.HasPrefix(string(out), c.want) {
			t.Errorf("%q printed %q (%v), want %s", c.command, out, err, c.want)
		}
	}
}
