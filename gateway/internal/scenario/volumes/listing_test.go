package volumes

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestFiltersAndPages(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx := p.Context()
		for i, name := range []string{"a", "b", "c"} {
			labels := api.Labels{"all": "x,y=z", "even": []string{"yes", "no"}[i%2]}
			p.Ok(ErrorOf(p.Nodes[i%len(p.Nodes)].CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20, Labels: &labels, Target: IQN})))
			p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "plain"})))
			p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "labelled", Labels: &labels})))
		}
		token := NewAccessToken(p.T, p.Nodes[0], api.RoleViewer)
		// Not through a Client, which filters again.
		for query, want := range map[string]string{
			"label=even=yes": "ac", "label=all=x,y=z&label=even=no": "b", "label=none": "", "limit=2": "ab", "label=even=yes&after=a&limit=1": "c",
			"limit=-1": "400", "limit=x": "400", "label==": "400", "deleted=yes": "400",
		} {
			if got := volumeNamesIn(CallRemote(p.Nodes[0], token, "GET", "/v1/volumes?"+query, nil)); got != want {
				p.Errorf("%s: got %q, want %q", query, got, want)
			}
		}
		for want, f := range map[int]api.SnapshotFilter{6: {}, 3: {Name: "plain"}, 2: {Labels: api.Selector{"even=yes"}}, 1: {Volume: "b", Labels: api.Selector{"all"}}} {
			var cursors []string
			for f.Limit = 2; ; f.After = cursors[len(cursors)-1] {
				page, err := p.Last.ListSnapshots(ctx, f)
				p.Ok(err)
				for _, s := range page {
					cursors = append(cursors, s.Cursor())
				}
				if len(page) < f.Limit {
					break
				}
			}
			if !slices.IsSorted(cursors) || len(cursors) != want || len(slices.Compact(cursors)) != want {
				p.Errorf("%+v: %q", f, cursors)
			}
		}
		if target, err := p.Last.Target(ctx, IQN); err != nil || len(target.LUNs) != 3 {
			p.Errorf("%+v, %v", target, err)
		}
		p.Fails(api.ReasonTargetNotFound, ErrorOf(p.Last.Target(ctx, IQN+"2")))
	})
}

func volumeNamesIn(w *httptest.ResponseRecorder) (names string) {
	var all []api.Volume
	if json.Unmarshal(w.Body.Bytes(), &all) != nil || all == nil {
		return fmt.Sprint(w.Code)
	}
	for _, v := range all {
		names += v.Name
	}
	return names
}
