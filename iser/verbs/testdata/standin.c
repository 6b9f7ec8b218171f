// A stand-in for librdmacm and libibverbs: one RoCE adapter whose connections all end in the calling
// process. It uses no network. TestStandInAdapter builds it as librdmacm.so.1.
//
// It is stricter than hardware, and aborts the process at the first violation:
//   - Local keys are checked when the data moves, which is after the post has returned. The source
//     of a request must not change in between.
//   - Queues have exactly the requested sizes. A slot is free once a completion has been polled.
//   - A Send must find a receive.
//   - Arming first completes all pending work without an event, so a caller that does not poll again
//     after arming hangs.
//   - Objects must be destroyed in order, with all events acknowledged.
// A bad remote key or a short receive fails the connection, as on hardware.
// If the private data of rdma_accept contains LOSE_RTU, the client's confirmation is lost for good.

#define _GNU_SOURCE
#include <errno.h>
#include <infiniband/verbs.h>
#include <pthread.h>
#include <rdma/rdma_cma.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#undef ibv_reg_mr

#define LOSE_RTU "lose the RTU"

enum { MAX_SGE = 30, MAX_INLINE = 220, MAX_WR = 32768, MAX_READS = 16, MAX_REGIONS = 4096, MAX_PRIVATE = 196, DELAY_US = 50 };

#define REQUIRE(condition, what) \
	do { \
		if (!(condition)) { \
			fprintf(stderr, "stand-in adapter: violation in %s: %s\n", __func__, what); \
			abort(); \
		} \
	} while (0)

// One lock guards everything. LOCKED holds it until the function returns.
static pthread_mutex_t mu = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t work_posted = PTHREAD_COND_INITIALIZER;
static pthread_cond_t event_acknowledged = PTHREAD_COND_INITIALIZER;
static void unlock(int *unused) { pthread_mutex_unlock(&mu); }
#define LOCKED __attribute__((cleanup(unlock))) int locked = pthread_mutex_lock(&mu)
#define NEW(type) ((type *)calloc(1, sizeof(type)))

struct domain {
	struct ibv_pd pd;
	int users;
};

struct region {
	struct ibv_mr mr;
	int access;
};

struct request {
	struct ibv_send_wr wr; // of a receive, only wr_id and num_sge
	struct ibv_sge sge[MAX_SGE];
	uint8_t data[MAX_INLINE];
	uint64_t sum;
};

// Requests before done have been carried out, and those before freed have given up their slots.
struct queue {
	struct request *ring;
	struct cq *cq;
	uint32_t size, posted, done, freed;
};

struct completion {
	struct ibv_wc wc;
	struct queue *queue; // NULL once its queue pair is destroyed
	uint32_t position;
};

struct channel {
	struct ibv_comp_channel channel;
	struct cq *cq;
};

struct cq {
	struct ibv_cq cq;
	struct completion *ring;
	uint32_t head, tail, unacknowledged, users;
	bool armed;
};

struct qp {
	struct ibv_qp qp;
	struct ibv_qp_cap cap;
	struct queue send, recv;
	struct qp *peer, *next;
	struct id *id;
	bool connected, failed;
	// The way from a lost RTU to IBV_EVENT_COMM_EST and rdma_notify.
	enum { CONFIRMED, RTU_LOST, EVENT_RAISED, EVENT_READ, EVENT_ACKNOWLEDGED } confirmation;
};

// IDs are never freed, because events may still name them.
struct id {
	struct rdma_cm_id id;
	struct id *peer, *next_listener;
	struct qp *qp;
	bool established;
};

struct event {
	struct rdma_cm_event event;
	uint8_t data[MAX_PRIVATE];
	struct event *next;
};

static struct ibv_device device = {.node_type = IBV_NODE_CA, .transport_type = IBV_TRANSPORT_IB, .name = "standin0", .dev_name = "."};
static struct ibv_context context;
static struct region *regions[MAX_REGIONS]; // by key, modulo the length
static struct qp *qps;
static struct id *listeners;
static struct event *events;
static struct rdma_event_channel event_channel;
static uint32_t last_key, last_qp;
static uint16_t last_port = 20000;

static int new_descriptor(void) { return eventfd(0, EFD_SEMAPHORE | EFD_CLOEXEC); }

static int refuse(int error)
{
	errno = error;
	return -1;
}

// Memory

