package volumelog

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

func TestSamplesComeFromTheTopLayer(t *testing.T) {
	r := newStackRig(t, 1, 4000)
	r.object(len(r.sectors), 3, true)
	for seed := range uint64(40) {
		r.object(8, 40, true)
		r.checkpoint()
		s := sampler{random: rand.New(rand.NewPCG(seed, 0))}
		if noError(t, s.drawFromLayers(ctx, r.b, r.base.Manifest())); len(s.sectors) == 0 {
			t.Fatal("no samples")
		}
		for _, got := range s.sectors {
			if want := r.sectors[got.Offset/sector]; got != want && (got.Kind != ExtentZero || want.Length > 0) {
				t.Fatalf("sampled %+v, but the map has %+v", got, want)
			}
		}
	}
}

type getCounter struct {
	objectstore.Bucket
	gets atomic.Int64
}

func (b *getCounter) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b.gets.Add(1)
	return b.Bucket.Get(ctx, key, limit)
}

func TestSamplingReadsFewParts(t *testing.T) {
	r := newStackRig(t, 1, 300)
	r.object(100, 3, false)
	r.checkpoint()
	m := *r.base.Manifest()
	m.Attempt, m.SizeBytes = format.NewSummedAttempt(), 1<<40
	w := layers.NewLayerWriter(ctx, r.b, &m)
	noError(t, w.AddEntries(func(yield func(Entry, error) bool) {
		e := Entry{Kind: ExtentData, LSN: 1, Length: sector, Location: Location{Epoch: 1, Seq: 1, HeaderBlocks: 1}}
		for i := 0; i < 10*layers.RangeEntries && yield(e, nil); i++ {
			e.Offset += 2 * sector
		}
	}))
	w.Finish(nil)
	noError(t, w.Puts.Wait())
	m.Layers = []Layer{w.Layer}
	b, s := &getCounter{Bucket: r.b}, sampler{random: r.rng}
	if noError(t, s.drawFromLayers(ctx, b, &m)); len(s.sectors) != trialSamples || b.gets.Load() > 1+trialParts {
		t.Errorf("%d samples took %d of %d objects", len(s.sectors), b.gets.Load(), w.Layer.Objects)
	}
}
