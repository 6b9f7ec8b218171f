package gateway

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/siteclock"
)

const (
	clockPoll = 2 * time.Second
	// askDateEvery is the time between two questions to a peer that answers.
	askDateEvery   = 30 * time.Second
	askDateTimeout = 5 * time.Second
)

// watchClock returns a tick that compares the node's clock with those of its peers, and announces when
// it differs from theirs or from the stores'.
func (n *Node) watchClock() func(context.Context) {
	asked, announced := map[uuid.UUID]time.Time{}, ""
	return func(context.Context) {
		n.askPeersForDates(asked)
		text := n.monitor.NameNodes(describeDoubts(n.clock.Doubts()))
		if text == "" && announced != "" {
			n.events.Emit("info", "clock_right", uuid.Nil, "this node's clock agrees with the others again")
		} else if text != announced {
			n.events.Emit("warning", "clock_wrong", uuid.Nil, text)
		}
		announced = text
	}
}

// askPeersForDates renews the readings that are due. asked has the time of each peer's last answer.
func (n *Node) askPeersForDates(asked map[uuid.UUID]time.Time) {
	if n.fleet.Ready() != nil {
		return
	}
	peers := n.fleet.Peers()
	maps.DeleteFunc(asked, func(id uuid.UUID, _ time.Time) bool {
		if !peers[id] { // it may return with another date
			n.clock.Forget("node " + id.String())
		}
		return !peers[id]
	})
	ctx, cancel := context.WithTimeout(n.ctx, askDateTimeout)
	defer cancel()
	var due []uuid.UUID
	for id, online := range peers {
		if online && time.Since(asked[id]) >= askDateEvery {
			due = append(due, id)
		}
	}
	var questions sync.WaitGroup
	answered := make([]time.Time, len(due))
	for i, id := range due {
		questions.Go(func() {
			if date, err := n.fleet.Date(ctx, id); err == nil { // otherwise the next round asks again
				n.clock.NotePeer("node "+id.String(), date)
				answered[i] = time.Now()
			}
		})
	}
	questions.Wait()
	heard := len(due) == 0
	for i, id := range due {
		if !answered[i].IsZero() {
			asked[id], heard = answered[i], true
		}
	}
	if heard {
		n.clock.Await(false)
	}
}

// describeDoubts rounds coarsely, so that its text does not change with each reading.
func describeDoubts(all []siteclock.Difference) string {
	if len(all) == 0 {
		return ""
	}
	parts := make([]string, len(all))
	for i, d := range all {
		by, relation := d.Ahead.Abs().Round(time.Minute), "behind"
		if by > 48*time.Hour {
			by = by.Round(24 * time.Hour)
		}
		if d.Ahead < 0 {
			relation = "ahead of"
		}
		parts[i] = fmt.Sprintf("%s %s %s", units.FormatDuration(by), relation, d.Name)
	}
	return "this node's clock is " + strings.Join(parts, ", and ")
}
