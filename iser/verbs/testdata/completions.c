// Completion queues and their channels.

#include "standin.h"

struct channel {
	struct ibv_comp_channel channel;
	struct cq *cq;
};

struct ibv_comp_channel *ibv_create_comp_channel(struct ibv_context *c)
{
	struct channel *h = NEW(struct channel);
	h->channel = (struct ibv_comp_channel){.context = c, .fd = new_descriptor()};
	return &h->channel;
}

int ibv_destroy_comp_channel(struct ibv_comp_channel *channel)
{
	LOCKED;
	REQUIRE(!((struct channel *)channel)->cq, "the channel is in use");
	close(channel->fd);
	free(channel);
	return 0;
}

struct ibv_cq *ibv_create_cq(struct ibv_context *c, int size, void *user, struct ibv_comp_channel *channel, int vector)
{
	REQUIRE(vector < c->num_comp_vectors, "no such vector");
	struct cq *q = NEW(struct cq);
	q->cq = (struct ibv_cq){.context = c, .channel = channel, .cq_context = user, .cqe = size};
	q->mask = ring_mask(size);
	q->ring = allocate(q->mask + 1, sizeof *q->ring);
	pthread_spin_init(&q->lock, PTHREAD_PROCESS_PRIVATE);
	if (channel)
		((struct channel *)channel)->cq = q;
	return &q->cq;
}

int ibv_destroy_cq(struct ibv_cq *cq)
{
	LOCKED;
	struct cq *q = (struct cq *)cq;
	REQUIRE(q->users == 0 && q->unacknowledged == 0, "the queue is in use, or has unacknowledged events");
	if (cq->channel)
		((struct channel *)cq->channel)->cq = NULL;
	free(q->ring);
	free(q);
	return 0;
}

int ibv_get_cq_event(struct ibv_comp_channel *channel, struct ibv_cq **cq, void **user)
{
	eventfd_t one;
	if (eventfd_read(channel->fd, &one))
		return -1;
	struct cq *q = ((struct channel *)channel)->cq;
	q->unacknowledged++;
	*cq = &q->cq;
	*user = q->cq.cq_context;
	return 0;
}

void ibv_ack_cq_events(struct ibv_cq *cq, unsigned n) { ((struct cq *)cq)->unacknowledged -= n; }

const char *ibv_wc_status_str(enum ibv_wc_status) { return "work request failed"; }

static enum ibv_wc_opcode opcode_of(struct qp *q, struct queue *w, struct request *r)
{
	if (!timed)
		return 255;
	if (w == &q->recv)
		return IBV_WC_RECV;
	switch (r->opcode) {
	case IBV_WR_RDMA_READ:
		return IBV_WC_RDMA_READ;
	case IBV_WR_RDMA_WRITE:
		return IBV_WC_RDMA_WRITE;
	default:
		return IBV_WC_SEND;
	}
}

// Ends the oldest request of a queue.
void complete(struct qp *q, struct queue *w, enum ibv_wc_status status, uint32_t bytes)
{
	struct request *r = request_at(w, w->completed);
	struct cq *c = w->cq;
	if (w->carried == w->completed)
		w->carried++;
	w->completed++;
	if (w == &q->send && status == IBV_WC_SUCCESS && !(r->flags & IBV_SEND_SIGNALED))
		return;

	// Reading the head for every completion would take its cache line from the poller.
	uint32_t size = c->cq.cqe;
	if (c->tail - c->known_head == size)
		c->known_head = LOAD(c->head);
	REQUIRE(c->tail - c->known_head < size, "completion queue overrun");
	struct completion *entry = &c->ring[c->tail++ & c->mask];
	entry->wc = (struct ibv_wc){.wr_id = r->id, .status = status, .opcode = opcode_of(q, w, r), .byte_len = bytes, .qp_num = q->qp.qp_num};
	entry->queue = w;
	entry->position = w->completed;
	STORE(entry->sequence, c->tail);
	if (!timed)
		interrupt(c);
}

// Makes the channel readable if the queue is armed and has completions.
void interrupt(struct cq *c)
{
	if (LOAD(c->armed) && LOAD(c->head) != c->tail) {
		STORE(c->armed, false);
		eventfd_write(c->cq.channel->fd, 1);
	}
}

// Discards the completions of a queue that were not polled, as mlx5 does. The caller holds the
// adapter's lock, which excludes polls only in strict mode.
void discard_completions(struct queue *w)
{
	struct cq *c = w->cq;
	pthread_spin_lock(&c->lock);
	for (uint32_t i = c->head; i != c->tail; i++)
		if (c->ring[i & c->mask].queue == w)
			c->ring[i & c->mask].queue = NULL;
	pthread_spin_unlock(&c->lock);
}

int poll_cq(struct ibv_cq *cq, int most, struct ibv_wc *wc)
{
	struct cq *c = (struct cq *)cq;
	QUEUE_LOCKED(c);
	int n = 0;
	for (uint32_t head = LOAD(c->head); n < most; head++) {
		struct completion *entry = &c->ring[head & c->mask];
		if (LOAD(entry->sequence) != head + 1)
			break;
		if (entry->queue) {
			STORE(entry->queue->freed, entry->position);
			wc[n++] = entry->wc;
		}
		STORE(c->head, head + 1);
	}
	return n;
}

int arm(struct ibv_cq *cq, int)
{
	struct cq *c = (struct cq *)cq;
	QUEUE_LOCKED(c);
	if (!timed) {
		STORE(c->armed, false);
		progress();
	}
	STORE(c->armed, true);
	return 0;
}
