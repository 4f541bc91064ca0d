/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The PostgreSQL sink's public functions and scheduler. This file receives values from queues and
 * key prefixes, and decides when each entry opens its consumer and uses its connection.
 *
 * connection.c sends the values to the server. value.c acks or dead-letters each value afterwards.
 */

#include <modules/sinks/postgres/postgres.h>

#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <modules/sinks/postgres/connection_priv.h>
#include <modules/sinks/postgres/value_priv.h>

/** The most unacked messages that the sink takes from one queue. */
#define PREFETCH 256

/* ---- Incoming values ---- */

static void on_message(void *ctx, const struct rp_sink_message *m)
{
	struct pg_entry *e = ctx;
	struct rp_list *n;

	/* Ignore the redelivery of a message that only waits for its ack or dead letter. */
	rp_list_foreach (n, &e->settling)
		if (rp_list_entry(n, struct pg_value, node)->message_id == m->message_id)
			return;
	pg_value_add(e, m->message_id, m->key, m->value)->attempt = m->attempt;
}

static void on_withdrawn(void *ctx, uint64_t message_id)
{
	struct pg_entry *e = ctx;
	struct rp_list *lists[2] = {&e->values, &e->settling}, *n;

	for (unsigned i = 0; i < 2; i++)
		rp_list_foreach (n, lists[i])
			if (rp_list_entry(n, struct pg_value, node)->message_id == message_id)
				rp_list_entry(n, struct pg_value, node)->withdrawn = true;
}

static void on_end(void *ctx, const char *reason)
{
	struct pg_entry *e = ctx;

	RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO, "PostgreSQL sink: queue %s: consumer closed: %s",
		e->spec.event, reason);
	e->consumer = NULL;
	e->next_ns = RP_MAX(e->next_ns, pg_now_ns(e->p) + PG_RETRY_NS);
	pg_schedule(e->p);
}

bool rp_postgres_has_space(struct rp_postgres *p, unsigned entry)
{
	struct pg_entry *e = &p->entries[entry];

	RP_ASSERT(entry < p->entry_count && e->spec.is_prefix);
	if (e->value_count < PG_PREFIX_BACKLOG_MAX)
		return true;
	e->backpressured = true;
	p->counters.prefix_waits++;
	return false;
}

void rp_postgres_put(struct rp_postgres *p, unsigned entry, int64_t revision, struct rp_span key,
	struct rp_span value, bool is_confined)
{
	RP_ASSERT(entry < p->entry_count && p->entries[entry].spec.is_prefix);
	p->counters.prefix_puts++;
	pg_value_add(&p->entries[entry], (uint64_t)revision, key, value)->is_confined = is_confined;
}

int64_t rp_postgres_oldest(const struct rp_postgres *p, unsigned entry)
{
	const struct pg_entry *e = &p->entries[entry];
	const struct rp_list *lists[2] = {&e->values, &e->settling};
	int64_t oldest = INT64_MAX;

	for (unsigned i = 0; i < 2; i++)
		for (struct rp_list *n = lists[i]->next; n != lists[i]; n = n->next)
			oldest = RP_MIN(oldest,
				(int64_t)rp_list_entry(n, struct pg_value, node)->message_id);
	return oldest;
}

void rp_postgres_lead(struct rp_postgres *p, unsigned entry)
{
	struct pg_entry *e = &p->entries[entry];

	pg_conn_drop(e);
	while (!rp_list_empty(&e->values))
		pg_value_free(rp_list_entry(e->values.next, struct pg_value, node));
	e->exclusive = true;
	e->next_ns = e->failures = 0;
}

void rp_postgres_deleted(struct rp_postgres *p, unsigned entry)
{
	p->counters.prefix_deletes++;
}

void rp_postgres_full_read(struct rp_postgres *p, unsigned entry)
{
	p->counters.prefix_full_reads++;
	RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO,
		"PostgreSQL sink: prefix %s: writing all keys, because the history of the unwritten puts is unknown or compacted",
		p->entries[entry].spec.event);
}

void rp_postgres_set_url(struct rp_postgres *p, const char *url)
{
	explicit_bzero(p->url, strlen(p->url));
	free(p->url);
	p->url = rp_format("%s", url);
	for (struct pg_entry *e = p->entries; e < p->entries + p->entry_count; e++) {
		e->outdated = true;
		e->next_ns = 0;
		if (e->state < PG_WRITING)
			pg_conn_drop(e);
	}
	pg_schedule(p);
}

/* ---- Scheduling ---- */

static void entry_open(struct pg_entry *e)
{
	static const struct rp_sink_consumer_ops ops = {
		.message = on_message, .withdrawn = on_withdrawn, .end = on_end};
	struct rp_postgres *p = e->p;

	e->generation++;
	e->consumer = p->host->consume(p->host->ctx,
		(struct rp_span){(const uint8_t *)e->spec.event, strlen(e->spec.event)}, PREFETCH,
		&ops, e);
	if (!e->consumer)
		e->next_ns = pg_now_ns(p) + PG_RETRY_NS;
}

static bool entry_busy(const struct pg_entry *e)
{
	return e->state >= PG_WRITING || !rp_list_empty(&e->settling);
}

static void entry_close(struct pg_entry *e)
{
	e->p->host->close(e->consumer);
	e->consumer = NULL;
	e->generation++;
}

