/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The life of a value in the PostgreSQL sink. A value waits in its entry's backlog until
 * transaction.c reports the outcome. The value then waits in the settling list until its dead
 * letter, if any, and its ack have succeeded.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/log.h>
#include <base/util/span.h>
#include <modules/sinks/postgres/value_priv.h>

void pg_value_free(struct pg_value *v)
{
	rp_list_unlink(&v->node);
	v->e->value_count--;
	free(v);
}

struct pg_value *pg_value_add(
	struct pg_entry *e, uint64_t message_id, struct rp_span name, struct rp_span value)
{
	struct pg_value *v = rp_zalloc(sizeof(*v) + name.length + value.length + 2);

	v->e = e;
	v->message_id = message_id;
	v->generation = e->generation;
	v->attempt = 1;
	v->name_length = name.length;
	memcpy(v->name, name.data, name.length);
	v->value = v->name + name.length + 1;
	v->length = value.length;
	if (value.length > 0)
		memcpy(v->value, value.data, value.length);
	rp_list_push_back(&e->values, &v->node);
	e->value_count++;
	pg_schedule(e->p);
	return v;
}

bool pg_value_has_source(const struct pg_value *v)
{
	return v->e->spec.is_prefix || (v->e->consumer && v->generation == v->e->generation);
}

bool pg_value_is_ours(const struct pg_value *v)
{
	return pg_value_has_source(v) && !v->withdrawn;
}

/* Resumes a key prefix under backpressure once half of its backlog is gone. */
static void notify_space(struct pg_entry *e)
{
	if (!e->backpressured || e->value_count > PG_PREFIX_BACKLOG_MAX / 2)
		return;
	e->backpressured = false;
	if (e->p->on_space)
		e->p->on_space(e->p->ctx, e->index);
}

static void on_acked(void *ctx, int status, const char *message, int64_t result)
{
	struct pg_value *v = ctx;
	struct pg_entry *e = v->e;

	v->in_progress = false;
	if (status == RP_SINK_STATUS_UNAVAILABLE && pg_value_is_ours(v)) {
		v->retry_ns = pg_now_ns(e->p) + PG_RETRY_NS;
	} else {
		e->p->counters.acks_late += status != 0 || result == 0;
		pg_value_free(v);
	}
	pg_schedule(e->p);
}

/* Finishes with a value: acks a queue's message, or frees the value of a key. */
static void value_ack(struct pg_value *v)
{
	struct pg_entry *e = v->e;

	if (!pg_value_is_ours(v) || e->spec.is_prefix) {
		e->p->counters.acks_late += !e->spec.is_prefix;
		pg_value_free(v);
		notify_space(e);
		return;
	}
	v->state = PG_VALUE_ACKED;
	v->in_progress = true;
	rp_list_unlink(&v->node);
	rp_list_push_back(&e->settling, &v->node);
	e->p->host->ack(e->consumer, v->message_id, on_acked, v);
}

/* ---- Refused values ---- */

/* Leaves a refused value at its source. A queue parks or dead-letters the message by itself. */
static void value_keep(struct pg_value *v)
{
	struct pg_entry *e = v->e;

	e->p->counters.kept++;
	if (!e->spec.is_prefix && pg_value_is_ours(v))
		e->p->host->reject(e->consumer, v->message_id, v->error);
	pg_value_free(v);
	notify_space(e);
}

static void on_refused_sent(void *ctx, int status, const char *message, int64_t result)
{
	struct pg_value *v = ctx;
	struct pg_entry *e = v->e;

	v->in_progress = false;
	if (status == 0) {
		*(e->p->dead_letter[0] ? &e->p->counters.dead_letters : &e->p->counters.kept) += 1;
		value_ack(v);
	} else if (status == RP_SINK_STATUS_INVALID) {
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"PostgreSQL sink: %s: the refused value of %.*s stays at its source, because no queue takes the value: %s",
			e->spec.event, (int)v->name_length, (const char *)v->name, message);
		value_keep(v);
	} else {
		e->p->counters.dead_letter_retries++;
		v->retry_ns = pg_now_ns(e->p) + PG_RETRY_NS;
		snprintf(e->error, sizeof(e->error), "cannot enqueue a refused value: %s", message);
	}
	pg_schedule(e->p);
}

