package testtier

import (
	"fmt"
	"testing"
)

func TestOnlySkipsUnlessSelected(t *testing.T) {
	t.Setenv("ISERGATE_LONG", "1")
	for value, want := range map[string]bool{"": false, "0": false, "1": true} {
		t.Setenv("ISERGATE_LAB", value)
		ran := false
		t.Run(value, func(t *testing.T) {
			Lab.Only(t)
			ran = true
		})
		if ran != want {
			t.Errorf("ISERGATE_LAB=%s: the test ran: %v", value, ran)
		}
	}
}

func TestSeeds(t *testing.T) {
	for _, c := range []struct{ soak, seeds, seed, want string }{
		{"", "", "", "1 5"},
		{"1", "", "", "1 100"},
		{"1", "7", "", "1 7"},
		{"", "7-9", "", "7 9"},
		{"1", "7-9", "57", "57 57"},
	} {
		t.Setenv("ISERGATE_SOAK", c.soak)
		t.Setenv("ISERGATE_SEEDS", c.seeds)
		t.Setenv("ISERGATE_SEED", c.seed)
		if got := fmt.Sprint(Seeds(t, 5, 5, 100)); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

// A loop over the accepted seeds runs at least once, and ends.
func FuzzParseSeeds(f *testing.F) {
	for _, text := range []string{"3", "2-4", "0", "4-2", "-", "x", "18446744073709551615"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if first, last, err := parseSeeds(text); err == nil && first >= last+1 {
			t.Errorf("%q: seeds %d to %d", text, first, last)
		}
	})
}

func TestShareReducesOnlySoak(t *testing.T) {
	t.Setenv(Soak.Variable(), "1")
	t.Setenv(Long.Variable(), "1")
	t.Setenv(ShareVariable, "10")
	if got := [3]int{Soak.Pick(4, 3000), Soak.Pick(4, 12), Long.Pick(4, 3000)}; got != [3]int{300, 4, 3000} {
		t.Error(got)
	}
}
