package main

import (
	"errors"
	"testing"
)

func TestStolenSamplesAreRepeated(t *testing.T) {
	for _, c := range []struct {
		stolen []float64
		want   Sample
	}{
		{[]float64{0.1, 0}, Sample{Stolen: 0.1}},
		{[]float64{0.3, 0.05, 0}, Sample{Stolen: 0.05, Repeats: 1}},
		{[]float64{0.3, 0.2, 0.02, 0}, Sample{Stolen: 0.02, Repeats: 2}},
		{[]float64{0.3, 0.2, 0.25, 0}, Sample{Stolen: 0.2, Repeats: 2, Disturbed: true}},
	} {
		attempts := 0
		got, err := undisturbed(0.1, func() ([]Sample, error) {
			attempts++
			return []Sample{{Stolen: c.stolen[attempts-1]}}, nil
		})
		if err != nil || got[0] != c.want || attempts != c.want.Repeats+1 {
			t.Errorf("%v: %+v after %d attempts: %v", c.stolen, got, attempts, err)
		}
	}
}

func TestSampleWithoutACopyIsNeverUsed(t *testing.T) {
	for _, failures := range []int{maxAttempts - 1, maxAttempts} {
		attempts := 0
		got, err := undisturbed(0.1, func() ([]Sample, error) {
			attempts++
			if attempts <= failures {
				return []Sample{{PerSecond: 999}}, errMisplaced
			}
			return []Sample{{PerSecond: 1, Stolen: 0.05}}, nil
		})
		if failures == maxAttempts {
			if !errors.Is(err, errMisplaced) {
				t.Errorf("every attempt failed, but got %+v, %v", got, err)
			}
		} else if err != nil || got[0].PerSecond != 1 {
			t.Errorf("got %+v, %v; want the last attempt", got, err)
		}
	}
}

func FuzzParseTicks(f *testing.F) {
	const before, after = "cpu  10 0 10 10 0 0 0 5 0 0\ncpu0 1", "cpu  40 5 25 20 5 2 3 35 9 9\ncpu0 1"
	if got := parseTicks(after).since(parseTicks(before)).stolenShare(); got != 0.3 {
		f.Errorf("%v was stolen, want 0.3", got)
	}
	f.Add(before, after)
	f.Add(after, before)
	f.Add("", "")
	f.Fuzz(func(t *testing.T, before, after string) {
		now := parseTicks(after)
		if d := now.since(parseTicks(before)); d.all > now.all || d.stolen > now.stolen {
			t.Errorf("a counter wrapped: %+v", d)
		}
	})
}
