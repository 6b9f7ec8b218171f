package journal

import "runtime"

// teller tells of one batch while the next one is written. It belongs to who commits; tellLoop works for it.
type teller struct {
	batches chan []*Entry // buffered; closed when the committer ends
	told    chan struct{} // buffered: the batch was told
	working bool
	spare   []*Entry // for the batch after the one that is told
}

// wait returns when everything that was synced has been told. Only the committer leaves something to be waited for: a leader finds nothing.
func (t *teller) wait() {
	if t.working {
		<-t.told
		t.working = false
	}
}

// report tells of the committer's batch, or lets it be told if there is something to write meanwhile.
func (j *Journal) report() {
	j.teller.wait()
	j.mu.Lock()
	work := j.workLocked()
	j.mu.Unlock()
	if work {
		j.teller.working = true
		j.teller.batches <- j.batch
		j.batch, j.teller.spare = j.teller.spare, j.batch
		return
	}
	many := len(j.batch) > 1
	j.tell(j.batch)
	if many {
		// Those who were told begin their next entries before it is decided whether there is anything to do.
		runtime.Gosched()
	}
}

// tell tells everyone concerned that a batch is durable.
func (j *Journal) tell(batch []*Entry) {
	j.assertReportable(batch)
	j.kept.add(batch)
	j.opts.Sink.Synced(batch)
	clear(batch)
}

func (j *Journal) tellLoop() {
	for batch := range j.teller.batches {
		j.tell(batch)
		j.teller.told <- struct{}{}
	}
}
