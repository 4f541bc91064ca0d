/* SPDX-License-Identifier: Apache-2.0 */

/* The threads for TLS handshakes; see handshaker.h. */

/* The thread sanitizer understands DPDK's C11 memory model. */
#ifndef RTE_USE_C11_MEM_MODEL
#define RTE_USE_C11_MEM_MODEL
#endif

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>

#include <rte_ring.h>
#include <rte_ring_elem.h>

#include <base/tls/tls.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <dataplane/ring/handshaker.h>

enum request_kind {
	REQUEST_STEP,
	REQUEST_RELEASE,
};

struct handshaker_request {
	enum request_kind kind;
	struct rp_tls_session *session;
	void *conn;
};

struct rp_handshaker {
	struct rp_ring_set *rings;
	enum rp_ring_msg_type done;
	sem_t has_work; /* Posted once for each request, and once for each thread at the stop. */
	/* The control thread sets the flag after the shards have stopped. */
	atomic_bool is_stopping;
	uint32_t shard_count, thread_count;
	struct rte_ring *requests[RP_SHARDS_MAX];
	pthread_t threads[];
};

/* ---- On the handshaker's threads ---- */

static void execute(struct rp_handshaker *h, uint32_t shard, struct handshaker_request request)
{
	struct rp_ring_msg done = {.type = h->done};

	if (request.kind == REQUEST_RELEASE) {
		rp_tls_session_destroy(request.session);
		return;
	}
	done.tls_step_done.conn = request.conn;
	done.tls_step_done.rc = rp_tls_handshake(request.session);
	rp_ring_helper_send(h->rings, shard, &done);
}

/* Executes one request of each shard that has any. Returns false if all rings were empty. */
static bool serve_round(struct rp_handshaker *h)
{
	bool has_served = false;

	for (uint32_t shard = 0; shard < h->shard_count; shard++) {
		struct handshaker_request request;
		int rc = rte_ring_mc_dequeue_elem(h->requests[shard], &request, sizeof(request));

		if (rc != 0)
			continue;
		execute(h, shard, request);
		has_served = true;
	}
	return has_served;
}

static void *handshaker_main(void *ctx)
{
	struct rp_handshaker *h = ctx;
	bool is_last_pass;

	do {
		sem_wait(&h->has_work);
		/* Read the flag first, so that the last pass finds every request. */
		is_last_pass = atomic_load(&h->is_stopping);
		while (serve_round(h))
			;
	} while (!is_last_pass);
	return NULL;
}

/* ---- On a shard ---- */

/* Sends a request for which the ring has space. */
static void submit(struct rp_handshaker *h, uint32_t shard, struct handshaker_request request)
{
	int rc = rte_ring_sp_enqueue_elem(h->requests[shard], &request, sizeof(request));

	RP_ASSERT(rc == 0);
	sem_post(&h->has_work);
}

void rp_handshaker_step(
	struct rp_handshaker *h, uint32_t shard, void *conn, struct rp_tls_session *session)
{
	RP_ASSERT(!h->is_stopping);
	submit(h, shard, (struct handshaker_request){REQUEST_STEP, session, conn});
}

void rp_handshaker_release(struct rp_handshaker *h, uint32_t shard, struct rp_tls_session *session)
{
	bool has_space = rte_ring_free_count(h->requests[shard]) > RP_HANDSHAKER_LENT_MAX;

	if (has_space && !h->is_stopping)
		submit(h, shard, (struct handshaker_request){REQUEST_RELEASE, session, NULL});
	else
		rp_tls_session_destroy(session);
}

/* ---- On the control thread ---- */

/* Creates a ring on the heap, because dpdk.memory_mib has no share for these rings. */
static struct rte_ring *requests_create(uint32_t slots)
{
	ssize_t bytes = rte_ring_get_memsize_elem(
		sizeof(struct handshaker_request), rte_align32pow2(slots + 1));
	struct rte_ring *ring;
	int rc;

	RP_ASSERT(bytes > 0);
	ring = aligned_alloc(RTE_CACHE_LINE_SIZE, (size_t)bytes);
	RP_ASSERT(ring != NULL);
	rc = rte_ring_init(ring, "handshakes", slots, RING_F_SP_ENQ | RING_F_EXACT_SZ);
	RP_ASSERT(rc == 0);
	return ring;
}

struct rp_handshaker *rp_handshaker_create(struct rp_ring_set *rings, enum rp_ring_msg_type done,
	uint32_t shards, uint32_t threads, uint32_t slots)
{
	struct rp_handshaker *h = rp_zalloc(sizeof(*h) + threads * sizeof(h->threads[0]));

	RP_ASSERT(shards <= RP_SHARDS_MAX && threads > 0 && slots >= RP_HANDSHAKER_LENT_MAX);
	h->rings = rings;
	h->done = done;
	h->shard_count = shards;
	for (uint32_t i = 0; i < shards; i++)
		h->requests[i] = requests_create(slots);
	sem_init(&h->has_work, 0, 0);
	for (; h->thread_count < threads; h->thread_count++) {
		int rc = pthread_create(&h->threads[h->thread_count], NULL, handshaker_main, h);

		if (rc != 0) {
			rp_handshaker_stop(h);
			rp_handshaker_destroy(h);
			errno = rc;
			return NULL;
		}
		pthread_setname_np(h->threads[h->thread_count], "ringpost-tls");
	}
	return h;
}

void rp_handshaker_stop(struct rp_handshaker *h)
{
	atomic_store(&h->is_stopping, true);
	for (uint32_t i = 0; i < h->thread_count; i++)
		sem_post(&h->has_work);
	for (uint32_t i = 0; i < h->thread_count; i++)
		pthread_join(h->threads[i], NULL);
}

void rp_handshaker_destroy(struct rp_handshaker *h)
{
	if (!h)
		return;
	for (uint32_t i = 0; i < h->shard_count; i++)
		free(h->requests[i]);
	sem_destroy(&h->has_work);
	free(h);
}