struct ibv_pd *ibv_alloc_pd(struct ibv_context *c)
{
	struct domain *d = NEW(struct domain);
	d->pd.context = c;
	return &d->pd;
}

int ibv_dealloc_pd(struct ibv_pd *pd)
{
	LOCKED;
	if (((struct domain *)pd)->users > 0)
		return EBUSY;
	free(pd);
	return 0;
}

struct ibv_mr *ibv_reg_mr(struct ibv_pd *pd, void *addr, size_t length, int access)
{
	LOCKED;
	REQUIRE(length > 0, "empty region");
	REQUIRE(!(access & IBV_ACCESS_REMOTE_WRITE) || access & IBV_ACCESS_LOCAL_WRITE, "remote write access without local");
	for (int tries = 0; regions[++last_key % MAX_REGIONS]; tries++)
		REQUIRE(tries < MAX_REGIONS, "too many regions");
	struct region *r = regions[last_key % MAX_REGIONS] = NEW(struct region);
	*r = (struct region){{.context = pd->context, .pd = pd, .addr = addr, .length = length, .lkey = last_key, .rkey = ~last_key}, access};
	((struct domain *)pd)->users++;
	return &r->mr;
}

int ibv_dereg_mr(struct ibv_mr *mr)
{
	LOCKED;
	regions[mr->lkey % MAX_REGIONS] = NULL;
	((struct domain *)mr->pd)->users--;
	free(mr);
	return 0;
}

static bool permits(struct qp *q, uint32_t lkey, uint64_t addr, uint64_t length, int access)
{
	struct region *r = regions[lkey % MAX_REGIONS];
	if (!r || r->mr.lkey != lkey || r->mr.pd != q->qp.pd || (r->access & access) != access)
		return false;
	return length <= r->mr.length && addr - (uintptr_t)r->mr.addr <= r->mr.length - length;
}

static size_t length_of(struct request *r)
{
	size_t n = 0;
	for (int i = 0; i < r->wr.num_sge; i++)
		n += r->sge[i].length;
	return n;
}

static void check_keys(struct qp *q, struct request *r, int access)
{
	for (int i = 0; i < r->wr.num_sge && !(r->wr.send_flags & IBV_SEND_INLINE); i++)
		REQUIRE(permits(q, r->sge[i].lkey, r->sge[i].addr, r->sge[i].length, access), "bad local key");
}

// Samples each sector of a request's source.
static uint64_t sum_of(struct request *r)
{
	uint64_t sum = 0;
	for (int i = 0; i < r->wr.num_sge && r->wr.opcode != IBV_WR_RDMA_READ; i++)
		for (uint32_t at = 0; at < r->sge[i].length; at += 127)
			sum = sum * 31 + ((uint8_t *)r->sge[i].addr)[at];
	return sum;
}

static void gather(uint8_t *to, struct request *r)
{
	for (int i = 0; i < r->wr.num_sge; to += r->sge[i++].length)
		memcpy(to, (void *)r->sge[i].addr, r->sge[i].length);
}

static void scatter(struct request *r, uint8_t *from, size_t left)
{
	for (int i = 0; left > 0; i++) {
		size_t n = left < r->sge[i].length ? left : r->sge[i].length;
		memcpy((void *)r->sge[i].addr, from, n);
		from += n, left -= n;
	}
}

// Completion queues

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
	struct cq *q = ((struct channel *)channel)->cq = NEW(struct cq);
	q->cq = (struct ibv_cq){.context = c, .channel = channel, .cqe = size};
	q->ring = calloc(size, sizeof *q->ring);
	return &q->cq;
}

int ibv_destroy_cq(struct ibv_cq *cq)
{
	LOCKED;
	struct cq *q = (struct cq *)cq;
	REQUIRE(q->users == 0 && q->unacknowledged == 0, "the queue is in use, or has unacknowledged events");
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
	LOCKED;
	struct cq *q = ((struct channel *)channel)->cq;
	q->unacknowledged++;
	*cq = &q->cq;
	return 0;
}

void ibv_ack_cq_events(struct ibv_cq *cq, unsigned n)
{
	LOCKED;
	((struct cq *)cq)->unacknowledged -= n;
}

static struct request *oldest(struct queue *w) { return &w->ring[w->done % w->size]; }

