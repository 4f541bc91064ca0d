/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Lends the node's buffers to a client of the same process, in place of copies through the rings.
 * sdk/c/layout.h describes the protocol.
 *
 * Each buffer on loan has a place in one of two tables, which holds its reference. The node and the
 * client can end in either order, and the later of the two drops what remains in the tables.
 */

#include <pthread.h>
#include <stdlib.h>

#include <base/util/alloc.h>

#include <modules/shm/session.h>

_Static_assert(SHM_LOANS_MAX >= SHM_EVENT_RING_BYTES / SHM_BATCH_BYTES_MAX,
	"the table has a place for each lent event in the ring");

typedef _Atomic(struct rp_buffer *) loan_place;

struct shm_loans {
	struct shm_lender lender;
	/* Guards the next two fields between the client and the control thread. */
	pthread_mutex_t mutex;
	struct rp_buffer_pool *pool; /* NULL once a side has left. */
	bool has_lost_a_side;
	uint32_t lent_count;	 /* The events so far. Belongs to the shard. */
	uint32_t returned_count; /* Belongs to the client. */
	loan_place requests[SHM_LOANS_MAX], events[SHM_LOANS_MAX];
};

static struct shm_loans *loans_of(struct shm_lender *lender)
{
	return RP_CONTAINER_OF(lender, struct shm_loans, lender);
}

/* Puts `buffer`, which may be NULL, in a place, and drops the reference that was there. */
static void replace(loan_place *place, struct rp_buffer *buffer)
{
	rp_buffer_put(atomic_exchange(place, buffer));
}

/* ---- The client's calls ---- */

static struct shm_request *lend_request(struct shm_lender *lender, uint32_t place, size_t bytes)
{
	struct shm_loans *loans = loans_of(lender);
	struct rp_buffer *buffer;

	pthread_mutex_lock(&loans->mutex);
	buffer = rp_buffer_new(loans->pool, SHM_RECORD_OFFSET + bytes);
	pthread_mutex_unlock(&loans->mutex);
	/* The place can still have the buffer of an abandoned request. */
	replace(&loans->requests[place], buffer);
	return (struct shm_request *)(buffer->data + SHM_RECORD_OFFSET);
}

static void return_events(struct shm_lender *lender, uint32_t count)
{
	struct shm_loans *loans = loans_of(lender);

	for (; count > 0; count--)
		replace(&loans->events[loans->returned_count++ % SHM_LOANS_MAX], NULL);
}

static void leave(struct shm_lender *lender)
{
	struct shm_loans *loans = loans_of(lender);
	bool is_last;

	pthread_mutex_lock(&loans->mutex);
	is_last = loans->has_lost_a_side || !lender->has_borrower;
	loans->has_lost_a_side = true;
	loans->pool = NULL;
	pthread_mutex_unlock(&loans->mutex);
	if (!is_last)
		return;
	for (uint32_t i = 0; i < SHM_LOANS_MAX; i++) {
		replace(&loans->requests[i], NULL);
		replace(&loans->events[i], NULL);
	}
	pthread_mutex_destroy(&loans->mutex);
	free(loans);
}

/* ---- The node's calls ---- */

void shm_lender_open(struct shm_session *s)
{
	struct shm_loans *loans = rp_zalloc(sizeof(*loans));

	loans->lender.lend_request = lend_request;
	loans->lender.return_events = return_events;
	loans->lender.leave = leave;
	pthread_mutex_init(&loans->mutex, NULL);
	loans->pool = rp_service_buffers(s->poller->service);
	s->lender = &loans->lender;
	s->map.shared->lender = s->lender;
}

void shm_lender_close(struct shm_session *s)
{
	if (s->lender)
		leave(s->lender);
}

void shm_lend_event(struct shm_session *s, struct rp_buffer *buffer)
{
	struct shm_loans *loans = loans_of(s->lender);

	/* A client that has run out of memory skips its events, and does not return them. */
	replace(&loans->events[loans->lent_count++ % SHM_LOANS_MAX], rp_buffer_get(buffer));
}

struct rp_buffer *shm_take_lent_request(struct shm_session *s, uint32_t place)
{
	return atomic_exchange(&loans_of(s->lender)->requests[place], NULL);
}
