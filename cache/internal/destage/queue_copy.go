package destage

// Records returns a copy of the queue.
func (d *Destager) Records() []Record {
	d.mu.Lock()
	defer d.mu.Unlock()
	recs := make([]Record, d.queue.len())
	for i := range recs {
		recs[i] = *d.queue.at(i)
	}
	return recs
}
