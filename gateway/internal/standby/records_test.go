package standby

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func FuzzRuns(f *testing.F) {
	f.Add([]byte{0, 1, 2, 7, 9, 10, 255})
	f.Fuzz(func(t *testing.T, text []byte) {
		var lines []uint32
		for _, b := range text {
			lines = append(lines, uint32(b))
		}
		if arbitrary := runs(lines); len(arbitrary.lines()) != arbitrary.count() {
			t.Fatalf("%v has %d lines, and counts %d", arbitrary, len(arbitrary.lines()), arbitrary.count())
		}
		slices.Sort(lines)
		if lines = slices.Compact(lines); !slices.Equal(runsOf(lines).lines(), lines) {
			t.Fatalf("%v comes back as %v", lines, runsOf(lines).lines())
		}
	})
}

func TestRunsAreBounded(t *testing.T) {
	if n := (runs{0, 1<<32 - 1, 0, 1<<32 - 1}).count(); n != maxHotLines {
		t.Fatalf("%d lines", n)
	}
}

// A promotion places volumes among the nodes that are alive, and must find the warm ones.
func TestOnlyALostNodesVolumesMove(t *testing.T) {
	nodes, share := []uuid.UUID{{1}, {2}, {3}}, map[uuid.UUID]int{}
	for i := range 300 {
		volume := uuid.UUID{byte(i), byte(i >> 8)}
		node := NodeOf(volume, nodes)
		if share[node]++; node != nodes[2] && NodeOf(volume, nodes[:2]) != node {
			t.Fatalf("volume %d has moved", i)
		}
	}
	for _, node := range nodes {
		if share[node] < 70 {
			t.Fatalf("shares: %v", share)
		}
	}
}

func TestUnauthenticatedRecordBringsNoTokenOrMirror(t *testing.T) {
	b, c := objectstore.NewMem(), Config{Whole: true, Private: &Private{Tokens: []catalog.Token{{Name: "t"}}, Mirrors: []catalog.Mirror{{Name: "m"}}}}
	if err := (volumelog.SiteKey{Name: configName, Term: 1}).Put(t.Context(), b, c, nil); err != nil {
		t.Fatal(err)
	}
	if site, err := Read(t.Context(), b, nil); err != nil || !site.Whole || site.Private != nil {
		t.Fatalf("%+v, %v", site, err)
	}
}

func FuzzConfig(f *testing.F) {
	f.Add(`{"lun_histories":[null,{"target":"u","attachments":[{}]},{"target":"a"}],"volumes":[{"planned":true}],` +
		`"export":{"snapshots":[{"uuid":"x"}],"targets":[{"name":"t","luns":[{}],"acls":[{}]}]}}`)
	f.Fuzz(func(t *testing.T, text string) {
		var site Site
		if json.Unmarshal([]byte(text), &site.Config) != nil {
			return
		}
		state := catalog.State{Targets: []catalog.Target{{Name: "t", LUNs: []catalog.LUN{{}}, ACLs: []catalog.ACL{{}}}}}
		site.Obstacles(&state, "")
		for _, h := range site.LUNHistories {
			if state.InheritLUNHistory(h); h != nil && state.LUNHistory(h.LUNAddress) == nil {
				t.Fatalf("%+v is missing", h)
			}
		}
		if slices.ContainsFunc(site.Inheritances(false), func(v Volume) bool { return v.Planned }) {
			t.Fatal("the record has made a promotion planned")
		}
	})
}
