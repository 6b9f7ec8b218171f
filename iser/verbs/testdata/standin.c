// A stand-in for librdmacm and libibverbs: one RoCE adapter whose connections all end in the calling
// process. It uses no network. Package internal/adaptertest builds this directory as librdmacm.so.1.
//
// It is stricter than hardware, and aborts the process at the first violation:
//   - Local keys are checked when the data moves, which is after the post has returned.
//   - Queues have exactly the requested sizes. A slot is free once a completion has been polled.
//   - Objects must be destroyed in order, with all events acknowledged.
// A bad remote key or a short receive fails the connection, as on hardware.
// If the private data of rdma_accept contains LOSE_RTU, the client's confirmation is lost for good.
//
// Tests use strict mode, the default. It adds these rules:
//   - The source of a request must not change until its data has moved.
//   - A Send must find a receive.
//   - Arming first completes all pending work without an event, so a caller that does not poll again
//     after arming hangs.
//   - A completion has no valid opcode, as after an error.
//
// The benchmark uses timed mode, which ISERGATE_STAND_IN_SOCKET selects. As on hardware, posts and
// polls then only touch rings in memory. One thread moves the data and plays a host (host.c), which
// runs the loads that it receives on that socket (control.c). The mode offers Send with Invalidate,
// but invalidates nothing.
//
// This file has the device and the locks.

#include "standin.h"

#include <signal.h>
#include <time.h>

bool timed;
struct ibv_context context;
struct qp *qps;

static struct ibv_device device = {.node_type = IBV_NODE_CA, .transport_type = IBV_TRANSPORT_IB, .name = "standin0", .dev_name = "."};
static pthread_mutex_t mu = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t event_acknowledged = PTHREAD_COND_INITIALIZER;
static atomic_int waiting; // threads that want mu

int lock_adapter(void)
{
	waiting++;
	pthread_mutex_lock(&mu);
	waiting--;
	return 0;
}

void unlock_adapter(int *) { pthread_mutex_unlock(&mu); }
bool adapter_is_wanted(void) { return waiting > 0; }

// Waits for a condition. The caller holds the adapter's lock.
void await(pthread_cond_t *condition) { pthread_cond_wait(condition, &mu); }

pthread_spinlock_t *lock_queue(pthread_spinlock_t *lock)
{
	if (timed)
		pthread_spin_lock(lock);
	else
		pthread_mutex_lock(&mu);
	return lock;
}

void unlock_queue(pthread_spinlock_t **lock)
{
	if (timed)
		pthread_spin_unlock(*lock);
	else
		pthread_mutex_unlock(&mu);
}

// Returns zeroed memory that begins at a cache line.
void *allocate(size_t count, size_t size)
{
	void *p;
	REQUIRE(posix_memalign(&p, CACHE_LINE, count * size) == 0, "out of memory");
	return memset(p, 0, count * size);
}

// Returns the mask of the smallest ring that holds so many entries. Its length is a power of two.
uint32_t ring_mask(uint32_t entries)
{
	uint32_t length = 1;
	while (length < entries)
		length *= 2;
	return length - 1;
}

int new_descriptor(void) { return eventfd(0, EFD_SEMAPHORE | EFD_CLOEXEC); }

int64_t clock_ns(clockid_t clock)
{
	struct timespec t;
	clock_gettime(clock, &t);
	return t.tv_sec * INT64_C(1000000000) + t.tv_nsec;
}

// Callers allocate a window only to learn whether the adapter has Send with Invalidate.
static struct ibv_mw *alloc_mw(struct ibv_pd *, enum ibv_mw_type)
{
	static struct ibv_mw window = {.context = &context};
	return &window;
}

static int dealloc_mw(struct ibv_mw *) { return 0; }

__attribute__((constructor)) static void open_device(void)
{
	char *socket_path = getenv("ISERGATE_STAND_IN_SOCKET");
	timed = socket_path != NULL;
	context = (struct ibv_context){
		.device = &device, .async_fd = new_descriptor(), .cmd_fd = new_descriptor(), .num_comp_vectors = 4,
		.ops = {.poll_cq = poll_cq, .req_notify_cq = arm, .post_send = post_send, .post_recv = post_recv},
	};
	if (timed) {
		context.ops.alloc_mw = alloc_mw;
		context.ops.dealloc_mw = dealloc_mw;
	}

	// The program's signal handlers must not run on the engine's thread.
	sigset_t all, before;
	pthread_t thread;
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before);
	REQUIRE(pthread_create(&thread, NULL, timed ? serve_loads : run_engine, socket_path) == 0, "cannot start the engine");
	pthread_sigmask(SIG_SETMASK, &before, NULL);
}

struct ibv_context **rdma_get_devices(int *n)
{
	static struct ibv_context *list[] = {&context, NULL};
	*n = 1;
	return list;
}

void rdma_free_devices(struct ibv_context **) {}

int ibv_query_device(struct ibv_context *, struct ibv_device_attr *attr)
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

// Waits until no event of the queue pair is unacknowledged. The caller holds the adapter's lock.
void await_acknowledgement(struct qp *q)
{
	while (q->confirmation == EVENT_READ)
		await(&event_acknowledged);
}