// Ends the oldest request of a queue. A completion has no valid opcode, as after an error.
static void complete(struct qp *q, struct queue *w, enum ibv_wc_status status, uint32_t bytes)
{
	struct request *r = oldest(w);
	struct cq *c = w->cq;
	w->done++;
	if (w == &q->send && status == IBV_WC_SUCCESS && !(r->wr.send_flags & IBV_SEND_SIGNALED))
		return;
	REQUIRE(c->tail - c->head < (uint32_t)c->cq.cqe, "completion queue overrun");
	struct ibv_wc wc = {.wr_id = r->wr.wr_id, .status = status, .opcode = 255, .byte_len = bytes, .qp_num = q->qp.qp_num};
	c->ring[c->tail++ % c->cq.cqe] = (struct completion){wc, w, w->done};
	if (c->armed)
		eventfd_write(c->cq.channel->fd, 1);
	c->armed = false;
}

static int poll_cq(struct ibv_cq *cq, int most, struct ibv_wc *wc)
{
	LOCKED;
	struct cq *q = (struct cq *)cq;
	int n = 0;
	while (n < most && q->head != q->tail) {
		struct completion *c = &q->ring[q->head++ % cq->cqe];
		if (c->queue) {
			c->queue->freed = c->position;
			wc[n++] = c->wc;
		}
	}
	return n;
}

// Moving data

static void fail(struct qp *q)
{
	q->failed = true;
	while (q->send.done != q->send.posted)
		complete(q, &q->send, IBV_WC_WR_FLUSH_ERR, 0);
	while (q->recv.done != q->recv.posted)
		complete(q, &q->recv, IBV_WC_WR_FLUSH_ERR, 0);
}

static enum ibv_wc_status deliver(struct qp *to, struct request *r, size_t length)
{
	REQUIRE(to->recv.done != to->recv.posted, "a Send finds no receive");
	struct request *into = oldest(&to->recv);
	if (length > length_of(into)) {
		complete(to, &to->recv, IBV_WC_LOC_LEN_ERR, 0);
		return IBV_WC_REM_INV_REQ_ERR;
	}
	check_keys(to, into, IBV_ACCESS_LOCAL_WRITE);
	uint8_t *message = malloc(length);
	gather(message, r);
	scatter(into, message, length);
	free(message);
	complete(to, &to->recv, IBV_WC_SUCCESS, length);
	if (to->confirmation == RTU_LOST) {
		to->confirmation = EVENT_RAISED;
		eventfd_write(context.async_fd, 1);
	}
	return IBV_WC_SUCCESS;
}

static enum ibv_wc_status carry_out(struct qp *q, struct request *r)
{
	bool reads = r->wr.opcode == IBV_WR_RDMA_READ;
	size_t length = length_of(r);
	check_keys(q, r, reads ? IBV_ACCESS_LOCAL_WRITE : 0);
	REQUIRE(sum_of(r) == r->sum, "the source changed before the request completed");
	if (!q->peer || q->peer->failed)
		return IBV_WC_RETRY_EXC_ERR;
	if (r->wr.opcode == IBV_WR_SEND)
		return deliver(q->peer, r, length);
	uint64_t remote = r->wr.wr.rdma.remote_addr;
	if (length > 0 && !permits(q->peer, ~r->wr.wr.rdma.rkey, remote, length, reads ? IBV_ACCESS_REMOTE_READ : IBV_ACCESS_REMOTE_WRITE))
		return IBV_WC_REM_ACCESS_ERR;
	if (reads)
		scatter(r, (uint8_t *)remote, length);
	else
		gather((uint8_t *)remote, r);
	return IBV_WC_SUCCESS;
}

// Carries out all posted requests.
static void progress(void)
{
	for (struct qp *q = qps; q; q = q->next)
		while (q->send.done != q->send.posted) {
			enum ibv_wc_status status = carry_out(q, oldest(&q->send));
			complete(q, &q->send, status, 0);
			if (status != IBV_WC_SUCCESS) {
				fail(q);
				if (q->peer)
					fail(q->peer);
			}
		}
}

static void *engine(void *unused)
{
	for (LOCKED;;) {
		progress();
		pthread_cond_wait(&work_posted, &mu);
		pthread_mutex_unlock(&mu);
		usleep(DELAY_US);
		pthread_mutex_lock(&mu);
	}
	return NULL;
}

static int arm(struct ibv_cq *cq, int solicited_only)
{
	LOCKED;
	struct cq *q = (struct cq *)cq;
	q->armed = false;
	progress();
	q->armed = true;
	return 0;
}

