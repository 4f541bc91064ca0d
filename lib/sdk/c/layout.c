/* SPDX-License-Identifier: Apache-2.0 */

/* Maps the shared memory of a connection, for the library and for the node. See layout.h. */

#include <errno.h>
#include <sys/mman.h>

#include <sdk/c/layout.h>

static size_t map_bytes(uint32_t request_bytes)
{
	return shm_file_bytes(request_bytes) + SHM_EVENT_RING_BYTES + request_bytes;
}

static bool map_part(uint8_t *at, size_t bytes, int fd, off_t offset)
{
	return mmap(at, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, offset) == at;
}

int shm_map_open(struct shm_map *map, int fd, uint32_t request_bytes)
{
	const size_t front = SHM_SHARED_BYTES + SHM_EVENT_RING_BYTES;
	uint8_t *base =
		mmap(NULL, map_bytes(request_bytes), PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	int error;

	if (base == MAP_FAILED)
		return -errno;
	*map = (struct shm_map){
		.shared = (struct shm_shared *)base,
		.events = base + SHM_SHARED_BYTES,
		.requests = base + front + SHM_EVENT_RING_BYTES,
		.request_bytes = request_bytes,
	};
	/* The second copy of the event ring and the first of the request ring are one range. */
	if (map_part(base, front, fd, 0) &&
		map_part(base + front, (size_t)SHM_EVENT_RING_BYTES + request_bytes, fd,
			SHM_SHARED_BYTES) &&
		map_part(map->requests + request_bytes, request_bytes, fd, (off_t)front))
		return 0;
	error = errno;
	shm_map_close(map);
	return -error;
}

void shm_map_close(struct shm_map *map)
{
	if (map->shared)
		munmap(map->shared, map_bytes(map->request_bytes));
	map->shared = NULL;
}
