/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The ClickHouse sink's state machine: consumers, batching, inserts and acks.
 *
 * A message passes through these steps:
 * - on_message() appends the value to the open batch of its queue.
 * - on_run() takes a batch that is full or old enough, and asks for the table's columns.
 * - on_described() refuses the messages that are out of range, and sends the rest as one INSERT.
 * - on_inserted() acks the batch, retries the batch, or halves the batch to find an invalid row.
 *   enum rp_sink_suspicion describes what follows an error that may not be the row's.
 *
 * Callbacks mostly record what happened and schedule on_run(), which starts new work.
 */

#include <modules/sinks/clickhouse/clickhouse.h>

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <modules/sinks/clickhouse/clickhouse_priv.h>
#include <modules/sinks/clickhouse/row_priv.h>

/** The delay before the sink tries again to open a consumer. */
#define CONSUME_RETRY_NS RP_NS_PER_S
#define ACK_RETRY_NS RP_NS_PER_S
#define PREFETCH_MAX 1000000u
#define INSERT_TIMEOUT_MS 600000
/** The timeout of the query for the server's settings. */
#define DETECTION_TIMEOUT_MS 20000
/** How long the inserts of a busy queue share one description of the table. */
#define DESCRIPTION_NS (100 * RP_NS_PER_MS)
/** See ch_batch.repeats_left. */
#define REPEATS_IN_DOUBT 3

/** A group of messages that ClickHouse has stored and whose ack has not completed. */
struct ch_ack {
	struct rp_list node; /**< In ch_queue.acks or ch_queue.ack_retries. */
	struct ch_queue *q;
	uint64_t generation, retry_ns;
	uint32_t count;
	uint64_t message_id[RP_SINK_ACKS_MAX];
};

static void schedule_run(struct rp_clickhouse *c)
{
	rp_loop_task_post(c->loop, &c->task);
}

static uint64_t now_ns(const struct rp_clickhouse *c)
{
	return rp_loop_now_ns(c->loop);
}

/* ---- Acks ---- */

static void ack_send(struct ch_ack *a);

static void ack_free(struct ch_ack *a)
{
	rp_list_unlink(&a->node);
	free(a);
}

static void on_acked(void *ctx, int status, const char *message, int64_t result)
{
	struct ch_ack *a = ctx;
	struct ch_queue *q = a->q;
	struct rp_clickhouse *c = q->c;

	c->acking -= a->count;
	if (status == RP_SINK_STATUS_UNAVAILABLE && q->consumer && a->generation == q->generation) {
		c->counters.acks_failed += a->count;
		a->retry_ns = now_ns(c) + ACK_RETRY_NS;
		rp_list_unlink(&a->node);
		rp_list_push_back(&q->ack_retries, &a->node);
		schedule_run(c);
		return;
	}
	/*
	 * The first attempt of a retried ack may have succeeded, so only first attempts count as
	 * late.
	 */
	if (!a->retry_ns)
		c->counters.acks_late += a->count - (status == 0 ? (uint32_t)result : 0);
	ack_free(a);
	/* A queue that is closing waits for the last ack. */
	if (c->acking == 0)
		schedule_run(c);
}

static void ack_send(struct ch_ack *a)
{
	rp_list_unlink(&a->node);
	rp_list_push_back(&a->q->acks, &a->node);
	a->q->c->acking += a->count;
	a->q->c->host->acks(a->q->consumer, a->message_id, a->count, on_acked, a);
}

/*
 * Acks the rows of a batch that were not withdrawn. Each group of RP_SINK_ACKS_MAX rows costs one
 * message to the shard.
 */
static void batch_ack(const struct ch_batch *b)
{
	struct ch_ack *a = NULL;

	for (uint32_t i = 0; i < b->count; i++) {
		if (b->rows[i].withdrawn) {
			b->q->c->counters.acks_late++;
			continue;
		}
		if (!a) {
			a = rp_zalloc(sizeof(*a));
			a->q = b->q;
			a->generation = b->q->generation;
			rp_list_init(&a->node);
		}
		a->message_id[a->count++] = b->rows[i].message_id;
		if (a->count == RP_SINK_ACKS_MAX) {
			ack_send(a);
			a = NULL;
		}
	}
	if (a)
		ack_send(a);
}

