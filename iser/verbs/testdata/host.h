// The host of timed mode: an iSER initiator with one session, which checks every byte that it reads.
// Only the engine's thread runs this code.
#pragma once

#include "standin.h"

#pragma GCC visibility push(hidden)

enum { SECTOR = 512, BLOCK = 4096, MAX_DEPTH = 64, BUFFER_BYTES = 16 << 20 };
#define MAX_LUN_BYTES (INT64_C(64) << 30)

// A request on the control socket. Load in internal/adaptertest has the same layout, and describes the fields.
struct load {
	int64_t bytes, depth, offset, span, order;
	int64_t first, count, duration_ns, turn_ns;
	bool writes, flushes, yields, padding[5];
};

// The answer to a load. Result in internal/adaptertest has the same layout.
struct result {
	int64_t operations, elapsed_ns, p50_ns, p99_ns, cpu_ns, switches;
	char error[208];
};

// Where the host logs in. It precedes each load.
struct portal {
	int64_t port;
	char target[224];
};

enum order { SEQUENTIAL, SHUFFLED, SKEWED, RANDOM };
enum operation { TEST_UNIT_READY, READ, WRITE, FLUSH };

// control.c
void set_error(const char *format, ...) __attribute__((format(printf, 1, 2)));
bool has_error(void);

// host.c
void host_log_in(const struct portal *);
uint8_t *host_buffers(void);
bool host_may_send(void);
void host_send(enum operation, uint32_t tag, int64_t offset, uint8_t *buffer, uint32_t bytes);
bool host_receive(uint32_t *tag, uint8_t *status);

// content.c
void write_content(uint8_t *buffer, int64_t offset, int64_t bytes);
void spoil_content(uint8_t *buffer, int64_t bytes);
void check_content(const uint8_t *buffer, int64_t offset, int64_t bytes);

// load.c
void run_load(const struct load *, struct result *);

#pragma GCC visibility pop
