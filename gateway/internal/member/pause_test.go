package member

import (
	"testing"
	"time"
)

// Whoever asks after a long silence hears of it, also before the pulse has beaten again, and for ever; who came after it is not concerned.
func TestPauseDetector(t *testing.T) {
	const longSilence, pulseEvery = maxPause, maxPause / pulsesPerLimit
	p := newPauseDetector(longSilence)
	began := p.beat.Load().From
	at := func(d time.Duration) time.Time { return began.Add(d) }
	check := func(what string, since, now time.Duration, want bool) {
		t.Helper()
		if got := p.lapsed(at(since), at(now)); got != want {
			t.Errorf("%s: lapsed is %v", what, got)
		}
	}
	check("it runs", 0, pulseEvery, false)
	p.at(at(longSilence - 1))
	check("a short silence", 0, longSilence, false)
	end := 2*longSilence - 1
	check("right after a long one", 0, end, true)
	p.at(at(end))
	p.at(at(end + pulseEvery))
	check("some time after a long one", 0, end+pulseEvery, true)
	check("who came after it", end+1, end+pulseEvery, false)
}