/* Returns true if the message is already in the table and only its ack is outstanding. */
static bool is_written(struct ch_queue *q, uint64_t message_id)
{
	struct rp_list *lists[2] = {&q->acks, &q->ack_retries}, *n;

	for (unsigned i = 0; i < 2; i++)
		rp_list_foreach (n, lists[i]) {
			const struct ch_ack *a = rp_list_entry(n, struct ch_ack, node);

			for (uint32_t k = 0; k < a->count; k++)
				if (a->message_id[k] == message_id)
					return true;
		}
	return false;
}

/* Resends the failed acks that are due. Returns the time of the next retry, or RP_NEVER. */
static uint64_t retry_acks(struct ch_queue *q)
{
	while (!rp_list_empty(&q->ack_retries)) {
		struct ch_ack *a = rp_list_entry(q->ack_retries.next, struct ch_ack, node);

		if (!q->consumer || a->generation != q->generation)
			ack_free(a);
		else if (a->retry_ns <= now_ns(q->c))
			ack_send(a);
		else
			return a->retry_ns;
	}
	return RP_NEVER;
}

/* ---- Consumer callbacks ---- */

/*
 * Rejects a message that ClickHouse can never store. Only the consumer's first rejection is logged.
 */
static void refuse(struct ch_queue *q, uint64_t message_id, const char *why)
{
	struct rp_clickhouse *c = q->c;

	if (q->refused == 0)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"ClickHouse sink: queue %.*s: rejected a message: %s", (int)q->name_length,
			(const char *)q->name, why);
	snprintf(q->error, sizeof(q->error), "%s", why);
	q->refused++;
	c->counters.rows_refused++;
	c->host->reject(q->consumer, message_id, why);
}

/* Returns the batch that collects new rows, and creates one if necessary. */
static struct ch_batch *open_batch(struct ch_queue *q)
{
	struct ch_batch *b;

	if (!rp_list_empty(&q->batches)) {
		b = rp_list_entry(q->batches.prev, struct ch_batch, node);
		if (b->state == CH_BATCH_OPEN)
			return b;
	}
	b = ch_batch_new(q);
	b->rows = rp_array_grow(b->rows, &b->size, q->last_count, sizeof(*b->rows));
	rp_bytebuf_reserve(&b->body, q->last_length + q->last_length / 8);
	b->first_ns = now_ns(q->c);
	rp_list_push_back(&q->batches, &b->node);
	return b;
}

static void on_message(void *ctx, const struct rp_sink_message *m)
{
	struct ch_queue *q = ctx;
	struct rp_clickhouse *c = q->c;
	enum ch_row_kind row = ch_row_classify(m->value);
	struct ch_misfit misfit;
	struct ch_batch *b;
	bool fits;

	if (row == CH_ROW_EMPTY) {
		c->counters.rows_empty_dropped++;
		c->host->ack(q->consumer, m->message_id, NULL, NULL);
		return;
	}
	if (row == CH_ROW_INVALID) {
		refuse(q, m->message_id, "the value is not a JSON object");
		return;
	}
	/* Ignore the redelivery of a message that is already in the table. */
	if (m->attempt > 1 && is_written(q, m->message_id))
		return;
	b = open_batch(q);
	if (b->count > 0 && b->body.length + m->value.length + 1 > c->limits.batch_bytes) {
		b->state = CH_BATCH_READY;
		b = open_batch(q);
	}
	ch_batch_add(b, m->message_id, m->value);
	/*
	 * An early check does not delay the insert. Only a new description can refuse a message,
	 * or round a value.
	 */
	fits = ch_rows_fit(&q->schema, m->value, &misfit);
	b->rows[b->count - 1].fits = fits && !misfit.needs_rounding;
	q->pending++;
	q->pending_bytes += m->value.length + 1;
	if (b->count >= c->limits.batch_rows || b->body.length >= c->limits.batch_bytes)
		b->state = CH_BATCH_READY;
	schedule_run(c);
}

static void on_withdrawn(void *ctx, uint64_t message_id)
{
	struct ch_queue *q = ctx;
	struct rp_list *n;

	rp_list_foreach (n, &q->batches) {
		struct ch_batch *b = rp_list_entry(n, struct ch_batch, node);

		for (uint32_t i = 0; i < b->count; i++)
			if (b->rows[i].message_id == message_id && b->generation == q->generation &&
				!b->rows[i].withdrawn) {
				b->rows[i].withdrawn = true;
				b->withdrawn++;
				q->c->counters.withdrawn++;
				return;
			}
	}
}

