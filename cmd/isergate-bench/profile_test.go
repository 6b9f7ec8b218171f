package main

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// encodeMessage takes pairs of a field number and an int or a string.
func encodeMessage(pairs ...any) string {
	var b []byte
	for pair := range slices.Chunk(pairs, 2) {
		switch field := protowire.Number(pair[0].(int)); v := pair[1].(type) {
		case int:
			b = protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), uint64(v))
		case string:
			b = protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), v)
		}
	}
	return string(b)
}

func FuzzSerialCPU(f *testing.F) {
	const module = "github.com/isergate/isergate/"
	m := encodeMessage
	profile := m(6, "", 6, "runtime.memmove", 6, module+"cache/journal.(*Journal).commitLoop", 6, module+"iser/iscsi.(*conn).serve")
	for i := 1; i <= 3; i++ {
		profile += m(5, m(1, i, 2, i), 4, m(1, i, 4, m(1, i)))
	}
	profile += m(2, m(1, "\x01\x02\x03", 2, 1, 2, 70), 2, m(1, 1, 1, 2, 2, 1, 2, 20), 2, m(1, 3, 2, 1, 2, 5), 2, m(1, 1, 2, 1, 2, 900))
	if got := serialCPU([]byte(profile)); !maps.Equal(got, map[string]time.Duration{"iscsi.conn.serve": 75, "journal.Journal.commitLoop": 20}) {
		f.Errorf("got %v", got)
	}
	f.Add([]byte(profile))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, found := serialCPU(b)[""]; found {
			t.Error("time was attributed to no function")
		}
	})
}
