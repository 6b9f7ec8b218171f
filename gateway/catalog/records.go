package catalog

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"
)

// records holds the JSON of each record of the tables that grow with the number of volumes, so that
// a File encodes only what has changed.
type records struct {
	volumes, targets, reservations, schedules, histories, snapshots [][]byte
	labels                                                          map[uuid.UUID][]byte
}

// update returns the records of d.next, given those of d.was.
func (r records) update(d *delta) (records, error) {
	var errs []error
	s := d.next
	histories := match(d.was.LUNHistories, s.LUNHistories,
		func(h **LUNHistory) LUNAddress { return (*h).LUNAddress }, func(a, b **LUNHistory) bool { return *a == *b })
	r.volumes = patch(r.volumes, d.volumes, func(i int) []byte { return encodeRecord(&s.Volumes[i], (*Volume).check, &errs) })
	r.targets = patch(r.targets, d.targets, func(i int) []byte {
		return encodeRecord(&s.Targets[i], func(t *Target) error { return t.check(s) }, &errs)
	})
	r.reservations = patch(r.reservations, d.reservations, func(i int) []byte { return encodeRecord(&s.Reservations[i], (*Reservations).Check, &errs) })
	r.schedules = patch(r.schedules, d.schedules, func(i int) []byte { return encodeRecord(&s.Schedules[i], (*Schedule).Check, &errs) })
	r.histories = patch(r.histories, histories, func(i int) []byte { return encodeRecord(s.LUNHistories[i], nil, &errs) })
	snapshots := snapshotInfoList.match(d.was.SnapshotInfos, s.SnapshotInfos)
	r.snapshots = patch(r.snapshots, snapshots, func(i int) []byte { return encodeRecord(&s.SnapshotInfos[i], nil, &errs) })
	if ids := d.labels(); len(ids) > 0 {
		was := r.labels
		r.labels = make(map[uuid.UUID][]byte, len(s.Labels))
		maps.Copy(r.labels, was)
		for _, id := range ids {
			delete(r.labels, id)
			if labels, ok := s.Labels[id]; ok {
				r.labels[id] = fmt.Appendf(nil, `"%s": %s`, id, encodeRecord(&labels, nil, &errs))
			}
		}
	}
	return r, errors.Join(errs...)
}

// encodeRecord adds to errs if the record cannot be read back, or is invalid then.
func encodeRecord[T any](record *T, check func(*T) error, errs *[]error) []byte {
	var back T
	text, err := json.MarshalIndent(record, "  ", " ")
	if err == nil {
		err = json.Unmarshal(text, &back)
	}
	if err == nil && check != nil {
		err = check(&back)
	}
	if err != nil {
		*errs = append(*errs, err)
	}
	return text
}

// file returns the catalogue file of s, whose records r holds. It differs from the result of Encode
// only in the order of the document's fields.
func (r *records) file(s State) ([]byte, error) {
	version := versionOf(s)
	s.Volumes, s.Targets, s.Reservations, s.Schedules, s.LUNHistories, s.Labels, s.SnapshotInfos = nil, nil, nil, nil, nil, nil, nil
	body, err := json.MarshalIndent(s, "", " ")
	if err == nil {
		err = json.Unmarshal(body, new(State))
	}
	if err != nil {
		return nil, err
	}
	tables := []struct {
		name, brackets string
		records        [][]byte
	}{
		{"volumes", "[]", r.volumes}, {"targets", "[]", r.targets}, {"reservations", "[]", r.reservations},
		{"labels", "{}", slices.SortedFunc(maps.Values(r.labels), bytes.Compare)},
		{"schedules", "[]", r.schedules}, {"lun_histories", "[]", r.histories}, {"snapshot_infos", "[]", r.snapshots},
	}
	body = bytes.TrimSuffix(body, []byte("\n}"))
	for _, t := range tables {
		if len(t.records) > 0 {
			body = bytes.Replace(body, fmt.Appendf(nil, ",\n %q: null", t.name), nil, 1)
		}
	}
	size := len(body)
	for _, t := range tables {
		size += 32
		for _, record := range t.records {
			size += len(record) + 4
		}
	}
	body = slices.Grow(body, size)
	for _, t := range tables {
		if len(t.records) == 0 {
			continue
		}
		body = fmt.Appendf(body, ",\n %q: %c", t.name, t.brackets[0])
		for _, record := range t.records {
			body = append(append(append(body, "\n  "...), record...), ',')
		}
		body = append(body[:len(body)-1], '\n', ' ', t.brackets[1])
	}
	return withHeader(version, append(body, "\n}\n"...)), nil
}
