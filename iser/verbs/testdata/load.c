// Runs one load on the host's session, and measures its latencies.

#include "host.h"

#include <math.h>

enum { BUCKETS_PER_E = 200, BUCKETS = 26 * BUCKETS_PER_E }; // latencies up to e^26 ns, in steps of 0.5%

#define TIMEOUT_NS (60 * INT64_C(1000000000))
#define PRIME INT64_C(2654435761)

// A slot runs one operation after another: a read, a write, or a write and a flush.
struct slot {
	enum operation operation;
	int64_t offset;
	int64_t due;     // of its next command
	int64_t sent;    // 0 unless a command is in flight
	int64_t latency; // of the operation's commands so far
};

struct run {
	struct load load;
	int64_t deadline, started, ended;
	struct slot slots[MAX_DEPTH];
	uint32_t idle[MAX_DEPTH], idle_head, idle_tail; // the slots without a command, in the order in which they are due
	uint32_t latencies[BUCKETS];
};

static int64_t next_offset(struct run *run)
{
	struct load *l = &run->load;
	int64_t places = l->span / l->bytes, index = l->first + run->started;
	if (l->order == SKEWED) // the chance of rank k is close to 1/k: Zipf's law
		index = (int64_t)pow(places + 1, drand48()) - 1;
	if (l->order == RANDOM)
		index = lrand48();
	index %= places;
	if (l->order != SEQUENTIAL) // a permutation, because the prime does not divide places
		index = index * PRIME % places;
	return l->offset + index * l->bytes;
}

static uint8_t *buffer_of(struct run *run, uint32_t tag) { return host_buffers() + tag * run->load.bytes; }

static bool in_flight(struct run *run, int64_t offset)
{
	for (int i = 0; i < run->load.depth; i++)
		if (run->slots[i].sent && run->slots[i].offset == offset)
			return true;
	return false;
}

// The first operation starts however late it is, so that every load has a result.
static bool wants_more(struct run *run, int64_t now)
{
	bool has_time = now < run->deadline || run->started == 0;
	return has_time && run->started < run->load.count;
}

// Gives a slot its next operation. Returns false if there is none now.
static bool begin_operation(struct run *run, uint32_t tag, int64_t now)
{
	struct load *l = &run->load;
	if (!wants_more(run, now))
		return false;
	int64_t offset = next_offset(run);
	if (l->writes && in_flight(run, offset))
		return false; // the order of the two writes would be unknown
	run->slots[tag] = (struct slot){.operation = l->writes ? WRITE : READ, .offset = offset};
	run->started++;
	if (l->writes)
		write_content(buffer_of(run, tag), offset, l->bytes);
	else
		spoil_content(buffer_of(run, tag), l->bytes);
	return true;
}

// Sends the commands that are due. Large ones go singly, so that the engine keeps running.
static void send_commands(struct run *run, int64_t now)
{
	for (int64_t bytes = 0; bytes < 8 * BLOCK && run->idle_head != run->idle_tail && host_may_send(); bytes += run->load.bytes) {
		uint32_t tag = run->idle[run->idle_head % MAX_DEPTH];
		struct slot *s = &run->slots[tag];
		if (s->due > now)
			return;
		if (s->operation != FLUSH && !begin_operation(run, tag, now))
			return;
		run->idle_head++;
		s->sent = clock_ns(CLOCK_MONOTONIC);
		host_send(s->operation, tag, s->offset, buffer_of(run, tag), run->load.bytes);
	}
}

static void end_command(struct run *run, uint32_t tag)
{
	struct slot *s = &run->slots[tag];
	int64_t now = clock_ns(CLOCK_MONOTONIC);
	s->latency += now - s->sent;
	s->sent = 0;
	s->due = now + run->load.turn_ns;
	run->idle[run->idle_tail++ % MAX_DEPTH] = tag;
	if (s->operation == WRITE && run->load.flushes) {
		s->operation = FLUSH;
		return;
	}
	if (s->operation == READ)
		check_content(buffer_of(run, tag), s->offset, run->load.bytes);
	s->operation = TEST_UNIT_READY; // anything but FLUSH lets the next operation begin
	run->latencies[(int)fmin(log1p(s->latency) * BUCKETS_PER_E, BUCKETS - 1)]++;
	run->ended++;
}

// Returns whether any command has ended.
static bool receive_responses(struct run *run)
{
	bool any = false;
	uint32_t tag;
	uint8_t status;
	while (host_receive(&tag, &status)) {
		if (tag >= run->load.depth || !run->slots[tag].sent)
			set_error("a response has the unknown tag %#x", tag);
		else if (status != 0)
			set_error("the command at byte %lld failed with SCSI status %#x", (long long)run->slots[tag].offset, status);
		else
			end_command(run, tag);
		any = true;
	}
	return any;
}

static int64_t quantile(struct run *run, double share)
{
	int64_t seen = 0;
	for (int i = 0; i < BUCKETS; i++) {
		seen += run->latencies[i];
		if (seen > share * run->ended)
			return expm1((i + 0.5) / BUCKETS_PER_E);
	}
	return 0;
}

static bool valid(const struct load *l)
{
	if (l->bytes < BLOCK || l->bytes % BLOCK != 0 || l->depth < 1 || l->depth > MAX_DEPTH || l->bytes > BUFFER_BYTES / l->depth)
		return false;
	if (l->offset < 0 || l->offset % BLOCK != 0 || l->span < l->bytes || l->span > MAX_LUN_BYTES - l->offset)
		return false;
	return l->first >= 0 && (!l->flushes || l->depth == 1);
}

void run_load(const struct load *load, struct result *result)
{
	if (!valid(load)) {
		set_error("invalid load: check its sizes and its depth");
		return;
	}
	int64_t began = clock_ns(CLOCK_MONOTONIC), now = began, last_response = began;
	struct run run = {.load = *load, .deadline = began + load->duration_ns, .idle_tail = load->depth};
	for (int i = 0; i < load->depth; i++)
		run.idle[i] = i;
	while (!has_error() && (run.ended < run.started || wants_more(&run, now))) {
		send_commands(&run, now);
		step_engine(now);
		if (receive_responses(&run))
			last_response = now;
		if (now - last_response > TIMEOUT_NS)
			set_error("the target has not answered for a minute");
		now = clock_ns(CLOCK_MONOTONIC);
	}
	result->operations = run.ended;
	result->elapsed_ns = now - began;
	result->p50_ns = quantile(&run, 0.5);
	result->p99_ns = quantile(&run, 0.99);
}
