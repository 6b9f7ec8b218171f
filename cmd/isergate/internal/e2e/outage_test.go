package e2e

import (
	"context"
	bigendian "encoding/binary"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/s3test"
)

// pacedWriter writes a block now and then, and remembers what was acknowledged.
type pacedWriter struct {
	w     witness
	size  int           // bytes of a block
	every time.Duration // one write

	mu     sync.Mutex // guards the rest
	number []uint32   // what each block holds
	took   []time.Duration
	begun  []time.Time
	waited time.Time // when the first write was asked to come back later; the writer ends with it
}

// run writes until ctx ends.
func (p *pacedWriter) run(ctx context.Context, tolerant bool) error {
	tick := time.NewTicker(p.every)
	defer tick.Stop()
	data := make([]byte, p.size)
	for n := uint32(1); ; n++ {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		block := int(n*7) % len(p.number)
		for i := 0; i < len(data); i += 4 {
			bigendian.BigEndian.PutUint32(data[i:], n)
		}
		began := time.Now()
		end := p.w.ends(p.cdb(0x8a, block), data)
		p.mu.Lock()
		if end == "busy" && tolerant {
			p.waited = began
			p.mu.Unlock()
			return nil
		}
		if end != "good" {
			p.mu.Unlock()
			return fmt.Errorf("write %d, begun at %s, ends after %s with %s", n, began.Format(time.TimeOnly), time.Since(began), end)
		}
		p.number[block] = n
		p.begun, p.took = append(p.begun, began), append(p.took, time.Since(began))
		p.mu.Unlock()
	}
}

func (p *pacedWriter) cdb(operation byte, block int) []byte {
	cdb := make([]byte, 16)
	cdb[0] = operation
	bigendian.BigEndian.PutUint64(cdb[2:], uint64(block*p.size/512))
	bigendian.BigEndian.PutUint32(cdb[10:], uint32(p.size/512))
	return cdb
}

// full is when a write first had to come back later.
func (p *pacedWriter) full() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.waited
}

// quantiles are the median and the 99th percentile of the writes that began in that time, and how many there were.
func (p *pacedWriter) quantiles(from, to time.Time) (p50, p99 time.Duration, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var in []time.Duration
	for i, at := range p.begun {
		if !at.Before(from) && at.Before(to) {
			in = append(in, p.took[i])
		}
	}
	if len(in) == 0 {
		return 0, 0, 0
	}
	slices.Sort(in)
	return in[len(in)/2], in[len(in)*99/100], len(in)
}

// said is one forecast: what was said, and when.
type said struct {
	at time.Time
	in time.Duration
}

// accuracy compares forecasts with what happened. What was said less than least before it does not count.
func accuracy(all []said, happened time.Time, least time.Duration) (worst, median float64, n int) {
	var off []float64
	for _, s := range all {
		if left := happened.Sub(s.at); left >= least {
			off = append(off, math.Abs(s.in.Seconds()/left.Seconds()-1))
		}
	}
	if len(off) == 0 {
		return 0, 0, 0
	}
	slices.Sort(off)
	return off[len(off)-1], off[len(off)/2], len(off)
}