// Queue pairs

static struct request *push(struct queue *w, struct ibv_sge *sge, int n, int most)
{
	REQUIRE(w->posted - w->freed < w->size, "work queue overrun");
	REQUIRE(n <= most, "too many elements");
	struct request *r = &w->ring[w->posted++ % w->size];
	for (int i = 0; i < n; i++) {
		REQUIRE(sge[i].length > 0, "an element of length 0 means 2 GiB");
		r->sge[i] = sge[i];
	}
	return r;
}

static int post_send(struct ibv_qp *qp, struct ibv_send_wr *wr, struct ibv_send_wr **bad)
{
	LOCKED;
	struct qp *q = (struct qp *)qp;
	REQUIRE(q->connected, "the queue pair is not connected");
	for (; wr; wr = wr->next) {
		REQUIRE(wr->opcode == IBV_WR_SEND || wr->opcode == IBV_WR_RDMA_WRITE || wr->opcode == IBV_WR_RDMA_READ, "unsupported opcode");
		struct request *r = push(&q->send, wr->sg_list, wr->num_sge, q->cap.max_send_sge);
		r->wr = *wr;
		if (wr->send_flags & IBV_SEND_INLINE) {
			uint32_t length = length_of(r);
			REQUIRE(length <= q->cap.max_inline_data && wr->opcode != IBV_WR_RDMA_READ, "the data cannot go inline");
			gather(r->data, r);
			r->sge[0] = (struct ibv_sge){.addr = (uintptr_t)r->data, .length = length};
			r->wr.num_sge = 1;
		}
		r->sum = sum_of(r);
	}
	if (q->failed)
		fail(q);
	return pthread_cond_signal(&work_posted);
}

static int post_recv(struct ibv_qp *qp, struct ibv_recv_wr *wr, struct ibv_recv_wr **bad)
{
	LOCKED;
	struct qp *q = (struct qp *)qp;
	for (; wr; wr = wr->next)
		push(&q->recv, wr->sg_list, wr->num_sge, q->cap.max_recv_sge)->wr = (struct ibv_send_wr){.wr_id = wr->wr_id, .num_sge = wr->num_sge};
	if (q->failed)
		fail(q);
	return 0;
}

static void open_queue(struct queue *w, struct ibv_cq *cq, uint32_t size)
{
	*w = (struct queue){.ring = calloc(size, sizeof *w->ring), .cq = (struct cq *)cq, .size = size};
	w->cq->users++;
}

// Discards the completions that were not polled, as mlx5 does.
static void close_queue(struct queue *w)
{
	for (int i = 0; i < w->cq->cq.cqe; i++)
		if (w->cq->ring[i].queue == w)
			w->cq->ring[i].queue = NULL;
	w->cq->users--;
	free(w->ring);
}

struct ibv_qp *ibv_create_qp(struct ibv_pd *pd, struct ibv_qp_init_attr *attr)
{
	LOCKED;
	struct ibv_qp_cap c = attr->cap;
	REQUIRE(c.max_send_wr <= MAX_WR && c.max_recv_wr <= MAX_WR, "the queues are too long");
	REQUIRE(c.max_send_sge <= MAX_SGE && c.max_recv_sge <= MAX_SGE && c.max_inline_data <= MAX_INLINE, "the requests are too large");
	struct qp *q = NEW(struct qp);
	*q = (struct qp){.qp = {.context = pd->context, .pd = pd, .qp_num = ++last_qp}, .cap = c, .next = qps};
	open_queue(&q->send, attr->send_cq, c.max_send_wr);
	open_queue(&q->recv, attr->recv_cq, c.max_recv_wr);
	((struct domain *)pd)->users++;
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
	while (q->confirmation == EVENT_READ)
		pthread_cond_wait(&event_acknowledged, &mu);
	while (*link != q)
		link = &(*link)->next;
	*link = q->next;
	if (q->peer)
		q->peer->peer = NULL;
	if (q->id)
		q->id->qp = NULL;
	close_queue(&q->send);
	close_queue(&q->recv);
	((struct domain *)qp->pd)->users--;
	free(q);
	return 0;
}

// The device

