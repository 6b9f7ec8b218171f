package replicator

import (
	"log/slog"
	"reflect"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/replication"
)

func TestSurveyFrames(t *testing.T) {
	for _, sent := range []replication.Message{
		{Kind: replication.Query, Epoch: 7},
		{Kind: replication.Position, Epoch: 7, Incarnation: replication.Incarnation{1}},
		{Kind: replication.Position, Epoch: 7, Incarnation: replication.Incarnation{1, 15: 2}, LastEpoch: 5, LSN: 1 << 41, Commit: 1 << 40},
	} {
		var got replication.Message
		if _, _, err := header(encode(uuid.UUID{9}, &sent), &got); err != nil || !reflect.DeepEqual(got, sent) {
			t.Errorf("sent %+v, got %+v, %v", sent, got, err)
		}
	}
}

func TestQueryWaitsForFeatures(t *testing.T) {
	for _, older := range []bool{false, true} {
		r := &Replicator{self: uuid.UUID{1}, log: slog.New(slog.DiscardHandler)}
		v := newVolume(r, uuid.UUID{9}, new(nowhere), cache.Held{Standing: cache.Standing{Incarnation: [16]byte{1}}})
		l := &lane{volume: v, conn: &conn{r: r, peer: uuid.UUID{2}, owner: true}}
		v.lanes = []*lane{l}
		v.node.Restarted()
		v.node.Connected(replication.NodeID{2})
		v.node.Configured(replication.Config{
			Version: 1, Epoch: 1, Owner: replication.NodeID{1}, Replicas: []replication.NodeID{{1}, {2}},
			InSync: []replication.Member{{Node: [16]byte{1}, Incarnation: [16]byte{1}}, {Node: [16]byte{2}, Incarnation: [16]byte{2}}},
		})
		l.send(&v.node.Ready().Messages[0], false)
		if v.sendQueries(); len(l.queue) > 0 || v.node.Ready().Change != nil {
			t.Fatal("the query did not wait for the peer's first ping")
		}
		features := uuid.UUID{featureQuery}
		if older {
			features = uuid.Nil
		}
		l.conn.pinged(features)
		v.sendQueries()
		if sent, claims := len(l.queue) > 0, v.node.Ready().Change != nil; sent == older || claims != older {
			t.Errorf("older peer %t: query sent %t, epoch claimed %t", older, sent, claims)
		}
	}
}