// The object store is away while three volumes are written. The one with a sufficient budget sees no error and is drained without a hand; another one's
// is used up, and the forecast of that moment is compared with what happened; the third one's latency is measured before, meanwhile, and while the backlog drains.
// ISERGATE_OUTAGE is how long the store is away: from 2m on the forecasts are compared.
func TestOutage(t *testing.T) {
	t.Parallel()
	outage := time.Duration(testtier.Long.Pick(15, 120)) * time.Second
	if s := os.Getenv("ISERGATE_OUTAGE"); s != "" {
		var err error
		if outage, err = time.ParseDuration(s); err != nil || outage < 10*time.Second {
			t.Fatalf("ISERGATE_OUTAGE: %q, want at least 10s: %v", s, err)
		}
	}
	exact := outage >= 2*time.Minute
	const small = 16 << 20 // the least budget
	budget := small * max(1, min(8, int64(outage/(100*time.Second))))
	rate := float64(budget) / (0.6 * outage.Seconds()) // the small budget is full after 0.6 of the outage
	server := s3test.New(t, s3test.Versitygw)
	if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	settings := roomyCache
	if exact { // the backlog drains in a fifth of the outage
		settings += fmt.Sprintf("destage:\n  rate: %dKiB/s\n", int64(rate*1.6/0.2)>>10)
	}
	settings = strings.Replace(settings, "journal: 256MiB", fmt.Sprintf("journal: %dMiB", min(2048, 32*budget>>20)), 1)
	settings = strings.Replace(settings, "unmet_after: 2s", "unmet_after: 10s", 1) // a disk that does not answer for so long fails the writers
	g, proxy := newFaultyGateway(t, server, settings, "outage", 1)
	g.start()
	const target = "iqn.2026-11.io.isergate:outage"
	names := []string{"stays", "fills", "neighbour"}
	writers := map[string]*pacedWriter{}
	for i, name := range names {
		b := 4 * budget
		if name == "fills" {
			b = budget
		}
		// The upload limit above assumes uncompressed objects.
		g.run("volume", "create", name, "--size", "64MiB", "--compression", "off", "--dirty-budget", fmt.Sprint(b), "--target", target, "--lun", fmt.Sprint(i))
	}
	for i, name := range names {
		by := []transport{overTCP, overISER, overISER}[i]
		session, err := initiator.Dial(t.Context(), g.options(by, "iqn.2026-11.io.isergate:outage-"+name, target))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(session.Kill)
		l, err := session.OpenLUN(t.Context(), uint16(i))
		if err != nil {
			t.Fatal(err)
		}
		w := &pacedWriter{w: witness{t, l}, size: 64 << 10, number: make([]uint32, 512)}
		w.every = time.Duration(float64(w.size) / rate * float64(time.Second))
		if name == "neighbour" {
			w.size, w.every = 4<<10, 20*time.Millisecond
		}
		writers[name] = w
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	for _, name := range names {
		running.Go(func() {
			if err := writers[name].run(ctx, name == "fills"); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	began := time.Now()
	time.Sleep(min(outage/3, time.Minute)) // what is measured meanwhile is compared with what comes
	proxy.Down(true)
	down := time.Now()
	forecasts := map[string][]said{}
	note := func(name string, seconds *float64) {
		if seconds != nil {
			forecasts[name] = append(forecasts[name], said{time.Now(), time.Duration(*seconds * float64(time.Second))})
		}
	}
	fills := writers["fills"]
	for next := down; time.Since(down) < outage || fills.full().IsZero() && time.Since(down) < 2*outage+time.Minute; {
		next = next.Add(min(5*time.Second, outage/10))
		time.Sleep(time.Until(next))
		note("full", g.show("fills").Forecast.FullInSeconds)
	}
	stays := g.show("stays")
	proxy.Down(false)
	up := time.Now()
	var drained time.Time
	for drained.IsZero() {
		// What a writer adds meanwhile does not count: what was there does.
		v := g.show("stays")
		note("drained", v.Forecast.DrainedInSeconds)
		if v.Watermarks.Object.LSN >= stays.Watermarks.Acked.LSN {
			drained = time.Now()
		} else if time.Since(up) > outage+time.Minute {
			t.Fatalf("not drained after %s: %+v", time.Since(up), v)
		}
		time.Sleep(min(5*time.Second, outage/100))
	}
	stop()
	running.Wait()
	if full := fills.full(); full.IsZero() {
		t.Errorf("the smaller budget was never full; %d of %d bytes", g.show("fills").DirtyBytes, budget)
	} else if exact {
		worst, median, n := accuracy(forecasts["full"], full, outage/30)
		t.Logf("full after %s; of %d forecasts the median is %.1f %% from what happened, the worst %.1f %%", full.Sub(down).Round(time.Second), n, 100*median, 100*worst)
		if n == 0 || worst > 0.2 {
			t.Errorf("forecasts of a full budget: %d, the worst is %.1f %% from what happened", n, 100*worst)
		}
	}
	if exact { // it supposes that the volume's share of the limit stays as it is, and that grows as the others are done
		worst, median, n := accuracy(forecasts["drained"], drained, outage/30)
		t.Logf("drained after %s; of %d forecasts the median is %.1f %% from what happened, the worst %.1f %%", drained.Sub(up).Round(time.Second), n, 100*median, 100*worst)
	}
	p50, p99, n := writers["neighbour"].quantiles(began, down)
	t.Logf("neighbour, before: p50 %s, p99 %s of %d writes", p50, p99, n)
	for _, phase := range []struct {
		name     string
		from, to time.Time
	}{{"while the store was away", down, up}, {"while the backlog drained", up, drained}} {
		q50, q99, n := writers["neighbour"].quantiles(phase.from, phase.to)
		t.Logf("neighbour, %s: p50 %s (x %.2f), p99 %s (x %.2f) of %d writes", phase.name, q50, float64(q50)/float64(p50), q99, float64(q99)/float64(p99), n)
	}
	for _, name := range names {
		var v api.Volume
		g.until(name+" is well", func() error {
			if v = g.show(name); v.State != "available" || !v.ContractMet || v.LastObjectError != "" || v.DirtyBytes > 0 {
				return fmt.Errorf("%+v", v)
			}
			return nil
		})
		w := writers[name]
		want, in := make([]byte, w.size), make([]byte, w.size)
		for block, number := range w.number {
			for i := 0; i < len(want); i += 4 {
				bigendian.BigEndian.PutUint32(want[i:], number)
			}
			if _, err := w.w.lun.Do(t.Context(), w.cdb(0x88, block), nil, in); err != nil { // past the news that the contract holds again
				t.Fatalf("%s: read of block %d: %v", name, block, err)
			}
			// A write that got no answer, of the one whose budget was full, may have come later.
			if got := bigendian.BigEndian.Uint32(in); got != number && (name != "fills" || got < number) || !slices.Equal(in[4:], in[:len(in)-4]) {
				t.Errorf("%s: block %d holds write %d, want %d", name, block, got, number)
			}
		}
	}
}
