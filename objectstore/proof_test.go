package objectstore_test

import (
	"net/http"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

func TestOnlyAProofEndsItsConnection(t *testing.T) {
	b := openHandler(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.Close != (r.URL.Path == "/bucket/site/"+objectstore.ProofKey) {
			t.Errorf("the put of %s ends its connection: %t", r.URL.Path, r.Close)
		}
	})
	for _, key := range []string{objectstore.ProofKey, "volumes/a"} {
		if err := b.PutIfAbsent(t.Context(), key, []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
}
