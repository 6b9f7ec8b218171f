package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

// scripted returns one list of volumes after the other.
type scripted struct {
	Service
	OverviewService
	lists [][]VolumeSummary
}

func (s *scripted) Overview(context.Context) (o Overview, _ error) {
	o.Volumes, s.lists = s.lists[0], s.lists[1:]
	return o, nil
}

func TestStreamSendsChangesUntilRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := VolumeSummary{UUID: "a"}, VolumeSummary{UUID: "b"}, VolumeSummary{UUID: "c"}
		s := &scripted{lists: [][]VolumeSummary{{a, b}, {a, b}, {a, {UUID: "b", Reason: "x\n\nevent: y"}}, {a, c}, {{UUID: "unseen"}}}}
		auth := func(*http.Request) (Principal, bool) { return Principal{Name: "v", Role: RoleViewer}, len(s.lists) > 0 }
		w := httptest.NewRecorder()
		Handler(Options{Service: s, Auth: AuthenticatorFunc(auth), Logger: quiet}).ServeHTTP(w, httptest.NewRequest("GET", "/v1/overview/stream", nil))
		var got string
		for event := range strings.SplitSeq(strings.TrimSpace(w.Body.String()), "\n\n") {
			name, data, _ := strings.Cut(strings.TrimPrefix(event, "event: "), "\ndata: ")
			var o struct {
				Volumes []struct{ UUID string }
				Removed []string
			}
			if err := json.Unmarshal([]byte(data), &o); err != nil {
				t.Fatal(err)
			}
			got += fmt.Sprintln(name, o.Volumes, o.Removed)
		}
		if want := "overview [{a} {b}] []\nupdate [] []\nupdate [{b}] []\nupdate [{c}] [b]\n"; got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}