static void batch_end(struct ch_batch *b)
{
	struct ch_queue *q = b->q;

	q->pending -= b->count;
	for (uint32_t i = 0; i < b->count; i++)
		q->pending_bytes -= b->rows[i].length;
	ch_batch_free(b);
}

/*
 * Drops the batches that are not being sent. The consumer has ended, so the queue redelivers their
 * messages.
 */
static void drop_idle_batches(struct ch_queue *q)
{
	struct rp_list *n, *t;

	q->probes_left = 0;
	rp_list_foreach_safe (n, t, &q->batches) {
		struct ch_batch *b = rp_list_entry(n, struct ch_batch, node);

		if (b->state != CH_BATCH_SENDING)
			batch_end(b);
	}
}

static void on_end(void *ctx, const char *reason)
{
	struct ch_queue *q = ctx;

	RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO, "ClickHouse sink: queue %.*s: consumer closed: %s",
		(int)q->name_length, (const char *)q->name, reason);
	q->consumer = NULL;
	q->next_ns = RP_MAX(q->next_ns, now_ns(q->c) + CONSUME_RETRY_NS);
	drop_idle_batches(q);
	schedule_run(q->c);
}

/* ---- Inserts ---- */

/* Starts the queue's backoff. */
static void queue_failed(struct ch_queue *q, const char *why, enum rp_clickhouse_obstacle obstacle)
{
	uint64_t wait_ns;
	struct rp_list *n;

	/* The success of a probe says nothing about a failure after the backoff. */
	rp_list_foreach (n, &q->batches) {
		struct ch_batch *b = rp_list_entry(n, struct ch_batch, node);

		if (b->suspicion == RP_SINK_ACCUSED)
			b->suspicion = RP_SINK_UNSUSPECTED;
	}
	q->probes_left = 0;
	/* A feature detection that fails during a backoff does not extend the backoff. */
	if (q->next_ns > now_ns(q->c))
		return;
	q->failures++;
	wait_ns = rp_sink_backoff_ns(q->failures);
	q->next_ns = now_ns(q->c) + wait_ns;
	q->obstacle = obstacle;
	snprintf(q->error, sizeof(q->error), "%s", why);
	RP_LOG(RP_LOG_QUEUE, q->failures == 1 ? RP_LOG_WARNING : RP_LOG_INFO,
		"ClickHouse sink: queue %.*s: request failed: %s; retrying in %" PRIu64 " s",
		(int)q->name_length, (const char *)q->name, q->error,
		(uint64_t)(wait_ns / RP_NS_PER_S));
}

static void probes_failed(struct ch_queue *q)
{
	queue_failed(q, q->suspect_error, RP_CLICKHOUSE_OBSTACLE_UNCLEAR);
}

static void suspicions_clear(struct ch_queue *q)
{
	struct rp_list *n;

	rp_list_foreach (n, &q->batches)
		rp_list_entry(n, struct ch_batch, node)->suspicion = RP_SINK_UNSUSPECTED;
}

/* Joins the batches that probes have split, because each insert costs the server a part. */
static void batches_join(struct ch_queue *q)
{
	const struct rp_clickhouse_limits *limits = &q->c->limits;
	struct ch_batch *last = NULL;
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &q->batches) {
		struct ch_batch *b = rp_list_entry(n, struct ch_batch, node);

		if (b->sent)
			last = NULL;
		else if (last && last->count + b->count <= limits->batch_rows &&
			 last->body.length + b->body.length <= limits->batch_bytes)
			ch_batch_join(last, b);
		else
			last = b;
	}
}

/* Draws the conclusions from a successful insert about the messages that have failed. */
static void suspicions_update(struct ch_batch *done)
{
	struct ch_queue *q = done->q;

	/* The failure was a general one, so it says nothing about the other messages. */
	if (done->suspicion != RP_SINK_UNSUSPECTED) {
		suspicions_clear(q);
		batches_join(q);
	}
	/* Only a probe has batches before it. */
	for (struct rp_list *n = q->batches.next; n != &done->node; n = n->next)
		rp_list_entry(n, struct ch_batch, node)->suspicion = RP_SINK_ACCUSED;
	q->probes_left = 0;
}

