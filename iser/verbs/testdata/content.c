// The data that the host writes and expects. It is incompressible. Every word depends on its address
// and on how often its block was written, so a stale or misplaced block is wrong too.

#include "host.h"

enum { WORDS = BLOCK / sizeof(uint64_t) };

static uint64_t pattern[WORDS];
static uint32_t versions[MAX_LUN_BYTES / BLOCK];

static uint64_t scramble(uint64_t x)
{
	x *= 0x9e3779b97f4a7c15;
	x ^= x >> 32;
	x *= 0xd6e8feb86659fd93;
	return x ^ x >> 32;
}

__attribute__((constructor)) static void make_pattern(void)
{
	for (uint64_t i = 0; i < WORDS; i++)
		pattern[i] = scramble(~i);
}

static uint64_t key_of(int64_t block) { return scramble((uint64_t)versions[block] << 32 | block); }

// Fills a buffer with the next version of a range.
void write_content(uint8_t *buffer, int64_t offset, int64_t bytes)
{
	uint64_t *words = (uint64_t *)buffer;
	for (int64_t block = offset / BLOCK; block < (offset + bytes) / BLOCK; block++, words += WORDS) {
		versions[block]++;
		uint64_t key = key_of(block);
		for (int i = 0; i < WORDS; i++)
			words[i] = pattern[i] ^ key;
	}
}

// Changes each block of a buffer, so that a read which transfers nothing cannot pass the check.
void spoil_content(uint8_t *buffer, int64_t bytes)
{
	for (int64_t at = 0; at < bytes; at += BLOCK)
		*(uint64_t *)(buffer + at) = 0;
}

// Sets the error unless the buffer has the last version of a range.
void check_content(const uint8_t *buffer, int64_t offset, int64_t bytes)
{
	const uint64_t *words = (const uint64_t *)buffer;
	for (int64_t block = offset / BLOCK; block < (offset + bytes) / BLOCK; block++, words += WORDS) {
		uint64_t key = key_of(block), difference = 0;
		for (int i = 0; i < WORDS; i++)
			difference |= words[i] ^ pattern[i] ^ key;
		if (difference != 0)
			set_error("wrong data in the block at byte %lld", (long long)block * BLOCK);
	}
}
