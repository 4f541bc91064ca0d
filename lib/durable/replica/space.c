/* SPDX-License-Identifier: Apache-2.0 */

/* Sizes of copies and spaces of nodes. See space.h. */

#include <durable/replica/space.h>

/* Each doubling of a size has this many codes. */
#define CODE_STEPS 8u
/* The difference between the first codes. Code 1 is 18 KiB, and the last code is 60 TiB. */
#define CODE_UNIT_BYTES 2048ull

#define NEGLIGIBLE_DIVISOR 64
#define NEGLIGIBLE_BYTES_MAX (16ull << 20)

static uint64_t bytes_of_code(uint8_t code)
{
	if (code == 0)
		return 0;
	return (CODE_STEPS + code % CODE_STEPS) * CODE_UNIT_BYTES << code / CODE_STEPS;
}

static uint8_t code_of_bytes(uint64_t bytes)
{
	uint8_t code = 1;

	if (bytes <= CODE_STEPS * CODE_UNIT_BYTES)
		return 0;
	while (code < UINT8_MAX && bytes_of_code(code) < bytes)
		code++;
	return code;
}

struct rp_durable_size_code space_encode(struct rp_durable_size size)
{
	return (struct rp_durable_size_code){
		code_of_bytes(size.memory_bytes), code_of_bytes(size.disk_bytes)};
}

struct rp_durable_size space_decode(struct rp_durable_size_code code)
{
	return (struct rp_durable_size){bytes_of_code(code.memory), bytes_of_code(code.disk)};
}

bool space_fits(const struct rp_durable_space *space, struct rp_durable_size size)
{
	if (space->total.memory_bytes == 0)
		return true;
	return size.memory_bytes <= space->free.memory_bytes &&
	       size.disk_bytes <= space->free.disk_bytes;
}

void space_take(struct rp_durable_space *space, struct rp_durable_size size)
{
	space->free.memory_bytes -= RP_MIN(space->free.memory_bytes, size.memory_bytes);
	space->free.disk_bytes -= RP_MIN(space->free.disk_bytes, size.disk_bytes);
}

static double used_part(uint64_t total_bytes, uint64_t free_bytes)
{
	if (free_bytes >= total_bytes)
		return 0;
	return (double)(total_bytes - free_bytes) / (double)total_bytes;
}

double space_fullness(const struct rp_durable_space *space, struct rp_durable_size size)
{
	struct rp_durable_space after = *space;
	double memory, disk;

	space_take(&after, size);
	memory = used_part(after.total.memory_bytes, after.free.memory_bytes);
	disk = used_part(after.total.disk_bytes, after.free.disk_bytes);
	return size.disk_bytes > 0 ? RP_MAX(memory, disk) : memory;
}

uint64_t space_negligible_bytes(uint64_t total_bytes)
{
	return RP_MIN(total_bytes / NEGLIGIBLE_DIVISOR, (uint64_t)NEGLIGIBLE_BYTES_MAX);
}

bool space_differs(uint64_t a_bytes, uint64_t b_bytes, uint64_t floor_bytes)
{
	uint64_t smaller = RP_MIN(a_bytes, b_bytes);
	uint64_t difference = RP_MAX(a_bytes, b_bytes) - smaller;

	return difference > smaller / 4 && difference > floor_bytes;
}
