package replication

import (
	"fmt"
	"strings"
)

// show prints what state machines say, and names nodes and incarnations by their last byte.
type shown struct{ v any }

func show(v any) shown { return shown{v} }

func (s shown) String() string {
	var b strings.Builder
	add := func(format string, args ...any) { fmt.Fprintf(&b, format, args...) }
	switch v := s.v.(type) {
	case *Write:
		if v.Standing == nil {
			return "record " + show(&v.Record).String()
		}
		p := v.Standing
		add("standing: incarnation %v, promised %d, log behind %d.%d to %d", show(p.Incarnation), p.Promised, p.BaseEpoch, p.Base, p.End)
	case Incarnation:
		if v[0] == 0 {
			add("%d", v[15])
		} else {
			add("%x", v[:2]) // one that followed another
		}
	case *Record:
		add("%d.%d", v.Epoch, v.LSN)
	case *Message:
		add("%v %d->%d, epoch %d", v.Kind, v.From.sim(), v.To.sim(), v.Epoch)
		if v.Conn != 0 {
			add(", conn %d", v.Conn)
		}
		switch v.Kind {
		case Hello:
			add(", %v", show(&v.Lineage))
		case Welcome:
			add(", synced %d, incarnation %v", v.LSN, show(v.Incarnation))
		case Position:
			add(", last %d.%d, commit %d, incarnation %v", v.LastEpoch, v.LSN, v.Commit, show(v.Incarnation))
		case Ack:
			add(", synced %d", v.LSN)
		case Append:
			add(", records %d to %d, commit %d", v.LSN+1, v.Last, v.Commit)
			if v.Object > 0 {
				add(", object %d", v.Object)
			}
		}
	case *Lineage:
		add("log behind %d:", v.Base)
		for _, sp := range v.Spans {
			add(" %d.%d", sp.Epoch, sp.First)
		}
	case *Change:
		if add("after version %d: ", v.Version); v.InSync != nil {
			add("in sync %v", show(v.InSync))
		} else {
			add("the next epoch, owner %d", v.Owner.sim())
		}
	case *Config:
		add("version %d: epoch %d, owner %d, in sync %v", v.Version, v.Epoch, v.Owner.sim(), show(v.InSync))
		if len(v.Replicas) != 3 {
			add(", replicas: %d", len(v.Replicas))
		}
	case []Member:
		for i, m := range v {
			add("%s%d/%v", strings.Repeat(" ", min(i, 1)), m.Node.sim(), show(m.Incarnation))
		}
	default:
		add("%v", v)
	}
	return b.String()
}
