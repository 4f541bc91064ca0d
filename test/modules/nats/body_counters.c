/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that counts a node's work on large payloads. The test creates the file
 * "body-counters" in the working directory, which holds a struct counters.
 */

#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/mman.h>

#include <rte_ethdev.h>

#define EXPORT __attribute__((visibility("default")))
/* Smaller copies are those of headers and structs. */
#define COPY_BYTES_MIN 512

static struct counters {
	uint64_t copied_bytes;
	uint64_t sent_bytes, sent_mbufs; /* What the first queue of each port has been given. */
} early, *counters = &early;

__attribute__((constructor)) static void map_counters(void)
{
	counters = mmap(NULL, sizeof(*counters), PROT_READ | PROT_WRITE, MAP_SHARED,
		open("body-counters", O_RDWR | O_CLOEXEC), 0);
	if (counters == MAP_FAILED)
		abort();
}

EXPORT void *memmove(void *to, const void *from, size_t bytes)
{
	if (bytes >= COPY_BYTES_MIN)
		__atomic_fetch_add(&counters->copied_bytes, bytes, __ATOMIC_RELAXED);
	bcopy(from, to, bytes);
	return to;
}

EXPORT void *memcpy(void *to, const void *from, size_t bytes)
{
	return memmove(to, from, bytes);
}

static uint16_t count_frames(
	uint16_t port, uint16_t queue, struct rte_mbuf **frames, uint16_t n, void *ctx)
{
	for (uint16_t i = 0; i < n; i++) {
		counters->sent_bytes += frames[i]->pkt_len;
		counters->sent_mbufs += frames[i]->nb_segs;
	}
	return n;
}

EXPORT int rte_eth_dev_start(uint16_t port)
{
	__typeof__(rte_eth_dev_start) *real = dlsym(RTLD_NEXT, "rte_eth_dev_start");

	rte_eth_add_tx_callback(port, 0, count_frames, NULL);
	return real(port);
}