struct rdma_event_channel *rdma_create_event_channel(void)
{
	LOCKED;
	REQUIRE(!context.device, "a second event channel");
	context = (struct ibv_context){
		.device = &device, .async_fd = new_descriptor(), .cmd_fd = new_descriptor(), .num_comp_vectors = 4,
		.ops = {.poll_cq = poll_cq, .req_notify_cq = arm, .post_send = post_send, .post_recv = post_recv},
	};
	event_channel.fd = new_descriptor();

	// Go's signal handlers must not run on the engine's thread.
	sigset_t all, before;
	pthread_t thread;
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before);
	pthread_create(&thread, NULL, engine, NULL);
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	return &event_channel;
}

struct ibv_context **rdma_get_devices(int *n)
{
	static struct ibv_context *list[] = {&context, NULL};
	*n = 1;
	return list;
}

int ibv_query_device(struct ibv_context *c, struct ibv_device_attr *attr)
{
	*attr = (struct ibv_device_attr){
		.max_qp_wr = MAX_WR, .max_sge = MAX_SGE, .max_sge_rd = MAX_SGE, .max_cqe = 1 << 22,
		.max_qp_rd_atom = MAX_READS, .max_qp_init_rd_atom = MAX_READS,
	};
	return 0;
}

int ibv_get_async_event(struct ibv_context *c, struct ibv_async_event *e)
{
	LOCKED;
	for (eventfd_t one; eventfd_read(c->async_fd, &one) == 0;)
		for (struct qp *q = qps; q; q = q->next)
			if (q->confirmation == EVENT_RAISED) {
				q->confirmation = EVENT_READ;
				*e = (struct ibv_async_event){.element.qp = &q->qp, .event_type = IBV_EVENT_COMM_EST};
				return 0;
			}
	return -1;
}

void ibv_ack_async_event(struct ibv_async_event *e)
{
	LOCKED;
	((struct qp *)e->element.qp)->confirmation = EVENT_ACKNOWLEDGED;
	pthread_cond_broadcast(&event_acknowledged);
}

void rdma_destroy_event_channel(struct rdma_event_channel *channel) {}
void rdma_free_devices(struct ibv_context **list) {}
const char *ibv_wc_status_str(enum ibv_wc_status status) { return "work request failed"; }
const char *rdma_event_str(enum rdma_cm_event_type type) { return "connection event"; }

// The connection manager

// Queues an event. Private data is padded with zeros to size bytes, as on InfiniBand.
static struct rdma_cm_event *notify(struct id *to, enum rdma_cm_event_type type, struct rdma_conn_param *p, int size)
{
	struct event *e = NEW(struct event), **link = &events;
	e->event = (struct rdma_cm_event){.id = &to->id, .event = type};
	if (p) {
		REQUIRE(p->private_data_len <= size, "too much private data");
		REQUIRE(p->responder_resources <= MAX_READS && p->initiator_depth <= MAX_READS, "too many RDMA Reads");
		memcpy(e->data, p->private_data, p->private_data_len);
		e->event.param.conn = (struct rdma_conn_param){
			.private_data = e->data, .private_data_len = size,
			.responder_resources = p->initiator_depth, .initiator_depth = p->responder_resources,
		};
	}
	while (*link)
		link = &(*link)->next;
	*link = e;
	eventfd_write(event_channel.fd, 1);
	return &e->event;
}

int rdma_get_cm_event(struct rdma_event_channel *channel, struct rdma_cm_event **event)
{
	eventfd_t one;
	if (eventfd_read(channel->fd, &one))
		return -1;
	LOCKED;
	*event = &events->event;
	events = events->next;
	return 0;
}

int rdma_ack_cm_event(struct rdma_cm_event *event)
{
	free(event);
	return 0;
}

int rdma_create_id(struct rdma_event_channel *channel, struct rdma_cm_id **id, void *user, enum rdma_port_space space)
{
	*id = &NEW(struct id)->id;
	return 0;
}

static void attach(struct rdma_cm_id *id, struct sockaddr_in local)
{
	if (local.sin_port == 0)
		local.sin_port = htons(++last_port);
	id->verbs = &context;
	id->port_num = 1;
	id->route.addr.src_sin = local;
}

int rdma_bind_addr(struct rdma_cm_id *id, struct sockaddr *address)
{
	LOCKED;
	if (address->sa_family != AF_INET)
		return refuse(ENODEV);
	attach(id, *(struct sockaddr_in *)address);
	return 0;
}

int rdma_listen(struct rdma_cm_id *id, int backlog)
{
	LOCKED;
	((struct id *)id)->next_listener = listeners;
	listeners = (struct id *)id;
	return 0;
}