/* Sends a value to the dead-letter queue, or else to the parking queue of the value's prefix. */
static void refused_send(struct pg_value *v)
{
	struct rp_postgres *p = v->e->p;
	char message_key[RP_MESSAGE_KEY_BYTES_MAX + 1];
	struct rp_span name = {v->name, v->name_length}, value = {v->value, v->length};
	char *letter = p->dead_letter[0] ? pg_dead_letter_format(v, &value.length) : NULL;

	if (v->e->spec.is_prefix) {
		pg_message_key_of(name, message_key);
		name = rp_span_of(message_key);
	}
	if (letter)
		value.data = (const uint8_t *)letter;
	v->in_progress = true;
	p->host->send(p->host->ctx, rp_span_of(letter ? p->dead_letter : v->e->spec.parking), name,
		value, letter ? NULL : v->error, on_refused_sent, v);
	free(letter);
}

void pg_value_refuse(struct pg_value *v, const char *why)
{
	struct pg_entry *e = v->e;
	struct rp_postgres *p = e->p;

	p->counters.refused++;
	snprintf(v->error, sizeof(v->error), "%s", why);
	snprintf(e->error, sizeof(e->error), "%s", why);
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"PostgreSQL sink: %s: cannot write the value of %.*s and will not retry: %s",
		e->spec.event, (int)v->name_length, (const char *)v->name, why);
	if (!pg_value_is_ours(v) ||
		!(p->dead_letter[0] || (e->spec.is_prefix && !v->is_confined))) {
		value_keep(v);
		return;
	}
	v->state = PG_VALUE_REFUSED;
	rp_list_unlink(&v->node);
	rp_list_push_back(&e->settling, &v->node);
	pg_schedule(p);
}

void pg_value_done(struct pg_value *v, uint64_t rows)
{
	struct pg_entry *e = v->e;

	e->p->counters.values++;
	e->p->counters.rows += rows;
	e->failures = 0;
	e->error[0] = '\0';
	value_ack(v);
}

void pg_value_empty(struct pg_value *v)
{
	v->e->p->counters.values_empty++;
	value_ack(v);
}

void pg_entry_failed(struct pg_entry *e, const char *why, bool may_blame_value)
{
	uint64_t wait_ns;
	struct rp_list *n;

	/* The success of a probe says nothing about a failure after the backoff. */
	rp_list_foreach (n, &e->values) {
		struct pg_value *v = rp_list_entry(n, struct pg_value, node);

		if (v->suspicion == RP_SINK_ACCUSED)
			v->suspicion = RP_SINK_UNSUSPECTED;
	}
	e->probes_left = 0;
	e->may_blame_value = may_blame_value;
	e->failures++;
	wait_ns = rp_sink_backoff_ns(e->failures);
	e->next_ns = pg_now_ns(e->p) + wait_ns;
	snprintf(e->error, sizeof(e->error), "%.*s", (int)strcspn(why, "\r\n"), why);
	RP_LOG(RP_LOG_QUEUE, e->failures == 1 ? RP_LOG_WARNING : RP_LOG_INFO,
		"PostgreSQL sink: %s: %s; retrying in %" PRIu64 " s", e->spec.event, e->error,
		(uint64_t)(wait_ns / RP_NS_PER_S));
	pg_schedule(e->p);
}

struct pg_value *pg_entry_next(struct pg_entry *e)
{
	while (!rp_list_empty(&e->values)) {
		struct pg_value *v = rp_list_entry(e->values.next, struct pg_value, node);

		if (pg_value_is_ours(v) || v->is_sent)
			return v;
		pg_value_free(v);
	}
	return NULL;
}

uint64_t pg_entry_retry_settling(struct pg_entry *e)
{
	uint64_t next_ns = RP_NEVER;
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->settling) {
		struct pg_value *v = rp_list_entry(n, struct pg_value, node);

		/*
		 * The values of a prefix go one at a time, so that a requeue repeats their order.
		 */
		if (v->in_progress || (e->spec.is_prefix && n != e->settling.next))
			continue;
		if (!pg_value_is_ours(v)) {
			pg_value_free(v);
		} else if (v->retry_ns > pg_now_ns(e->p)) {
			next_ns = RP_MIN(next_ns, v->retry_ns);
		} else if (v->state == PG_VALUE_REFUSED) {
			refused_send(v);
		} else {
			v->in_progress = true;
			e->p->host->ack(e->consumer, v->message_id, on_acked, v);
		}
	}
	return next_ns;
}
