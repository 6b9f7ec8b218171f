package homemap

import "testing"

func TestPresenceKeepsOnlyTheWordsInUse(t *testing.T) {
	for _, page := range []uint64{0, 63, 64, 1000, chunkPages - 1} {
		var written, read presence
		written.set(page)
		if err := read.decodeChunk(written.appendChunk(nil, [16]byte{}, 0), [16]byte{}, 0); err != nil {
			t.Fatal(err)
		}
		for _, p := range []*presence{&written, &read} {
			if words := uint64(len(p.chunks[0])); words > page/32+1 || !p.has(page) || p.has(page+64) {
				t.Errorf("page %d: %d words, %d pages", page, words, p.count())
			}
			p.set(page + 200)
			if next, _ := p.next(page + 1); next != page+200 || p.clear(0, 2*chunkPages) != 2 || !p.empty(0) {
				t.Errorf("page %d: next is %d, and %d are left", page, next, p.count())
			}
		}
	}
}
