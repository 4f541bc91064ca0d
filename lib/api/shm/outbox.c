/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A session's events. An event goes straight into the ring unless the ring is full, the event is
 * large, or earlier events are waiting. Such an event waits in the backlog as a parcel.
 */

#include <stdlib.h>
#include <sys/socket.h>

#include <base/util/assert.h>

#include <api/shm/session.h>

enum rp_client_status shm_status_of(enum rp_qstatus status)
{
	static const uint8_t statuses[RP_QSTATUS_COUNT] = {
		[RP_Q_TOO_LARGE] = RP_CLIENT_TOO_LARGE,
		[RP_Q_QUEUE_DEPTH] = RP_CLIENT_FULL,
		[RP_Q_QUEUE_BYTES] = RP_CLIENT_FULL,
		[RP_Q_QUEUE_BUFFERS] = RP_CLIENT_FULL,
		[RP_Q_LIMIT] = RP_CLIENT_FULL,
		[RP_Q_NO_CONSUMER] = RP_CLIENT_NO_CONSUMER,
		[RP_Q_INCAPABLE] = RP_CLIENT_NO_CONSUMER,
		[RP_Q_NOT_HOLDER] = RP_CLIENT_NOT_FOUND,
		[RP_Q_NOT_FOUND] = RP_CLIENT_NOT_FOUND,
		[RP_Q_NOT_LIVE] = RP_CLIENT_NOT_FOUND,
		[RP_Q_UNREACHABLE] = RP_CLIENT_UNKNOWN,
		[RP_Q_INVALID] = RP_CLIENT_INVALID,
		[RP_Q_EXISTS] = RP_CLIENT_INVALID,
		[RP_Q_DEADLINE] = RP_CLIENT_DEADLINE_EXCEEDED,
	};

	if (status == RP_Q_OK)
		return RP_CLIENT_OK;
	return statuses[status] ? statuses[status] : RP_CLIENT_UNAVAILABLE;
}

struct shm_parcel *shm_parcel_new(struct shm_event event, struct rp_span body)
{
	struct shm_parcel *parcel = malloc(sizeof(*parcel) + body.length);

	_Static_assert(offsetof(struct shm_parcel, body) ==
			       offsetof(struct shm_parcel, event) + sizeof(event),
		"a parcel holds its record in one piece");
	RP_ASSERT(parcel != NULL);
	event.bytes = (uint32_t)(sizeof(event) + body.length);
	*parcel = (struct shm_parcel){.event = event};
	rp_span_write(parcel->body, body);
	return parcel;
}

void shm_outbox_touch(struct shm_session *s, uint32_t moved)
{
	s->moved |= moved;
	if (rp_list_empty(&s->unflushed))
		rp_list_push_back(&s->poller->unflushed, &s->unflushed);
}

static bool has_room(struct shm_session *s, uint64_t bytes)
{
	uint64_t end = s->event_head + shm_align(bytes), tail;

	if (end - s->event_tail <= SHM_EVENT_RING_BYTES)
		return true;
	tail = atomic_load_explicit(&s->map.shared->event_tail, memory_order_acquire);
	if (tail > s->event_tail && tail <= s->event_head)
		s->event_tail = tail;
	return end - s->event_tail <= SHM_EVENT_RING_BYTES;
}

/* Writes a record for which the ring has room. */
static void ring_write(struct shm_session *s, struct shm_event event, struct rp_span body)
{
	struct shm_event *at = (void *)(s->map.events + s->event_head % SHM_EVENT_RING_BYTES);

	event.bytes = (uint32_t)(sizeof(event) + body.length);
	*at = event;
	rp_span_write((uint8_t *)(at + 1), body);
	s->event_head += shm_align(event.bytes);
	shm_outbox_touch(s, SHM_WAKE_RECORDS);
}

bool shm_outbox_try(struct shm_session *s, struct shm_event event, struct rp_span body)
{
	uint64_t bytes = sizeof(event) + body.length;

	if (!rp_list_empty(&s->backlog) || bytes > SHM_EVENT_BYTES_MAX || !has_room(s, bytes))
		return false;
	ring_write(s, event, body);
	return true;
}

static uint64_t parcel_bytes(const struct shm_parcel *parcel)
{
	return sizeof(*parcel) + parcel->event.bytes;
}

