package catalog

import (
	"encoding/json"
	"errors"
	"slices"

	"github.com/google/uuid"
)

// change is a committed change as a catalogue file holds it, on one line behind the document.
type change struct {
	// State has the new value of every field but the tables below, which grow with the volumes.
	State         State                           `json:"state"`
	Volumes       splice[Volume]                  `json:"volumes,omitzero"`
	Targets       splice[Target]                  `json:"targets,omitzero"`
	Reservations  splice[Reservations]            `json:"reservations,omitzero"`
	Tokens        splice[Token]                   `json:"tokens,omitzero"`
	Schedules     splice[Schedule]                `json:"schedules,omitzero"`
	LUNHistories  splice[*LUNHistory]             `json:"lun_histories,omitzero"`
	SnapshotInfos splice[SnapshotInfo]            `json:"snapshot_infos,omitzero"`
	Hosts         splice[Host]                    `json:"hosts,omitzero"`
	Labels        map[uuid.UUID]map[string]string `json:"labels,omitempty"` // null removes a volume's labels
}

// splice is the stored form of edits, with a record for each position in Put.
type splice[T any] struct {
	Drop    []int `json:"drop,omitempty"`
	Put     []int `json:"put,omitempty"`
	Records []T   `json:"records,omitempty"`
}

func spliceOf[T any](e edits, next []T) splice[T] {
	return splice[T]{e.dropped, e.put, edited(edits{put: e.put}, nil, next)}
}

// apply edits a table in place. It clears ok if the splice does not fit.
func (s *splice[T]) apply(table []T, ok *bool) []T {
	*ok = *ok && len(s.Put) == len(s.Records)
	for _, at := range slices.Backward(s.Drop) {
		if *ok = *ok && at >= 0 && at < len(table); *ok {
			table = slices.Delete(table, at, at+1)
		}
	}
	for i, at := range s.Put {
		if *ok = *ok && at >= 0 && at <= len(table); *ok {
			table = slices.Insert(table, at, s.Records[i])
		}
	}
	if len(table) == 0 {
		return nil
	}
	return table
}

// encodeChange returns the line for d. It fails if the line cannot be read back, or is invalid then.
func encodeChange(d *delta) ([]byte, error) {
	was, s := d.was, *d.next
	histories := match(was.LUNHistories, s.LUNHistories,
		func(h **LUNHistory) LUNAddress { return (*h).LUNAddress }, func(a, b **LUNHistory) bool { return *a == *b })
	c := change{
		Volumes: spliceOf(d.volumes, s.Volumes), Targets: spliceOf(d.targets, s.Targets),
		Reservations: spliceOf(d.reservations, s.Reservations), Schedules: spliceOf(d.schedules, s.Schedules),
		Tokens: spliceOf(tokenList.match(was.Tokens, s.Tokens), s.Tokens), LUNHistories: spliceOf(histories, s.LUNHistories),
		SnapshotInfos: spliceOf(snapshotInfoList.match(was.SnapshotInfos, s.SnapshotInfos), s.SnapshotInfos),
		Hosts:         spliceOf(hostList.match(was.Hosts, s.Hosts), s.Hosts),
		Labels:        map[uuid.UUID]map[string]string{},
	}
	for _, id := range d.labels() {
		c.Labels[id] = s.Labels[id]
	}
	s.Volumes, s.Targets, s.Reservations, s.Tokens, s.Schedules, s.LUNHistories, s.SnapshotInfos, s.Labels = nil, nil, nil, nil, nil, nil, nil, nil
	s.Hosts = nil
	c.State = s
	line, err := json.Marshal(&c)
	if err != nil {
		return nil, err
	}
	var back change
	errs := []error{json.Unmarshal(line, &back)}
	for _, v := range back.Volumes.Records {
		errs = append(errs, v.check())
	}
	for _, t := range back.Targets.Records {
		errs = append(errs, t.check(d.next))
	}
	for _, r := range back.Reservations.Records {
		errs = append(errs, r.Check())
	}
	for _, x := range back.Schedules.Records {
		errs = append(errs, x.Check())
	}
	return append(line, '\n'), errors.Join(errs...)
}

// replay applies the change to the state that it was made from, and reports whether it fits.
func (c *change) replay(s *State) bool {
	next, ok := c.State, c.State.Revision == s.Revision+1
	next.Volumes, next.Targets = c.Volumes.apply(s.Volumes, &ok), c.Targets.apply(s.Targets, &ok)
	next.Reservations, next.Tokens = c.Reservations.apply(s.Reservations, &ok), c.Tokens.apply(s.Tokens, &ok)
	next.Schedules, next.LUNHistories = c.Schedules.apply(s.Schedules, &ok), c.LUNHistories.apply(s.LUNHistories, &ok)
	next.SnapshotInfos, next.Labels = c.SnapshotInfos.apply(s.SnapshotInfos, &ok), s.Labels
	next.Hosts = c.Hosts.apply(s.Hosts, &ok)
	for id, labels := range c.Labels {
		next.SetLabels(id, labels)
	}
	if len(next.Labels) == 0 {
		next.Labels = nil
	}
	*s = next
	return ok
}
