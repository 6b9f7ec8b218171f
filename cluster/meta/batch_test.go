package meta

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// The model of the replication protocol has single changes. A batch must be a sequence of them.
func TestBatchEqualsItsChanges(t *testing.T) {
	first, last := testtier.Seeds(t, 12, 12, 1000)
	applied, skipped := 0, 0
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := newWorld(seed)
			for range 30 {
				for range 15 {
					w.next(t)
				}
				w.batch(t, &applied, &skipped)
			}
		})
	}
	if applied < 20 || skipped < 20 {
		t.Errorf("%d changes were applied and %d skipped", applied, skipped)
	}
}

// batch applies random changes to two copies of the state: as one batch, and one by one.
func (w *world) batch(t *testing.T, applied, skipped *int) {
	s := *w.m.State()
	if len(s.Configurations) == 0 {
		return
	}
	s.Level = LevelFormat4
	by, b := s.Configurations[0].Owner, new(Batch)
	var singles, moves []Command
	for len(singles)+len(moves) < 6 {
		switch c := w.command(); {
		case c.Reconfigure != nil:
			b.Reconfigure, singles = append(b.Reconfigure, *c.Reconfigure), append(singles, Command{Reconfigure: c.Reconfigure})
		case c.TakeOver != nil && len(c.TakeOver.Moves) > 0:
			b.Moves = append(b.Moves, c.TakeOver.Moves[0])
			moves = append(moves, Command{TakeOver: &TakeOver{Moves: c.TakeOver.Moves[:1], Released: true}})
		}
	}
	together, apart := Machine{state: &s}, Machine{state: &s}
	for _, c := range append(singles, moves...) {
		if c.By = by; apart.run(&c, s.Index+1, 1) == nil {
			*applied++
		} else {
			*skipped++
		}
	}
	text, err := (&Command{ID: id('c', 0), By: by, Batch: b}).Encode()
	if err != nil {
		t.Fatal(err)
	}
	c, _ := Decode(text)
	if err := together.run(c, s.Index+1, 1); err != nil || !bytes.Equal(content(t, together.state), content(t, apart.state)) {
		t.Fatalf("%s differs from its changes: %v", text, err)
	}
}

func TestBatchNeedsLevel4(t *testing.T) {
	if err := newRig(t, 1).do(0, Command{Batch: &Batch{}}); !errors.Is(err, ErrRefused) {
		t.Error(err)
	}
}
