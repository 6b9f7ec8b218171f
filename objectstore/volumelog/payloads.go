package volumelog

// maxNotedUploads bounds the memory of notedUploads to 256 KiB. A trickle uploads as many in two days.
const maxNotedUploads = 1 << 15

// notedUploads has the sizes of consecutive objects that this node has put. Collection would otherwise
// read the header of each small compressed object, which doubles the requests of a trickle of writes.
type notedUploads struct {
	first Position
	sizes []uploadSizes // zero for an object that was not noted
}

type uploadSizes struct{ object, payload uint32 }

// NoteUpload saves a Collector that shares the cache the request for the header of a data object.
func (c *UsageCache) NoteUpload(h *Header) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u := &c.uploads
	if h.Epoch != u.first.Epoch || h.Seq >= u.first.Seq+maxNotedUploads {
		*u = notedUploads{first: h.Position()}
	}
	if h.Seq < u.first.Seq || len(h.FrameLengths) == 0 {
		return
	}
	i := int(h.Seq - u.first.Seq)
	u.sizes = append(u.sizes, make([]uploadSizes, max(0, i+1-len(u.sizes)))...)
	u.sizes[i] = uploadSizes{uint32(h.ObjectBytes()), uint32(h.PayloadBytes)}
}

// takeNotedUploads learns what it can of the objects without a request, and drops the notes up to there.
func (c *Collector) takeNotedUploads(objects []*StoredObject) {
	c.Cache.mu.Lock()
	defer c.Cache.mu.Unlock()
	u, used := &c.Cache.uploads, uint64(0)
	for _, o := range objects {
		// An object that is larger than a header block cannot be a fence.
		i := o.Position.Seq - u.first.Seq
		if o.Position.Epoch == u.first.Epoch && i < uint64(len(u.sizes)) && !o.Thinned && o.Size > HeaderBlock && o.Size == int64(u.sizes[i].object) {
			c.headers[o.Position] = headerFacts{listed: o.fingerprint(), data: true, payload: int64(u.sizes[i].payload)}
			used = max(used, i+1)
		}
	}
	u.first.Seq, u.sizes = u.first.Seq+used, u.sizes[used:]
}