static void batch_done(struct ch_batch *b)
{
	struct ch_queue *q = b->q;
	struct rp_clickhouse *c = q->c;
	bool ours = q->consumer && b->generation == q->generation;

	c->counters.inserts++;
	c->counters.rows += b->count;
	c->counters.bytes += b->body.length;
	suspicions_update(b);
	q->failures = 0;
	if (q->refused == 0)
		q->error[0] = '\0';
	if (ours)
		batch_ack(b);
	else
		c->counters.acks_late += b->count;
	batch_end(b);
}

/* Handles an insert that failed with one message, which the server has not stored. */
static void message_failed(struct ch_batch *b, enum ch_outcome outcome, const char *why)
{
	struct ch_queue *q = b->q;
	bool is_proven = outcome == CH_OUTCOME_UNCLEAR && b->suspicion == RP_SINK_ACCUSED;

	if (outcome == CH_OUTCOME_INVALID_ROW || is_proven) {
		if (!b->rows[0].withdrawn)
			refuse(q, b->rows[0].message_id, why);
		batch_end(b);
		return;
	}
	/* The retry may omit the message if the queue has withdrawn it by then. */
	b->sent = false;
	q->c->counters.inserts_failed++;
	if (q->probes_left > 0) {
		b->suspicion = RP_SINK_SUSPECTED;
		q->probes_left--;
		if (q->probes_left == 0)
			probes_failed(q);
	} else if (outcome == CH_OUTCOME_NO_COLUMN) {
		queue_failed(q, why, RP_CLICKHOUSE_OBSTACLE_COLUMN);
	} else {
		b->suspicion = RP_SINK_SUSPECTED;
		q->probes_left = RP_SINK_PROBES_MAX;
		snprintf(q->suspect_error, sizeof(q->suspect_error), "%s", why);
	}
}

/* Returns what the sink does about an outcome, given the batch's earlier attempts. */
static enum ch_outcome outcome_in_context(struct ch_batch *b, enum ch_outcome outcome)
{
	bool would_split = outcome == CH_OUTCOME_UNCLEAR || outcome == CH_OUTCOME_TOO_LARGE;

	if (outcome == CH_OUTCOME_UNKNOWN)
		b->repeats_left = REPEATS_IN_DOUBT;
	if (!would_split || b->repeats_left == 0)
		return outcome;
	b->repeats_left--;
	return CH_OUTCOME_RETRY;
}

static void batch_failed(struct ch_batch *b, enum ch_outcome outcome, const char *why)
{
	struct rp_clickhouse *c = b->q->c;

	b->q->description_ends_ns = 0;
	c->counters.inserts_refused += outcome == CH_OUTCOME_INVALID_ROW;
	if (outcome == CH_OUTCOME_RETRY || outcome == CH_OUTCOME_UNKNOWN ||
		outcome == CH_OUTCOME_TOO_LARGE) {
		c->counters.inserts_failed++;
		queue_failed(b->q, why, RP_CLICKHOUSE_OBSTACLE_SERVER);
		if (outcome == CH_OUTCOME_TOO_LARGE && b->count > 1)
			ch_batch_halve(b);
		else if (outcome != CH_OUTCOME_TOO_LARGE)
			c->has_settings = false; /* the server may come back with another version */
	} else if (b->count > 1) {
		/* The rows before the offending row need not wait. */
		c->counters.batches_halved++;
		ch_batch_halve(b);
	} else {
		message_failed(b, outcome, why);
	}
}

static void batch_set_sending(struct ch_batch *b, bool is_sending)
{
	struct rp_clickhouse *c = b->q->c;

	b->state = is_sending ? CH_BATCH_SENDING : CH_BATCH_READY;
	b->q->sending = is_sending;
	if (is_sending)
		c->sending++;
	else
		c->sending--;
}

static void on_inserted(void *ctx, const struct ch_http_response *a)
{
	struct ch_batch *b = ctx;
	struct ch_queue *q = b->q;
	struct rp_clickhouse *c = q->c;
	enum ch_outcome outcome = outcome_in_context(b, ch_outcome_of(a));
	char why[CH_ERROR_SIZE];

	b->request = NULL;
	batch_set_sending(b, false);
	if (outcome == CH_OUTCOME_DONE) {
		batch_done(b);
	} else if (!q->consumer || b->generation != q->generation) {
		/*
		 * The queue redelivers the rows of an ended consumer, so a retry would add
		 * duplicates.
		 */
		batch_end(b);
	} else {
		ch_error_format(a, why);
		batch_failed(b, outcome, why);
	}
	schedule_run(c);
}

