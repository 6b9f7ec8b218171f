package replicator

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/link"
)

// WarmProtocol names the stream on which a successor asks an owner about a volume's working set. It
// carries only hints, so nodes that do not speak it work as before. From format level 7, the cursor is
// revisionCursor, and the two numbers in the response are the low and the high half of the revision of
// the list in the bucket. Below that level, they are a page of the hot lines. Integers are little-endian.
//
//	request   0 volume | 16 cursor u32
//	response  0 next cursor u32 | 4 count u32 | 8 count line numbers u32
const WarmProtocol = "warm-1"

const (
	warmRounds  = 10 // replication.Options.AskAgain (1 s) between two rounds
	warmTimeout = 30 * time.Second
	maxHotLines = 1 << 16
	firstPages  = 16 // of a hot list in one round, until the successor is warm; then one
	warmBatch   = 64 // requests in one write; they fit into any socket buffer

	revisionCursor = math.MaxUint32
)

type hotRequest struct {
	Volume uuid.UUID
	Cursor uint32
}

type hotList struct {
	next  uint32
	lines []uint32
}

func (l hotList) write(w io.Writer) error {
	return binary.Write(w, binary.LittleEndian, append([]uint32{l.next, uint32(len(l.lines))}, l.lines...))
}

func readHotList(r io.Reader) (hotList, error) {
	var header [2]uint32
	if err := binary.Read(r, binary.LittleEndian, &header); err != nil {
		return hotList{}, err
	}
	if header[1] > maxHotLines {
		return hotList{}, errGarbage
	}
	l := hotList{header[0], make([]uint32, header[1])}
	return l, binary.Read(r, binary.LittleEndian, l.lines)
}

// load caches what the response to a cursor names.
func (l hotList) load(ctx context.Context, v *cache.Volume, cursor uint32) (more bool, err error) {
	if cursor != revisionCursor {
		return v.Warm(ctx, l.lines)
	} else if len(l.lines) != 2 {
		return false, nil
	}
	return v.WarmWorkingSet(ctx, uint64(l.lines[0])|uint64(l.lines[1])<<32)
}

// warmth is the progress of a successor through a working set.
type warmth struct {
	epoch   uint64
	cursor  uint32
	listed  bool // the owner has listed one
	lacking bool // this pass has left out lines that a later one can fetch
	warm    bool // the last pass has not
}

// Warmed reports whether this node is a volume's successor, and caches its working set or as
// much of it as fits. It is false for a volume without one.
func (r *Replicator) Warmed(volume uuid.UUID) bool {
	all, c := r.warmth.Load(), r.cluster.State().Configuration(volume)
	if all == nil || c == nil {
		return false
	}
	w := (*all)[volume]
	return w.warm && w.listed && w.epoch == c.Epoch
}

// KeepWarm caches the working sets of the volumes whose designated successor this node is, and answers
// other successors, until the Replicator stops. It owns the stream, of WarmProtocol.
func (r *Replicator) KeepWarm(s *link.Stream, volumes func() []*cache.Volume) {
	r.serve(s, func(c net.Conn) { serveHotLists(c, volumes()) })
	r.done.Go(func() {
		var progress map[uuid.UUID]warmth
		for {
			select {
			case <-r.ctx.Done():
				return
			case <-time.After(warmRounds * r.opt.Protocol.AskAgain):
				progress = r.warm(s, volumes(), progress)
				r.warmth.Store(new(progress))
			}
		}
	})
}

