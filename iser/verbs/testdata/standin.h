// The objects of the stand-in adapter. standin.c describes it.
#pragma once

#define _GNU_SOURCE
#include <errno.h>
#include <infiniband/verbs.h>
#include <pthread.h>
#include <rdma/rdma_cma.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#undef ibv_reg_mr

// The library exports only what rdma-core's headers declare.
#pragma GCC visibility push(hidden)

enum { MAX_SGE = 30, MAX_INLINE = 220, MAX_WR = 32768, MAX_READS = 16, CACHE_LINE = 64 };

#define REQUIRE(condition, what) \
	do { \
		if (!(condition)) { \
			fprintf(stderr, "stand-in adapter: violation in %s: %s\n", __func__, what); \
			abort(); \
		} \
	} while (0)

#define NEW(type) ((type *)allocate(1, sizeof(type)))
#define LOAD(x) atomic_load_explicit(&(x), memory_order_acquire)
#define STORE(x, value) atomic_store_explicit(&(x), value, memory_order_release)

// OWN_LINE separates the fields that callers write from those that the engine writes.
#define OWN_LINE _Alignas(CACHE_LINE)

// LOCKED holds the adapter's lock until the end of the block. It guards all that is not atomic.
#define LOCKED __attribute__((cleanup(unlock_adapter))) int locked = lock_adapter()

// QUEUE_LOCKED guards a post or a poll until the end of the block. In timed mode it takes only the
// queue's spin lock, as drivers do, so that a caller never waits for the engine.
#define QUEUE_LOCKED(q) __attribute__((cleanup(unlock_queue))) pthread_spinlock_t *queue_lock = lock_queue(&(q)->lock)

// An entry of a ring is valid once its sequence number is its position plus one.
struct request {
	OWN_LINE _Atomic uint32_t sequence;
	enum ibv_wr_opcode opcode;
	uint32_t flags, rkey;
	uint64_t id, remote;
	uint64_t sum; // of the source, in strict mode
	int elements;
	struct ibv_sge sge[MAX_SGE];
	uint8_t data[MAX_INLINE];
};

// A request is posted, carried out, completed, and freed when its completion is polled.
struct queue {
	struct request *ring;
	int64_t *due; // when each request that was carried out completes
	struct cq *cq;
	uint32_t size, mask;

	OWN_LINE pthread_spinlock_t lock;
	uint32_t posted;
	_Atomic uint32_t freed;

	OWN_LINE uint32_t carried, completed;
};

struct completion {
	OWN_LINE _Atomic uint32_t sequence;
	uint32_t position;   // of the next request in its queue
	struct queue *queue; // NULL once its queue pair is destroyed
	struct ibv_wc wc;
};

struct cq {
	struct ibv_cq cq;
	struct completion *ring;
	uint32_t mask, users;

	OWN_LINE pthread_spinlock_t lock;
	_Atomic uint32_t head, unacknowledged;

	OWN_LINE atomic_bool armed;

	OWN_LINE uint32_t tail, known_head;
};

struct qp {
	struct ibv_qp qp;
	struct ibv_qp_cap cap;
	struct qp *peer, *next;
	struct id *id;
	atomic_bool connected;
	bool failed;
	// The way from a lost RTU to IBV_EVENT_COMM_EST and rdma_notify.
	enum { CONFIRMED, RTU_LOST, EVENT_RAISED, EVENT_READ, EVENT_ACKNOWLEDGED } confirmation;
	struct queue send, recv;
};

// IDs are never freed, because events may still name them.
struct id {
	struct rdma_cm_id id;
	struct id *peer, *next_listener;
	struct qp *qp;
	bool established;
};

// standin.c
extern bool timed;
extern struct ibv_context context;
extern struct qp *qps;
int lock_adapter(void);
void unlock_adapter(int *);
bool adapter_is_wanted(void);
void await(pthread_cond_t *);
void await_acknowledgement(struct qp *);
pthread_spinlock_t *lock_queue(pthread_spinlock_t *);
void unlock_queue(pthread_spinlock_t **);
void *allocate(size_t count, size_t size);
uint32_t ring_mask(uint32_t entries);
int new_descriptor(void);
int64_t clock_ns(clockid_t);

// memory.c
void count_user(struct ibv_pd *, int change);
bool permits(struct qp *, uint32_t lkey, uint64_t addr, uint64_t length, int access);
void check_keys(struct qp *, struct request *, int access);
size_t length_of(struct request *);
uint64_t sum_of(struct request *);
void gather(uint8_t *to, struct request *);
void scatter(struct request *, size_t offset, const uint8_t *from, size_t length);

// completions.c
void complete(struct qp *, struct queue *, enum ibv_wc_status, uint32_t bytes);
void interrupt(struct cq *);
void discard_completions(struct queue *);
int poll_cq(struct ibv_cq *, int most, struct ibv_wc *);
int arm(struct ibv_cq *, int solicited_only);

// queues.c
struct request *request_at(struct queue *, uint32_t position);
int post_send(struct ibv_qp *, struct ibv_send_wr *, struct ibv_send_wr **);
int post_recv(struct ibv_qp *, struct ibv_recv_wr *, struct ibv_recv_wr **);

// engine.c
void fail(struct qp *);
void progress(void);
void wake_engine(void);
void *run_engine(void *);
void step_engine(int64_t now);

// connections.c
struct rdma_event_channel *new_event_channel(void);

// control.c
void *serve_loads(void *socket_path);

#pragma GCC visibility pop