/* Starts a request for a batch, and frees `url`. */
static void batch_post(struct ch_batch *b, char *url, struct rp_span body, ch_http_response_fn done)
{
	struct rp_clickhouse *c = b->q->c;

	b->request = ch_http_post(
		c->http, url, c->user, c->password, body, c->timeout_ns / RP_NS_PER_MS, done, b);
	free(url);
	RP_ASSERT(b->request != NULL);
	batch_set_sending(b, true);
}

static void batch_insert(struct ch_batch *b)
{
	char token[96];

	b->sent = true;
	b->q->last_count = b->count;
	b->q->last_length = b->body.length;
	ch_batch_token(b, token, sizeof(token));
	batch_post(b, ch_insert_url(b->q->c, b->q->table, token), ch_batch_insert_body(b),
		on_inserted);
}

/* Takes a table's description. After a change, all messages need a new check. */
static void queue_set_description(struct ch_queue *q, const char *description)
{
	struct rp_list *n;

	q->description_ends_ns = now_ns(q->c) + DESCRIPTION_NS;
	if (q->description && strcmp(q->description, description) == 0)
		return;
	free(q->description);
	q->description = rp_format("%s", description);
	ch_type_fini(&q->schema);
	q->schema = ch_schema_parse(description, &q->c->dialect);
	rp_list_foreach (n, &q->batches) {
		struct ch_batch *b = rp_list_entry(n, struct ch_batch, node);

		for (uint32_t i = 0; i < b->count; i++)
			b->rows[i].fits = false;
	}
}

/* Forgets a table's description, because the server may now be another one. */
static void queue_forget_description(struct ch_queue *q)
{
	free(q->description);
	q->description = NULL;
	q->description_ends_ns = 0;
}

/* Refuses and removes the messages that the server would store with other values. */
static void batch_refuse_misfits(struct ch_batch *b)
{
	char why[CH_ERROR_SIZE];

	for (struct ch_row *r = b->rows; r < b->rows + b->count; r++) {
		struct ch_misfit misfit;

		if (r->withdrawn || r->fits)
			continue;
		r->fits = ch_rows_fit(&b->q->schema,
			(struct rp_span){b->body.data + r->offset, r->length}, &misfit);
		r->needs_rounding = misfit.needs_rounding;
		if (r->fits)
			continue;
		if (misfit.is_null)
			snprintf(why, sizeof(why),
				"the column %s has null for an %s; send an element, or make the type Nullable, or give the column a DEFAULT",
				misfit.column, misfit.type_name);
		else
			snprintf(why, sizeof(why),
				"the value for the column %s is outside the range of %s; correct the value, or widen the column",
				misfit.column, misfit.type_name);
		r->withdrawn = true;
		b->withdrawn++;
		/* After a change of the table, even a retry must omit the row. */
		b->sent = false;
		refuse(b->q, r->message_id, why);
	}
	if (!b->sent)
		ch_batch_remove_withdrawn(b);
}

static void on_described(void *ctx, const struct ch_http_response *a)
{
	struct ch_batch *b = ctx;
	struct ch_queue *q = b->q;
	char why[CH_ERROR_SIZE];

	b->request = NULL;
	batch_set_sending(b, false);
	schedule_run(q->c);
	if (!q->consumer || b->generation != q->generation) {
		batch_end(b);
	} else if (!ch_response_is_ok(a)) {
		ch_error_format(a, why);
		batch_failed(b, CH_OUTCOME_RETRY, why);
	} else if (b->url_changes == q->c->url_changes) {
		queue_set_description(q, a->body);
		batch_refuse_misfits(b);
		if (b->count > 0)
			batch_insert(b);
		else
			batch_end(b);
	}
}

static bool batch_needs_description(const struct ch_batch *b)
{
	for (uint32_t i = 0; i < b->count; i++) {
		if (!b->rows[i].fits)
			return true;
	}
	return now_ns(b->q->c) >= b->q->description_ends_ns;
}

/*
 * An insert follows a recent description of its table, which can change at any time. That query
 * also precedes each retry, and shows that the sink can recognize the server's confirmation.
 */
