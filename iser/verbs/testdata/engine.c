// The engine carries out the posted requests. It holds the adapter's lock while it does.

#include "standin.h"

enum {
	DELAY_US = 50,         // strict mode: from a post until its data moves
	ROUND_TRIP_NS = 3000,  // timed mode: from the move until the completion
	STEP_BYTES = 32 << 10, // timed mode: a queue pair's turn ends after so much data
};

static pthread_cond_t work_posted = PTHREAD_COND_INITIALIZER;

// Completes the requests that were carried out, and are due.
static void complete_due(struct qp *q, int64_t now)
{
	struct queue *w = &q->send;
	while (w->completed != w->carried && w->due[w->completed & w->mask] <= now)
		complete(q, w, IBV_WC_SUCCESS, 0);
}

// Puts a queue pair into the error state, and flushes its requests.
void fail(struct qp *q)
{
	q->failed = true;
	complete_due(q, INT64_MAX);
	while (request_at(&q->send, q->send.completed))
		complete(q, &q->send, IBV_WC_WR_FLUSH_ERR, 0);
	while (request_at(&q->recv, q->recv.completed))
		complete(q, &q->recv, IBV_WC_WR_FLUSH_ERR, 0);
}

static struct request *next_receive(struct qp *q) { return request_at(&q->recv, q->recv.completed); }
static bool is_send(struct request *r) { return r->opcode == IBV_WR_SEND || r->opcode == IBV_WR_SEND_WITH_INV; }
static bool peer_responds(struct qp *q) { return q->peer && !q->peer->failed; }

static enum ibv_wc_status deliver(struct qp *to, struct request *r, size_t length)
{
	struct request *into = next_receive(to);
	REQUIRE(into, "a Send finds no receive");
	if (length > length_of(into)) {
		complete(to, &to->recv, IBV_WC_LOC_LEN_ERR, 0);
		return IBV_WC_REM_INV_REQ_ERR;
	}
	check_keys(to, into, IBV_ACCESS_LOCAL_WRITE);
	size_t offset = 0;
	for (int i = 0; i < r->elements; i++) {
		scatter(into, offset, (uint8_t *)r->sge[i].addr, r->sge[i].length);
		offset += r->sge[i].length;
	}
	complete(to, &to->recv, IBV_WC_SUCCESS, length);
	if (to->confirmation == RTU_LOST) {
		to->confirmation = EVENT_RAISED;
		eventfd_write(context.async_fd, 1);
	}
	return IBV_WC_SUCCESS;
}

static enum ibv_wc_status move_data(struct qp *q, struct request *r, size_t length)
{
	bool reads = r->opcode == IBV_WR_RDMA_READ;
	check_keys(q, r, reads ? IBV_ACCESS_LOCAL_WRITE : 0);
	REQUIRE(timed || sum_of(r) == r->sum, "the source changed before the request completed");
	if (!peer_responds(q))
		return IBV_WC_RETRY_EXC_ERR;
	if (is_send(r))
		return deliver(q->peer, r, length);
	if (length > 0 && !permits(q->peer, ~r->rkey, r->remote, length, reads ? IBV_ACCESS_REMOTE_READ : IBV_ACCESS_REMOTE_WRITE))
		return IBV_WC_REM_ACCESS_ERR;
	if (reads)
		scatter(r, 0, (uint8_t *)r->remote, length);
	else
		gather((uint8_t *)r->remote, r);
	return IBV_WC_SUCCESS;
}

// Carries out the next request of a queue pair, and adds its length to *moved. Returns whether that succeeded.
static bool carry_out(struct qp *q, size_t *moved)
{
	struct queue *w = &q->send;
	struct request *r = request_at(w, w->carried);
	if (!r)
		return false;
	if (timed && is_send(r) && peer_responds(q) && !next_receive(q->peer))
		return false; // an adapter would retry it too
	size_t length = length_of(r);
	enum ibv_wc_status status = move_data(q, r, length);
	if (status != IBV_WC_SUCCESS) {
		complete_due(q, INT64_MAX);
		complete(q, w, status, 0);
		fail(q);
		if (q->peer)
			fail(q->peer);
		return false;
	}
	w->due[w->carried++ & w->mask] = timed ? clock_ns(CLOCK_MONOTONIC) + ROUND_TRIP_NS : 0;
	*moved += length;
	return true;
}

// Strict mode: carries out and completes all posted requests.
void progress(void)
{
	size_t moved = 0;
	for (struct qp *q = qps; q; q = q->next)
		while (carry_out(q, &moved))
			complete_due(q, 0);
}

void wake_engine(void) { pthread_cond_signal(&work_posted); }

// The thread of strict mode.
void *run_engine(void *)
{
	for (;; usleep(DELAY_US)) {
		LOCKED;
		progress();
		await(&work_posted);
	}
	return NULL;
}

// Timed mode: completes what is due, gives each queue pair a turn, and then raises the interrupts.
void step_engine(int64_t now)
{
	if (adapter_is_wanted())
		return; // a spinning thread would starve the others
	LOCKED;
	for (struct qp *q = qps; q; q = q->next) {
		if (q->failed)
			fail(q);
		complete_due(q, now);
	}
	for (struct qp *q = qps; q; q = q->next)
		for (size_t moved = 0; moved < STEP_BYTES && carry_out(q, &moved);)
			continue;
	for (struct qp *q = qps; q; q = q->next) {
		interrupt(q->send.cq);
		interrupt(q->recv.cq);
	}
}