/* Starts the entry's work that is due. Returns the entry's next deadline, or RP_NEVER. */
static uint64_t entry_run(struct pg_entry *e)
{
	struct rp_postgres *p = e->p;
	uint64_t next_ns = pg_entry_retry_settling(e);

	/* The value that has failed was removed, or is now another node's. */
	if (!pg_entry_next(e))
		e->failures = 0;
	if (!e->spec.is_prefix && (!e->on || p->paused)) {
		if (e->consumer && !entry_busy(e)) {
			entry_close(e);
			pg_schedule(p);
		}
		return next_ns;
	}
	if (!pg_entry_may_write(e))
		return next_ns;
	if (e->next_ns > pg_now_ns(p))
		return RP_MIN(next_ns, e->next_ns);
	if (!e->spec.is_prefix && !e->consumer) {
		entry_open(e);
		if (!e->consumer)
			next_ns = RP_MIN(next_ns, e->next_ns);
	}
	if (pg_entry_next(e))
		pg_conn_run(e);
	return next_ns;
}

static void on_run(void *ctx)
{
	struct rp_postgres *p = ctx;
	uint64_t next_ns = RP_NEVER;

	for (unsigned i = 0; i < p->entry_count; i++)
		next_ns = RP_MIN(next_ns, entry_run(&p->entries[i]));
	/* An entry that failed in the loop above has a new backoff deadline. */
	for (unsigned i = 0; i < p->entry_count; i++)
		if (p->entries[i].next_ns > pg_now_ns(p))
			next_ns = RP_MIN(next_ns, p->entries[i].next_ns);
	rp_loop_timer_at(p->loop, &p->timer, next_ns);
}

void rp_postgres_queue(struct rp_postgres *p, unsigned entry, bool on)
{
	RP_ASSERT(entry < p->entry_count && !p->entries[entry].spec.is_prefix);
	if (p->entries[entry].on == on)
		return;
	p->entries[entry].on = on;
	pg_schedule(p);
}

void rp_postgres_pause(struct rp_postgres *p, bool on)
{
	p->paused = on;
	pg_schedule(p);
}

bool rp_postgres_busy(const struct rp_postgres *p)
{
	for (unsigned i = 0; i < p->entry_count; i++)
		if (!p->entries[i].exclusive && entry_busy(&p->entries[i]))
			return true;
	return false;
}

/* ---- Lifecycle and status ---- */

struct rp_postgres *rp_postgres_create(
	const struct rp_postgres_config *config, char *error, size_t error_size)
{
	struct rp_postgres *p = rp_zalloc(sizeof(*p));
	struct pg_spec *specs = rp_zalloc(RP_POSTGRES_ENTRIES_MAX * sizeof(*specs));
	int count = pg_specs_parse(config->upsert, config->dead_letter ? config->dead_letter : "",
		specs, error, error_size);

	for (int i = 0; i < count; i++) {
		struct pg_entry *e = &p->entries[i];

		e->p = p;
		e->index = (unsigned)i;
		e->spec = specs[i];
		rp_list_init(&e->values);
		rp_list_init(&e->settling);
		pg_conn_init(e);
	}
	free(specs);
	if (count < 0) {
		free(p);
		return NULL;
	}
	p->entry_count = (unsigned)count;
	p->loop = config->loop;
	p->host = config->host;
	p->url = rp_format("%s", config->url);
	p->dead_letter = rp_format("%s", config->dead_letter ? config->dead_letter : "");
	p->on_space = config->on_space;
	p->leads = config->leads;
	p->confirm = config->confirm;
	p->ctx = config->ctx;
	rp_loop_timer_setup(&p->timer, on_run, p);
	rp_loop_task_setup(&p->task, on_run, p);
	return p;
}

void rp_postgres_destroy(struct rp_postgres *p)
{
	if (!p)
		return;
	rp_loop_timer_cancel(&p->timer);
	rp_loop_task_cancel(&p->task);
	for (unsigned i = 0; i < p->entry_count; i++) {
		struct pg_entry *e = &p->entries[i];
		struct rp_list *lists[2] = {&e->values, &e->settling};

		if (e->consumer)
			entry_close(e);
		pg_conn_drop(e);
		for (unsigned k = 0; k < 2; k++)
			while (!rp_list_empty(lists[k]))
				pg_value_free(rp_list_entry(lists[k]->next, struct pg_value, node));
		pg_spec_free(&e->spec);
	}
	explicit_bzero(p->url, strlen(p->url));
	free(p->url);
	free(p->dead_letter);
	free(p);
}

unsigned rp_postgres_entry_count(const struct rp_postgres *p)
{
	return p->entry_count;
}

struct rp_span rp_postgres_event(const struct rp_postgres *p, unsigned entry, bool *is_prefix)
{
	const struct pg_spec *s = &p->entries[entry].spec;

	*is_prefix = s->is_prefix;
	return (struct rp_span){(const uint8_t *)s->event, strlen(s->event)};
}

const char *rp_postgres_table(const struct rp_postgres *p, unsigned entry)
{
	return p->entries[entry].spec.table;
}

const struct rp_postgres_counters *rp_postgres_counters(const struct rp_postgres *p)
{
	return &p->counters;
}

void rp_postgres_each(struct rp_postgres *p,
	void (*fn)(void *ctx, const struct rp_postgres_state *state), void *ctx)
{
	for (unsigned i = 0; i < p->entry_count; i++) {
		const struct pg_entry *e = &p->entries[i];
		const struct rp_postgres_state state = {
			.event = {(const uint8_t *)e->spec.event, strlen(e->spec.event)},
			.is_prefix = e->spec.is_prefix,
			.connected = e->state >= PG_READY,
			.table = e->spec.table,
			.pending = e->value_count,
			.failures = e->failures,
			.error = e->error,
			.may_blame_value = e->may_blame_value,
		};

		fn(ctx, &state);
	}
}