static void batch_send(struct ch_batch *b)
{
	if (!batch_needs_description(b)) {
		batch_insert(b);
		return;
	}
	b->url_changes = b->q->c->url_changes;
	batch_post(b, ch_describe_url(b->q->c, b->q->table), (struct rp_span){0}, on_described);
}

/*
 * Returns the queue's next batch that is ready to send, or NULL. If a batch becomes due later,
 * lowers *next_ns to that time.
 */
static struct ch_batch *next_batch(struct ch_queue *q, uint64_t *next_ns)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &q->batches) {
		struct ch_batch *b = rp_list_entry(n, struct ch_batch, node);
		uint64_t due_ns = b->first_ns + q->c->limits.batch_ms * RP_NS_PER_MS;

		if (!b->sent) {
			ch_batch_remove_withdrawn(b);
			if (b->count == 0) {
				batch_end(b);
				continue;
			}
		}
		if (q->probes_left > 0 && b->suspicion != RP_SINK_UNSUSPECTED)
			continue;
		while (q->probes_left > 0 && b->count > 1)
			ch_batch_halve(b);
		if (q->probes_left > 0 || b->state == CH_BATCH_READY || due_ns <= now_ns(q->c))
			return b;
		*next_ns = RP_MIN(*next_ns, due_ns);
		return NULL;
	}
	/* All messages have failed, so the next round of probes begins at the front again. */
	if (q->probes_left > 0 && !rp_list_empty(&q->batches)) {
		suspicions_clear(q);
		rp_list_entry(q->batches.next, struct ch_batch, node)->suspicion =
			RP_SINK_SUSPECTED;
		probes_failed(q);
	}
	schedule_run(q->c);
	return NULL;
}

/* ---- Feature detection ---- */

static void on_detected(void *ctx, const struct ch_http_response *a)
{
	struct rp_clickhouse *c = ctx;
	char why[CH_ERROR_SIZE];
	struct rp_list *n;

	c->detection = NULL;
	c->counters.probes++;
	c->has_settings = ch_settings_parse(a, &c->settings, &c->dialect);
	if (c->has_settings) {
		c->detection_failures = 0;
		rp_list_foreach (n, &c->queues)
			queue_forget_description(rp_list_entry(n, struct ch_queue, node));
	} else {
		c->detection_at_ns = now_ns(c) + rp_sink_backoff_ns(++c->detection_failures);
		ch_error_format(a, why);
		rp_list_foreach (n, &c->queues)
			if (!rp_list_empty(&rp_list_entry(n, struct ch_queue, node)->batches))
				queue_failed(rp_list_entry(n, struct ch_queue, node), why,
					RP_CLICKHOUSE_OBSTACLE_SERVER);
	}
	schedule_run(c);
}

/*
 * Returns true if the server's optional settings are known. Otherwise starts the query for them,
 * subject to a backoff.
 */
static bool detect(struct rp_clickhouse *c, uint64_t *next_ns)
{
	char *url;

	if (c->has_settings)
		return true;
	if (c->detection)
		return false;
	if (now_ns(c) < c->detection_at_ns) {
		*next_ns = RP_MIN(*next_ns, c->detection_at_ns);
		return false;
	}
	url = ch_detection_url(c);
	c->detection = ch_http_post(c->http, url, c->user, c->password, (struct rp_span){0},
		DETECTION_TIMEOUT_MS, on_detected, c);
	free(url);
	RP_ASSERT(c->detection != NULL);
	return false;
}

/* ---- Queues ---- */

/*
 * Returns a prefetch of three batches: one that is being acked, one that is being inserted, and one
 * that is being collected.
 */
static uint32_t prefetch_of(const struct rp_clickhouse *c)
{
	return (uint32_t)RP_MIN(3ull * c->limits.batch_rows, PREFETCH_MAX);
}

static void queue_open(struct ch_queue *q)
{
	static const struct rp_sink_consumer_ops ops = {
		.message = on_message, .withdrawn = on_withdrawn, .end = on_end};
	struct rp_clickhouse *c = q->c;

	q->generation++;
	q->refused = 0;
	q->consumer = c->host->consume(
		c->host->ctx, (struct rp_span){q->name, q->name_length}, prefetch_of(c), &ops, q);
	if (!q->consumer)
		q->next_ns = now_ns(c) + CONSUME_RETRY_NS;
}

