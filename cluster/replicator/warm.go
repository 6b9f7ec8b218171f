package replicator

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/link"
)

// WarmProtocol names the stream on which replicas ask owners what is hot in their read caches. It
// carries only hints, so nodes that do not speak it work as before. Integers are little-endian.
//
//	request   0 volume | 16 cursor u32
//	response  0 next cursor u32 | 4 count u32 | 8 count line numbers u32
const WarmProtocol = "warm-1"

const (
	warmRounds  = 10 // replication.Options.AskAgain (1 s) between two rounds
	warmTimeout = 30 * time.Second
	maxHotLines = 1 << 16
	warmBatch   = 64 // requests in one write; they fit into any socket buffer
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

// KeepWarm makes the replicas among volumes cache what is hot on their owners, and answers the
// replicas on other nodes, until the Replicator stops. It owns the stream, of WarmProtocol.
func (r *Replicator) KeepWarm(s *link.Stream, volumes func() []*cache.Volume) {
	r.serve(s, func(c net.Conn) { serveHotLists(c, volumes()) })
	r.done.Go(func() {
		var cursors map[uuid.UUID]uint32
		for {
			select {
			case <-r.ctx.Done():
				return
			case <-time.After(warmRounds * r.opt.Protocol.AskAgain):
				cursors = r.warm(s, volumes(), cursors)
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
		if v := byID[req.Volume]; v != nil {
			l.lines, l.next = v.HotLines(req.Cursor)
		}
		if l.write(out) != nil || in.Buffered() == 0 && out.Flush() != nil {
			return
		}
	}
}

// warm runs one round and returns the cursors for the next.
func (r *Replicator) warm(s *link.Stream, volumes []*cache.Volume, cursors map[uuid.UUID]uint32) map[uuid.UUID]uint32 {
	state, byOwner, next := r.cluster.State(), map[uuid.UUID][]*cache.Volume{}, map[uuid.UUID]uint32{}
	for _, v := range volumes {
		if c := state.Configuration(v.ID()); c != nil && c.Owner != r.self {
			byOwner[c.Owner] = append(byOwner[c.Owner], v)
		}
	}
	for owner, volumes := range byOwner {
		lists, err := r.askHotLists(s, owner, volumes, cursors)
		for i, l := range lists {
			v := volumes[i]
			ctx, cancel := context.WithTimeout(r.ctx, warmTimeout)
			more, warmErr := v.Warm(ctx, l.lines)
			cancel()
			if more {
				l.next = cursors[v.ID()]
			}
			next[v.ID()], err = l.next, errors.Join(err, warmErr)
		}
		if err != nil {
			r.log.Debug("replicas not warmed", "owner", owner, "err", err)
		}
	}
	return next
}

// askHotLists returns the owner's list for each volume, up to the first error.
func (r *Replicator) askHotLists(s *link.Stream, owner uuid.UUID, volumes []*cache.Volume, cursors map[uuid.UUID]uint32) (lists []hotList, err error) {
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
			requests[i] = hotRequest{v.ID(), cursors[v.ID()]}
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