int rdma_resolve_addr(struct rdma_cm_id *id, struct sockaddr *from, struct sockaddr *to, int timeout)
{
	LOCKED;
	id->route.addr.dst_sin = *(struct sockaddr_in *)to;
	attach(id, (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = id->route.addr.dst_sin.sin_addr});
	notify((struct id *)id, RDMA_CM_EVENT_ADDR_RESOLVED, NULL, 0);
	return 0;
}

int rdma_resolve_route(struct rdma_cm_id *id, int timeout)
{
	LOCKED;
	notify((struct id *)id, RDMA_CM_EVENT_ROUTE_RESOLVED, NULL, 0);
	return 0;
}

int rdma_create_qp(struct rdma_cm_id *id, struct ibv_pd *pd, struct ibv_qp_init_attr *attr)
{
	struct qp *q = (struct qp *)ibv_create_qp(pd, attr);
	LOCKED;
	id->qp = &q->qp;
	q->id = (struct id *)id;
	q->id->qp = q;
	return 0;
}

int rdma_connect(struct rdma_cm_id *id, struct rdma_conn_param *p)
{
	LOCKED;
	struct id *client = (struct id *)id, *l = listeners;
	while (l && l->id.route.addr.src_sin.sin_port != id->route.addr.dst_sin.sin_port)
		l = l->next_listener;
	if (!l) {
		notify(client, RDMA_CM_EVENT_REJECTED, NULL, 0);
		return 0;
	}
	struct id *server = client->peer = NEW(struct id);
	server->peer = client;
	attach(&server->id, l->id.route.addr.src_sin);
	server->id.route.addr.dst_sin = id->route.addr.src_sin;
	notify(server, RDMA_CM_EVENT_CONNECT_REQUEST, p, 56)->listen_id = &l->id;
	return 0;
}

int rdma_accept(struct rdma_cm_id *id, struct rdma_conn_param *p)
{
	LOCKED;
	struct id *server = (struct id *)id, *client = server->peer;
	if (!client || !client->qp)
		return refuse(ECONNRESET);
	server->qp->peer = client->qp, client->qp->peer = server->qp;
	server->established = client->established = server->qp->connected = client->qp->connected = true;
	notify(client, RDMA_CM_EVENT_ESTABLISHED, p, MAX_PRIVATE);
	if (memmem(p->private_data, p->private_data_len, LOSE_RTU, strlen(LOSE_RTU)))
		server->qp->confirmation = RTU_LOST;
	else
		notify(server, RDMA_CM_EVENT_ESTABLISHED, NULL, 0);
	return 0;
}

int rdma_notify(struct rdma_cm_id *cm_id, enum ibv_event_type event)
{
	LOCKED;
	struct id *id = (struct id *)cm_id;
	REQUIRE(event == IBV_EVENT_COMM_EST && id->qp && id->qp->confirmation >= EVENT_READ, "the queue pair had no such event");
	notify(id, RDMA_CM_EVENT_ESTABLISHED, NULL, 0);
	return 0;
}

// Tells the peer that the connection has ended, or will not be made.
static void part(struct id *id, struct rdma_conn_param *reason)
{
	if (id->peer) {
		notify(id->peer, id->established ? RDMA_CM_EVENT_DISCONNECTED : RDMA_CM_EVENT_REJECTED, reason, 148);
		id->peer->peer = NULL;
		id->peer = NULL;
	}
}

int rdma_reject(struct rdma_cm_id *id, const void *data, uint8_t length)
{
	LOCKED;
	part((struct id *)id, &(struct rdma_conn_param){.private_data = data, .private_data_len = length});
	return 0;
}

int rdma_disconnect(struct rdma_cm_id *cm_id)
{
	LOCKED;
	struct id *id = (struct id *)cm_id;
	if (!id->established)
		return refuse(EINVAL);
	if (id->qp)
		fail(id->qp);
	part(id, NULL);
	return 0;
}

int rdma_destroy_id(struct rdma_cm_id *cm_id)
{
	LOCKED;
	struct id *id = (struct id *)cm_id, **link = &listeners;
	REQUIRE(!id->qp, "the ID still has its queue pair");
	while (*link && *link != id)
		link = &(*link)->next_listener;
	if (*link)
		*link = id->next_listener;
	part(id, NULL);
	return 0;
}