static void queue_close(struct ch_queue *q)
{
	if (q->consumer)
		q->c->host->close(q->consumer);
	q->consumer = NULL;
	q->generation++;
	drop_idle_batches(q);
}

static bool queue_busy(const struct ch_queue *q)
{
	return q->sending || !rp_list_empty(&q->acks) || !rp_list_empty(&q->ack_retries);
}

static void queue_free(struct ch_queue *q)
{
	while (!rp_list_empty(&q->batches))
		batch_end(rp_list_entry(q->batches.next, struct ch_batch, node));
	while (!rp_list_empty(&q->acks))
		ack_free(rp_list_entry(q->acks.next, struct ch_ack, node));
	while (!rp_list_empty(&q->ack_retries))
		ack_free(rp_list_entry(q->ack_retries.next, struct ch_ack, node));
	rp_list_unlink(&q->node);
	ch_type_fini(&q->schema);
	free(q->description);
	free(q->table);
	free(q);
}

/*
 * Opens or closes the queue's consumer as needed, and starts at most one insert. Returns true if an
 * insert was started.
 */
static bool queue_run(struct ch_queue *q, bool may_send, uint64_t *next_ns)
{
	struct rp_clickhouse *c = q->c;
	struct ch_batch *b;

	/* The messages that have failed were removed, or are now another node's. */
	if (rp_list_empty(&q->batches))
		q->failures = q->probes_left = 0;
	if (!q->on || c->paused) {
		if (!queue_busy(q) && q->consumer) {
			queue_close(q);
			schedule_run(c);
		}
		return false;
	}
	if (q->next_ns > now_ns(c)) {
		if (!q->consumer || !rp_list_empty(&q->batches))
			*next_ns = RP_MIN(*next_ns, q->next_ns);
		return false;
	}
	if (!q->consumer) {
		queue_open(q);
		if (!q->consumer)
			*next_ns = RP_MIN(*next_ns, q->next_ns);
	}
	/* Concurrent inserts of one queue could be stored in either order. */
	if (!may_send || q->sending || rp_list_empty(&q->batches) || !detect(c, next_ns))
		return false;
	b = next_batch(q, next_ns);
	if (!b)
		return false;
	batch_send(b);
	return true;
}

/* Starts all work that is due, and sets the timer for the next deadline. */
static void on_run(void *ctx)
{
	struct rp_clickhouse *c = ctx;
	uint64_t next_ns = RP_NEVER;
	struct rp_list *n, *t, served;

	rp_list_foreach_safe (n, t, &c->queues) {
		struct ch_queue *q = rp_list_entry(n, struct ch_queue, node);

		next_ns = RP_MIN(next_ns, retry_acks(q));
		if (!q->on && !q->consumer && !queue_busy(q))
			queue_free(q);
	}
	/* A queue that starts an insert goes to the end, so that the queues take turns. */
	rp_list_init(&served);
	rp_list_foreach_safe (n, t, &c->queues) {
		if (queue_run(rp_list_entry(n, struct ch_queue, node),
			    c->sending < c->limits.in_flight, &next_ns)) {
			rp_list_remove(n);
			rp_list_push_back(&served, n);
		}
	}
	rp_list_splice_back(&c->queues, &served);
	rp_loop_timer_at(c->loop, &c->timer, next_ns);
}

void rp_clickhouse_queue(struct rp_clickhouse *c, struct rp_span name, bool on)
{
	struct ch_queue *q = NULL;
	struct rp_list *n;

	rp_list_foreach (n, &c->queues) {
		struct ch_queue *known = rp_list_entry(n, struct ch_queue, node);

		if (known->name_length == name.length &&
			memcmp(known->name, name.data, name.length) == 0)
			q = known;
	}
	if (!q && (!on || name.length > sizeof(q->name)))
		return;
	if (!q) {
		q = rp_zalloc(sizeof(*q));
		q->c = c;
		rp_list_init(&q->batches);
		rp_list_init(&q->acks);
		rp_list_init(&q->ack_retries);
		q->name_length = name.length;
		memcpy(q->name, name.data, name.length);
		q->table = ch_table_of(name, c->database);
		rp_list_push_front(&c->queues, &q->node);
		if (!q->table)
			RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
				"ClickHouse sink: queue %.*s names no table, so its messages stay queued; "
				"use ch:TABLE or ch:DB.TABLE",
				(int)name.length, (const char *)name.data);
	}
	if (q->on == (on && q->table))
		return;
	q->on = on && q->table;
	schedule_run(c);
}

