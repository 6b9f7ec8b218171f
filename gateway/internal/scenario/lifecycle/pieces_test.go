package lifecycle

import (
	"bytes"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

func TestEveryNodeExportsInPieces(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		site[0].fill("v")
		for _, n := range site {
			var got []byte
			check(t, n.ExportPieces(t.Context(), "v", func(p diskimage.Pieces) error {
				got = make([]byte, p.Size)
				return p.Each(t.Context(), func(c diskimage.Chunk) error {
					copy(got[c.Offset:], c.Data)
					return nil
				})
			}))
			if !bytes.HasPrefix(got, content("v")) {
				t.Errorf("the image begins with %q", got[:16])
			}
		}
		if _, err := site[0].CollectVolume(t.Context(), "v", api.CollectVolume{Defragment: "yes"}); api.CodeOf(err) != api.CodeInvalid {
			t.Errorf("an unknown scope: %v", err)
		}
	})
}
