/* SPDX-License-Identifier: Apache-2.0 */

/* The memory for the client's requests that stay outside its ring. See layout.h. */

#include <errno.h>
#include <sys/mman.h>

#include "client_priv.h"

/* A record in the ring leaves this much room for the name of its queue. */
#define NAME_RECORD_BYTES_MAX 512u

int client_outsize_open(struct client_outsize *o, const struct shm_map *map, int fd)
{
	size_t slot_bytes = shm_slot_bytes(map->shared->outsize_value_bytes_max);
	uint8_t *slots;

	*o = (struct client_outsize){.ring_record_bytes_max = SIZE_MAX};
	if (map->shared->lender) {
		o->lender = map->shared->lender;
		o->lender->has_borrower = true;
		o->ring_record_bytes_max = SHM_BATCH_BYTES_MAX;
		return 0;
	}
	if (slot_bytes == 0)
		return 0;
	slots = mmap(NULL, SHM_OUTSIZE_SLOTS * slot_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd,
		(off_t)shm_file_bytes(map->request_bytes));
	if (slots == MAP_FAILED)
		return -errno;
	o->slots = slots;
	o->slot_bytes = slot_bytes;
	o->ring_record_bytes_max = map->request_bytes - NAME_RECORD_BYTES_MAX;
	return 0;
}

void client_outsize_close(struct client_outsize *o)
{
	if (o->lender)
		o->lender->leave(o->lender);
	o->lender = NULL;
	if (o->slots)
		munmap(o->slots, SHM_OUTSIZE_SLOTS * o->slot_bytes);
	o->slots = NULL;
}

/* A program that waits for each result uses only the first slot, and so only that slot's memory. */
bool client_outsize_choose(struct client_outsize *o, uint64_t tail)
{
	for (uint32_t i = 0; i < SHM_OUTSIZE_SLOTS; i++) {
		if (o->free_at[i] <= tail) {
			o->chosen = i;
			o->record = (struct shm_request *)(o->slots + i * o->slot_bytes);
			return true;
		}
	}
	return false;
}