func serveHotLists(c net.Conn, volumes []*cache.Volume) {
	defer c.Close()
	byID := make(map[uuid.UUID]*cache.Volume, len(volumes))
	for _, v := range volumes {
		byID[v.ID()] = v
	}
	for in, out := bufio.NewReader(c), bufio.NewWriter(c); ; {
		var req hotRequest
		if c.SetDeadline(time.Now().Add(warmTimeout)) != nil || binary.Read(in, binary.LittleEndian, &req) != nil {
			return
		}
		var l hotList
		if v := byID[req.Volume]; v != nil && req.Cursor == revisionCursor {
			if revision := v.WorkingSetRevision(); revision != 0 || v.HotBytes() > 0 { // a move must not wait for a list that no read will cause
				l.lines = []uint32{uint32(revision), uint32(revision >> 32)}
			}
		} else if v != nil {
			l.lines, l.next = v.HotLines(req.Cursor)
		}
		if l.write(out) != nil || in.Buffered() == 0 && out.Flush() != nil {
			return
		}
	}
}

// warm runs one round and returns the new progress.
func (r *Replicator) warm(s *link.Stream, volumes []*cache.Volume, before map[uuid.UUID]warmth) map[uuid.UUID]warmth {
	state, byOwner, progress := r.cluster.State(), map[uuid.UUID][]*cache.Volume{}, map[uuid.UUID]warmth{}
	for _, v := range volumes {
		c := state.Configuration(v.ID())
		if c == nil {
			continue
		}
		if v.SetCacheOwned(c.Owner == r.self); c.Owner == r.self {
			continue
		}
		if r.designated(state, c) != r.self {
			v.ExpireWarm()
			continue
		}
		w := before[v.ID()]
		if w.epoch != c.Epoch {
			w = warmth{epoch: c.Epoch}
		}
		if v.StoresWorkingSet() {
			w.cursor = revisionCursor
		}
		progress[v.ID()], byOwner[c.Owner] = w, append(byOwner[c.Owner], v)
	}
	for owner, volumes := range byOwner {
		for page := 0; page < firstPages && len(volumes) > 0; page++ {
			volumes = r.warmPage(s, owner, volumes, progress)
		}
	}
	return progress
}

// warmPage warms one page of each volume, and returns those that should go on to the next at once.
func (r *Replicator) warmPage(s *link.Stream, owner uuid.UUID, volumes []*cache.Volume, progress map[uuid.UUID]warmth) (cold []*cache.Volume) {
	lists, err := r.askHotLists(s, owner, volumes, progress)
	for i, l := range lists {
		v, w := volumes[i], progress[volumes[i].ID()]
		ctx, cancel := context.WithTimeout(r.ctx, warmTimeout)
		more, warmErr := l.load(ctx, v, w.cursor)
		cancel()
		w.listed, w.lacking = w.listed || len(l.lines) > 0, w.lacking || warmErr != nil
		switch {
		case w.cursor == revisionCursor:
			w.warm = !more && warmErr == nil
		case more:
			w.warm = false
		case l.next == 0:
			v.ExpireWarm()
			w.cursor, w.warm, w.lacking = 0, !w.lacking, false
		default:
			if w.cursor = l.next; !w.warm && warmErr == nil {
				cold = append(cold, v)
			}
		}
		progress[v.ID()], err = w, errors.Join(err, warmErr)
	}
	if err != nil {
		r.log.Debug("replicas not warmed", "owner", owner, "err", err)
	}
	return cold
}

// askHotLists returns the owner's list for each volume, up to the first error.
func (r *Replicator) askHotLists(s *link.Stream, owner uuid.UUID, volumes []*cache.Volume, progress map[uuid.UUID]warmth) (lists []hotList, err error) {
	c, err := s.Dial(r.ctx, owner)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(warmTimeout)); err != nil {
		return nil, err
	}
	in := bufio.NewReader(c)
	for batch := range slices.Chunk(volumes, warmBatch) {
		requests := make([]hotRequest, len(batch))
		for i, v := range batch {
			requests[i] = hotRequest{v.ID(), progress[v.ID()].cursor}
		}
		if err := binary.Write(c, binary.LittleEndian, requests); err != nil {
			return lists, err
		}
		for range batch {
			l, err := readHotList(in)
			if err != nil {
				return lists, err
			}
			lists = append(lists, l)
		}
	}
	return lists, nil
}
