// Protection domains, regions, and access to the memory of a request.

#include "standin.h"

#include <sys/mman.h>

enum { MAX_REGIONS = 4096 };

struct domain {
	struct ibv_pd pd;
	int users;
};

struct region {
	struct ibv_mr mr;
	int access;
};

static struct region *regions[MAX_REGIONS]; // by key, modulo the length
static uint32_t last_key;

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

void count_user(struct ibv_pd *pd, int change) { ((struct domain *)pd)->users += change; }

// Makes the pages resident, as pinning does. Before Linux 5.14 this fails, and first use maps them.
static void populate(void *addr, size_t length, int access)
{
	size_t skew = (uintptr_t)addr % getpagesize();
	madvise((char *)addr - skew, length + skew, access & IBV_ACCESS_LOCAL_WRITE ? MADV_POPULATE_WRITE : MADV_POPULATE_READ);
}

struct ibv_mr *ibv_reg_mr(struct ibv_pd *pd, void *addr, size_t length, int access)
{
	REQUIRE(length > 0, "empty region");
	REQUIRE(!(access & IBV_ACCESS_REMOTE_WRITE) || access & IBV_ACCESS_LOCAL_WRITE, "remote write access without local");
	if (timed)
		populate(addr, length, access);
	LOCKED;
	for (int tries = 0; regions[++last_key % MAX_REGIONS]; tries++)
		REQUIRE(tries < MAX_REGIONS, "too many regions");
	struct region *r = regions[last_key % MAX_REGIONS] = NEW(struct region);
	*r = (struct region){{.context = pd->context, .pd = pd, .addr = addr, .length = length, .lkey = last_key, .rkey = ~last_key}, access};
	count_user(pd, 1);
	return &r->mr;
}

// The macro ibv_reg_mr of rdma-core may call this function instead.
struct ibv_mr *ibv_reg_mr_iova2(struct ibv_pd *pd, void *addr, size_t length, uint64_t iova, unsigned access)
{
	REQUIRE(iova == (uintptr_t)addr, "unsupported address");
	return ibv_reg_mr(pd, addr, length, access);
}

int ibv_dereg_mr(struct ibv_mr *mr)
{
	LOCKED;
	regions[mr->lkey % MAX_REGIONS] = NULL;
	count_user(mr->pd, -1);
	free(mr);
	return 0;
}

bool permits(struct qp *q, uint32_t lkey, uint64_t addr, uint64_t length, int access)
{
	struct region *r = regions[lkey % MAX_REGIONS];
	if (!r || r->mr.lkey != lkey || r->mr.pd != q->qp.pd || (r->access & access) != access)
		return false;
	return length <= r->mr.length && addr - (uintptr_t)r->mr.addr <= r->mr.length - length;
}

void check_keys(struct qp *q, struct request *r, int access)
{
	for (int i = 0; i < r->elements && !(r->flags & IBV_SEND_INLINE); i++)
		REQUIRE(permits(q, r->sge[i].lkey, r->sge[i].addr, r->sge[i].length, access), "bad local key");
}

size_t length_of(struct request *r)
{
	size_t n = 0;
	for (int i = 0; i < r->elements; i++)
		n += r->sge[i].length;
	return n;
}

// Samples each sector of a request's source.
uint64_t sum_of(struct request *r)
{
	uint64_t sum = 0;
	for (int i = 0; i < r->elements && r->opcode != IBV_WR_RDMA_READ; i++)
		for (uint32_t at = 0; at < r->sge[i].length; at += 127)
			sum = sum * 31 + ((uint8_t *)r->sge[i].addr)[at];
	return sum;
}

void gather(uint8_t *to, struct request *r)
{
	for (int i = 0; i < r->elements; i++)
		to = mempcpy(to, (void *)r->sge[i].addr, r->sge[i].length);
}

// Copies bytes into the elements of a request, after their first offset bytes. They must fit.
void scatter(struct request *r, size_t offset, const uint8_t *from, size_t length)
{
	for (struct ibv_sge *e = r->sge; length > 0; e++) {
		if (offset >= e->length) {
			offset -= e->length;
			continue;
		}
		size_t n = length < e->length - offset ? length : e->length - offset;
		memcpy((void *)(e->addr + offset), from, n);
		from += n;
		length -= n;
		offset = 0;
	}
}