void shm_outbox_add(struct shm_session *s, struct shm_parcel *parcel)
{
	rp_list_push_back(&s->backlog, &parcel->link);
	s->backlog_bytes += parcel_bytes(parcel);
	shm_count(&s->poller->backlog_bytes, parcel_bytes(parcel));
	if (parcel->consumer)
		parcel->consumer->parcels++;
	shm_outbox_touch(s, 0);
}

static void backlog_remove(struct shm_session *s, struct shm_parcel *parcel)
{
	rp_list_remove(&parcel->link);
	s->backlog_bytes -= parcel_bytes(parcel);
	shm_count(&s->poller->backlog_bytes, -parcel_bytes(parcel));
	if (parcel->consumer)
		parcel->consumer->parcels--;
}

void shm_outbox_drop(struct shm_session *s, struct shm_parcel *parcel)
{
	backlog_remove(s, parcel);
	free(parcel);
}

void shm_outbox_send(struct shm_session *s, struct shm_event event, const char *reason)
{
	struct rp_span body = reason ? shm_text(reason) : (struct rp_span){0};

	if (!shm_outbox_try(s, event, body))
		shm_outbox_add(s, shm_parcel_new(event, body));
}

void shm_outbox_written(struct shm_consumer *c, uint64_t event)
{
	c->written_event = event;
	/* A paused consumer is on another list, and has nothing to report. */
	if (rp_list_empty(&c->link))
		rp_list_push_back(&c->session->poller->reporting, &c->link);
}

/* Returns the size of the next record that a parcel sends: the whole event, or a fragment. */
static uint32_t next_record_bytes(const struct shm_parcel *parcel)
{
	uint64_t left = parcel->event.bytes - parcel->sent_bytes;

	if (parcel->event.bytes <= SHM_EVENT_BYTES_MAX)
		return parcel->event.bytes;
	return (uint32_t)RP_MIN(sizeof(struct shm_event) + left, SHM_EVENT_BYTES_MAX);
}

static struct shm_parcel *first_parcel(const struct shm_session *s)
{
	return rp_list_entry(s->backlog.next, struct shm_parcel, link);
}

bool shm_outbox_can_advance(struct shm_session *s)
{
	return !rp_list_empty(&s->backlog) && has_room(s, next_record_bytes(first_parcel(s)));
}

/* Writes the next record of the backlog's first parcel. */
static void advance(struct shm_session *s)
{
	struct shm_parcel *parcel = first_parcel(s);
	struct rp_span body = {parcel->body, next_record_bytes(parcel) - sizeof(parcel->event)};

	if (parcel->event.bytes <= SHM_EVENT_BYTES_MAX) {
		ring_write(s, parcel->event, body);
	} else {
		body.data = (const uint8_t *)parcel + offsetof(struct shm_parcel, event) +
			    parcel->sent_bytes;
		ring_write(s, (struct shm_event){.type = SHM_FRAGMENT, .id = parcel->event.bytes},
			body);
		parcel->sent_bytes += body.length;
		if (parcel->sent_bytes < parcel->event.bytes)
			return;
	}
	backlog_remove(s, parcel);
	if (parcel->consumer)
		shm_outbox_written(parcel->consumer, parcel->last_event);
	if (parcel->reply_consumer)
		rp_mailbox_post(
			s->poller->control, s->poller->owner_ops->job_written, s->owner, parcel);
	else
		free(parcel);
}

bool shm_outbox_flush(struct shm_session *s)
{
	struct shm_shared *shared = s->map.shared;
	uint64_t end = s->event_head + SHM_EVENT_RING_BYTES / 2;
	uint32_t moved;

	while (s->event_head < end && shm_outbox_can_advance(s))
		advance(s);
	moved = s->moved;
	s->moved = 0;
	if (rp_list_empty(&s->backlog))
		rp_list_unlink(&s->unflushed);
	if (!moved)
		return false;
	if (moved & SHM_WAKE_RECORDS)
		atomic_store_explicit(&shared->event_head, s->event_head, memory_order_release);
	if (moved & SHM_WAKE_SPACE)
		atomic_store_explicit(&shared->request_tail, s->request_tail, memory_order_release);
	/* The client cannot make this call block, as the client could a write to an eventfd. */
	if (shm_must_wake(&shared->client_sleeping, moved)) {
		send(s->socket, "", 1, MSG_DONTWAIT | MSG_NOSIGNAL);
		shm_count(&s->poller->wakeups, 1);
	}
	return true;
}
