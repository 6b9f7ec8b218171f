package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"time"
)

const (
	streamInterval     = 2 * time.Second
	streamWriteTimeout = 30 * time.Second // drops a client that does not read
)

// streamOverview sends an "overview" event, and then "update" events that leave out unchanged
// volumes. It ends when the caller disconnects or loses its access.
func streamOverview(s OverviewService, c request, w http.ResponseWriter) error {
	now, err := s.Overview(c.ctx)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")
	tick := time.NewTicker(streamInterval)
	defer tick.Stop()
	for err = sendEvent(w, "overview", now); err == nil; {
		select {
		case <-c.ctx.Done():
			return nil
		case <-tick.C:
		}
		sent := now.Volumes
		if now, err = s.Overview(c.ctx); err != nil || !c.authorized() {
			break
		}
		err = sendEvent(w, "update", now.since(sent))
	}
	return nil // the client learns the cause when it reconnects
}

func sendEvent(w http.ResponseWriter, name string, o Overview) error {
	data, err := json.Marshal(o)
	if err != nil {
		return err
	}
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(streamWriteTimeout)) // not every writer has one
	if _, err := fmt.Fprintf(w, "event: %s\ndata: %s\n\n", name, data); err != nil {
		return err
	}
	return control.Flush()
}

// since reduces the volumes to their difference from an earlier list.
func (o Overview) since(earlier []VolumeSummary) Overview {
	was := make(map[string]*VolumeSummary, len(earlier))
	for i := range earlier {
		was[earlier[i].UUID] = &earlier[i]
	}
	changed := []VolumeSummary{}
	for i, v := range o.Volumes {
		if !reflect.DeepEqual(&o.Volumes[i], was[v.UUID]) {
			changed = append(changed, v)
		}
		delete(was, v.UUID)
	}
	o.Volumes, o.Removed = changed, slices.Sorted(maps.Keys(was))
	return o
}
