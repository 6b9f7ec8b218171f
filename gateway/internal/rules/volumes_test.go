package rules

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
)

// TestNameThatIsAUUID: a volume is found by its name before another is by its UUID, whatever the name looks like.
func TestNameThatIsAUUID(t *testing.T) {
	a, b := uuid.New(), uuid.New()
	s := &catalog.State{Volumes: []catalog.Volume{{ID: a, Name: "a"}, {ID: b, Name: a.String()}}}
	for name, want := range map[string]uuid.UUID{"a": a, a.String(): b, b.String(): b} {
		if v, err := Find(s, name); err != nil || v.ID != want {
			t.Errorf("%s: %+v, %v; want %s", name, v, err, want)
		}
	}
	if v, err := Find(s, uuid.NewString()); err == nil {
		t.Errorf("found %+v", v)
	}
}
