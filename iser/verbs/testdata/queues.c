// Queue pairs, and the posting of requests.

#include "standin.h"

// Returns the request at a position that is not completed, or NULL if it has not been posted.
struct request *request_at(struct queue *w, uint32_t position)
{
	struct request *r = &w->ring[position & w->mask];
	return LOAD(r->sequence) == position + 1 ? r : NULL;
}

// Fills in the elements of the next request. The engine sees it after publish.
static struct request *prepare(struct queue *w, uint64_t id, struct ibv_sge *sge, uint32_t n, uint32_t most)
{
	REQUIRE(w->posted - LOAD(w->freed) < w->size, "work queue overrun");
	REQUIRE(n <= most, "too many elements");
	struct request *r = &w->ring[w->posted & w->mask];
	r->id = id;
	r->elements = n;
	for (uint32_t i = 0; i < n; i++) {
		REQUIRE(sge[i].length > 0, "an element of length 0 means 2 GiB");
		r->sge[i] = sge[i];
	}
	return r;
}

static void publish(struct queue *w, struct request *r) { STORE(r->sequence, ++w->posted); }

static bool supported(enum ibv_wr_opcode opcode)
{
	if (opcode == IBV_WR_SEND_WITH_INV)
		return timed;
	return opcode == IBV_WR_SEND || opcode == IBV_WR_RDMA_WRITE || opcode == IBV_WR_RDMA_READ;
}

static void copy_inline(struct qp *q, struct request *r)
{
	uint32_t length = length_of(r);
	REQUIRE(length <= q->cap.max_inline_data && r->opcode != IBV_WR_RDMA_READ, "the data cannot go inline");
	gather(r->data, r);
	r->sge[0] = (struct ibv_sge){.addr = (uintptr_t)r->data, .length = length};
	r->elements = 1;
}

int post_send(struct ibv_qp *qp, struct ibv_send_wr *wr, struct ibv_send_wr **)
{
	struct qp *q = (struct qp *)qp;
	QUEUE_LOCKED(&q->send);
	REQUIRE(q->connected, "the queue pair is not connected");
	for (; wr; wr = wr->next) {
		REQUIRE(supported(wr->opcode), "unsupported opcode");
		struct request *r = prepare(&q->send, wr->wr_id, wr->sg_list, wr->num_sge, q->cap.max_send_sge);
		r->opcode = wr->opcode;
		r->flags = wr->send_flags;
		r->remote = wr->wr.rdma.remote_addr;
		r->rkey = wr->wr.rdma.rkey;
		if (r->flags & IBV_SEND_INLINE)
			copy_inline(q, r);
		if (!timed)
			r->sum = sum_of(r);
		publish(&q->send, r);
	}
	if (timed)
		return 0; // the engine polls the ring
	if (q->failed)
		fail(q);
	wake_engine();
	return 0;
}

int post_recv(struct ibv_qp *qp, struct ibv_recv_wr *wr, struct ibv_recv_wr **)
{
	struct qp *q = (struct qp *)qp;
	QUEUE_LOCKED(&q->recv);
	for (; wr; wr = wr->next)
		publish(&q->recv, prepare(&q->recv, wr->wr_id, wr->sg_list, wr->num_sge, q->cap.max_recv_sge));
	if (!timed && q->failed)
		fail(q);
	return 0;
}

static void open_queue(struct queue *w, struct ibv_cq *cq, uint32_t size)
{
	w->size = size;
	w->mask = ring_mask(size);
	w->ring = allocate(w->mask + 1, sizeof *w->ring);
	w->due = allocate(w->mask + 1, sizeof *w->due);
	w->cq = (struct cq *)cq;
	w->cq->users++;
	pthread_spin_init(&w->lock, PTHREAD_PROCESS_PRIVATE);
}

static void close_queue(struct queue *w)
{
	discard_completions(w);
	w->cq->users--;
	free(w->ring);
	free(w->due);
}

struct ibv_qp *ibv_create_qp(struct ibv_pd *pd, struct ibv_qp_init_attr *attr)
{
	static uint32_t last_number;
	LOCKED;
	struct ibv_qp_cap c = attr->cap;
	REQUIRE(c.max_send_wr <= MAX_WR && c.max_recv_wr <= MAX_WR, "the queues are too long");
	REQUIRE(c.max_send_sge <= MAX_SGE && c.max_recv_sge <= MAX_SGE && c.max_inline_data <= MAX_INLINE, "the requests are too large");
	struct qp *q = NEW(struct qp);
	q->qp = (struct ibv_qp){.context = pd->context, .qp_context = attr->qp_context, .pd = pd, .qp_num = ++last_number};
	q->cap = c;
	open_queue(&q->send, attr->send_cq, c.max_send_wr);
	open_queue(&q->recv, attr->recv_cq, c.max_recv_wr);
	count_user(pd, 1);
	q->next = qps;
	qps = q;
	return &q->qp;
}

int ibv_modify_qp(struct ibv_qp *qp, struct ibv_qp_attr *attr, int mask)
{
	LOCKED;
	REQUIRE(mask == IBV_QP_STATE && attr->qp_state == IBV_QPS_ERR, "unsupported change");
	fail((struct qp *)qp);
	return 0;
}

int ibv_destroy_qp(struct ibv_qp *qp)
{
	LOCKED;
	struct qp *q = (struct qp *)qp, **link = &qps;
	await_acknowledgement(q);
	while (*link != q)
		link = &(*link)->next;
	*link = q->next;
	if (q->peer)
		q->peer->peer = NULL;
	if (q->id)
		q->id->qp = NULL;
	close_queue(&q->send);
	close_queue(&q->recv);
	count_user(qp->pd, -1);
	free(q);
	return 0;
}