/* ---- Lifecycle and status ---- */

static const struct rp_clickhouse_limits *limits_ok(const struct rp_clickhouse_limits *l)
{
	RP_ASSERT(l->batch_rows > 0 && l->in_flight > 0 && l->batch_bytes > 0);
	return l;
}

struct rp_clickhouse *rp_clickhouse_create(const struct rp_clickhouse_config *config)
{
	struct rp_clickhouse *c = rp_zalloc(sizeof(*c));

	if (ch_url_parse(config->url, &c->url, &c->user, &c->password) != 0) {
		free(c);
		errno = EINVAL;
		return NULL;
	}
	c->loop = config->loop;
	c->host = config->host;
	c->database =
		strdup(config->database && config->database[0] ? config->database : "default");
	RP_ASSERT(c->database != NULL);
	c->node = config->node;
	c->timeout_ns =
		(config->timeout_ms ? config->timeout_ms : INSERT_TIMEOUT_MS) * RP_NS_PER_MS;
	c->limits = *limits_ok(&config->limits);
	c->http = ch_http_new(config->loop);
	rp_list_init(&c->queues);
	rp_loop_timer_setup(&c->timer, on_run, c);
	rp_loop_task_setup(&c->task, on_run, c);
	return c;
}

static void url_free(char *url, char *user, char *password)
{
	if (password)
		explicit_bzero(password, strlen(password));
	free(url);
	free(user);
	free(password);
}

bool rp_clickhouse_url_is_valid(const char *text)
{
	char *url, *user, *password;
	int rc = ch_url_parse(text, &url, &user, &password);

	url_free(url, user, password);
	return rc == 0;
}

void rp_clickhouse_set_url(struct rp_clickhouse *c, const char *url)
{
	struct rp_list *n;

	url_free(c->url, c->user, c->password);
	RP_ASSERT(ch_url_parse(url, &c->url, &c->user, &c->password) == 0);
	ch_http_cancel(c->detection);
	c->detection = NULL;
	c->has_settings = false;
	c->url_changes++;
	c->detection_at_ns = c->detection_failures = 0;
	rp_list_foreach (n, &c->queues)
		rp_list_entry(n, struct ch_queue, node)->next_ns = 0;
	schedule_run(c);
}

void rp_clickhouse_destroy(struct rp_clickhouse *c)
{
	if (!c)
		return;
	while (!rp_list_empty(&c->queues)) {
		struct ch_queue *q = rp_list_entry(c->queues.next, struct ch_queue, node);

		queue_close(q);
		queue_free(q);
	}
	ch_http_free(c->http);
	rp_loop_timer_cancel(&c->timer);
	rp_loop_task_cancel(&c->task);
	url_free(c->url, c->user, c->password);
	free(c->database);
	free(c);
}

void rp_clickhouse_set_limits(struct rp_clickhouse *c, const struct rp_clickhouse_limits *l)
{
	c->limits = *limits_ok(l);
	schedule_run(c);
}

void rp_clickhouse_pause(struct rp_clickhouse *c, bool on)
{
	c->paused = on;
	schedule_run(c);
}

bool rp_clickhouse_busy(const struct rp_clickhouse *c)
{
	return c->sending > 0 || c->acking > 0;
}

const struct rp_clickhouse_counters *rp_clickhouse_counters(const struct rp_clickhouse *c)
{
	return &c->counters;
}

uint32_t rp_clickhouse_in_flight(const struct rp_clickhouse *c)
{
	return c->sending;
}

void rp_clickhouse_each(struct rp_clickhouse *c,
	void (*fn)(void *ctx, const struct rp_clickhouse_state *state), void *ctx)
{
	struct rp_list *n;

	rp_list_foreach (n, &c->queues) {
		const struct ch_queue *q = rp_list_entry(n, struct ch_queue, node);
		const struct rp_clickhouse_state state = {
			.queue = {q->name, q->name_length},
			.table = q->table ? q->table : "",
			.pending = q->pending,
			.pending_bytes = q->pending_bytes,
			.refused = q->refused,
			.failures = q->failures,
			.error = q->error,
			.obstacle = q->obstacle,
		};

		fn(ctx, &state);
	}
}
