package tier

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/cache/internal/home"
	history "github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestContinuedLineage(t *testing.T) {
	term := func(epoch uint64, writer history.Writer, kept uint64) history.Term {
		return history.Term{Epoch: epoch, Generation: 1, Writer: writer, Kept: kept, KeptKnown: true}
	}
	writer := func(epoch, nonce, first uint64) home.EpochWriter {
		return home.EpochWriter{Epoch: epoch, Nonce: nonce, First: first}
	}
	first, second := term(1, 11, 0), term(2, 22, 50)
	restore := term(3, 33, 100)
	restore.Generation = history.Stride
	own := []home.EpochWriter{writer(1, 11, 1), writer(2, 22, 51)} // up to LSN 100
	for _, c := range []struct {
		name     string
		epoch    uint64 // of the map's position
		ancestry history.Lineage
		want     []home.EpochWriter
	}{
		{"the same writer", 2, history.Lineage{first, second}, own},
		{"a short record", 2, history.Lineage{second}, own},
		{"a successor", 2, history.Lineage{second, term(3, 33, 120)}, append(slices.Clip(own), writer(3, 33, 121))},
		{"an idle successor", 2, history.Lineage{second, term(3, 33, 100), term(4, 44, 100)}, append(slices.Clip(own), writer(4, 44, 101))},
		{"a successor that the map has passed", 3, history.Lineage{second, term(3, 33, 99)}, append(slices.Clip(own), writer(3, 33, 100))},
		{"a foreign earlier writer", 2, history.Lineage{term(1, 99, 0), second}, own[1:]},
		{"a successor without the last write", 2, history.Lineage{second, term(3, 33, 99)}, nil},
		{"a later loss", 2, history.Lineage{second, term(3, 33, 120), term(4, 44, 99)}, nil},
		{"another writer of the epoch", 2, history.Lineage{first, term(2, 99, 50)}, nil},
		{"a record that begins later", 2, history.Lineage{term(3, 33, 120)}, nil},
		{"an earlier writer alone", 2, history.Lineage{first}, nil},
		{"a restore", 2, history.Lineage{second, restore}, nil},
		{"no record", 2, nil, nil},
	} {
		at := home.Meta{Position: volumelog.Position{Epoch: c.epoch, Seq: 2}, LSN: 100}
		if got := continued(slices.Clone(own), at, c.ancestry); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
