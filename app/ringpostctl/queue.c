/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands that work on one queue: `queue show`, `queue peek`, `queue purge`, `dead-letters`
 * and `job`. Each command goes to the queue's dispatcher.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>
#include <model/dead_letter.h>

#include "cluster.h"
#include "commands.h"
#include "definition.h"
#include "json.h"
#include "keys.h"
#include "table.h"

/** The default of --count for peek. */
#define PEEK_COUNT 10
/** The pause before a request for a message that the dispatcher is reading from its disk. */
#define READ_PAUSE_US 2000
#define READ_PAUSES_MAX 5000
/** The default of --delay for show, in seconds. */
#define RATES_S 0.5
/** The default of --count for dead letters and jobs. */
#define LIST_COUNT 100
/** A replay gets its response only after the destination of every message has responded. */
#define CLEAR_TIMEOUT_NS (600 * RP_NS_PER_S)
/** The number of bytes of a value that a table shows. */
#define VALUE_SHOWN 60

/* ---- show ---- */

static void line_count(const char *name, uint64_t count)
{
	printf("%-22s %" PRIu64 "\n", name, count);
}

static void line_ns(const char *name, uint64_t ns, bool is_known)
{
	char text[TABLE_CELL_SIZE];

	printf("%-22s %s\n", name, is_known ? text_ns(text, ns) : "-");
}

/*
 * Prints the median and the 99th percentile of a histogram, each as the upper bound of its bucket.
 */
static void line_times(const char *name, Ringpost__V1__TimesBucket *const *list, size_t count)
{
	static const unsigned parts[] = {50, 99};
	uint64_t all = 0, sum;
	char text[TABLE_CELL_SIZE];

	for (size_t i = 0; i < count; i++)
		all += list[i]->count;
	printf("%-22s ", name);
	for (unsigned p = 0; all > 0 && p < RP_ARRAY_SIZE(parts); p++) {
		size_t i = 0;

		for (sum = list[0]->count; i + 1 < count && sum * 100 < all * parts[p];
			sum += list[i]->count)
			i++;
		printf("%sp%u <= %s", p ? ", " : "", parts[p],
			list[i]->le_us ? text_ns(text, list[i]->le_us * RP_NS_PER_US) : "infinity");
	}
	puts(all > 0 ? "" : "-");
}

static void line_tallies(const char *name, Ringpost__V1__Tally *const *list, size_t count)
{
	for (size_t i = 0; i < count; i++)
		printf("%-22s %s: %" PRIu64 "\n", i == 0 ? name : "",
			list[i]->name[0] ? ESCAPED(list[i]->name) : "(on disk)", list[i]->count);
}

static void show_jobs(const Ringpost__V1__QueueView *q)
{
	line_times("time to first chunk", q->first_chunk_times, q->n_first_chunk_times);
	printf("%-22s %u ended, %u failed\n", "jobs in 5 minutes", q->recent_jobs,
		q->recent_failures);
	line_tallies("jobs by code", q->job_codes, q->n_job_codes);
	if (q->job_faults > 0)
		line_count("  OK, but faults", q->job_faults);
	line_tallies("missing capabilities", q->missing_capabilities, q->n_missing_capabilities);
}

static void show_tasks(const Ringpost__V1__TaskCounts *t)
{
	char text[TABLE_CELL_SIZE];

	line_count("tasks", (uint64_t)t->waiting + t->delayed + t->running + t->succeeded +
				    t->failed + t->cancelled);
	line_count("  waiting", t->waiting);
	line_count("  delayed", t->delayed);
	line_count("  running", t->running);
	line_count("  succeeded", t->succeeded);
	line_count("  failed", t->failed);
	line_count("  cancelled", t->cancelled);
	printf("%-22s %s\n", "bytes of outcomes", text_bytes(text, t->kept_bytes));
	if (t->old_failures > 0)
		printf("%-22s %u\n", "old failures", t->old_failures);
}

static void show_scheduling(const Ringpost__V1__QueueView *q)
{
	uint64_t keyed = q->affinity_hits + q->affinity_misses;

	if (q->is_pool)
		line_count("ready workers", q->workers_ready);
	line_count("free slots", q->slots_free);
	if (q->waits_for[0])
		printf("%-22s %s\n", "why waiting", ESCAPED(q->waits_for));
	if (q->groups > 0)
		line_count("message groups", q->groups);
	line_tallies("  largest, by ready", q->largest_groups, q->n_largest_groups);
	if (keyed > 0)
		printf("%-22s %.0f%% of %" PRIu64 " deliveries\n", "affinity hits",
			100.0 * (double)q->affinity_hits / (double)keyed, keyed);
}

static void show_print(const Ringpost__V1__QueueView *q)
{
	char text[TABLE_CELL_SIZE];

	printf("%-22s %s\n", "queue", ESCAPED(q->name));
	if (q->here)
		printf("%-22s %s, epoch %u, shard %u\n", "dispatcher",
			ESCAPED(text_place(text, q->dispatcher)), q->epoch, q->shard);
	else if (q->dispatcher)
		printf("%-22s %s, epoch %u\n", "dispatcher", NODE_TEXT(q->dispatcher), q->epoch);
	else
		printf("%-22s unknown\n", "dispatcher");
	if (!q->here) {
		puts("Only the dispatcher has the messages; omit --node and --local to see them.");
		line_count("in transit", q->forwards);
		return;
	}
	line_count("messages", q->messages);
	line_count("  ready", q->ready);
	line_count("  unacked", q->in_flight);
	line_count("  delayed", q->delayed);
	line_count("  parked", q->parked);
	line_count("  dead-lettering", q->dead_lettering);
	printf("%-22s %s\n", "bytes", text_bytes(text, q->bytes));
	if (q->tasks)
		show_tasks(q->tasks);
	if (q->recent_attempts > 0)
		printf("%-22s %u ended, %u failed\n", "attempts in 5 minutes", q->recent_attempts,
			q->recent_attempts_failed);
	line_ns("oldest ready", q->ready_oldest_ns, q->ready_oldest_ns > 0);
	line_ns("oldest unacked", q->in_flight_oldest_ns, q->in_flight_oldest_ns > 0);
	line_count("in transit", q->forwards);
	printf("%-22s %u on the dispatcher, %u on other nodes\n", "consumers", q->consumers_local,
		q->consumers_remote);
	show_scheduling(q);
	line_count("enqueued", q->enqueued);
	line_count("acknowledged", q->acks);
	line_count("redelivered", q->redeliveries);
	line_count("discarded", q->discarded);
	line_count("  dead-lettered", q->dead_letters);
	line_count("refused", q->refused);
	line_ns("wait time, mean", q->wait_mean_ns, q->wait_count > 0);
	line_ns("wait time, max", q->wait_max_ns, q->wait_count > 0);
	line_times("wait time", q->wait_times, q->n_wait_times);
	if (q->n_run_times > 0)
		line_times("run time", q->run_times, q->n_run_times);
	if (q->n_first_chunk_times > 0)
		show_jobs(q);
}

/** The state of a queue and its consumers at one moment. */
struct sample {
	Ringpost__V1__QueuesReply *queues;
	Ringpost__V1__ConsumersReply *consumers;
};

static void sample_free(struct sample *l)
{
	ringpost__v1__queues_reply__free_unpacked(l->queues, NULL);
	ringpost__v1__consumers_reply__free_unpacked(l->consumers, NULL);
	*l = (struct sample){0};
}

/*
 * Fetches a sample. Returns 0, or 1 after printing that the queue is unknown or that a call
 * failed.
 */
static int sample_take(struct client *c, struct sample *l, char *name)
{
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;

	q.queue = name;
	q.exact = true;
	l->queues = call_unpack(
		c, "/ringpost.v1.Admin/Queues", &q.base, &ringpost__v1__queues_reply__descriptor);
	if (l->queues && l->queues->n_queues == 0)
		fprintf(stderr, "ringpostctl: queue \"%s\" does not exist on this node\n",
			ESCAPED(name));
	else if (l->queues)
		l->consumers = call_unpack(c, "/ringpost.v1.Admin/Consumers", &q.base,
			&ringpost__v1__consumers_reply__descriptor);
	if (l->consumers)
		return 0;
	sample_free(l);
	return 1;
}

static double per_second(uint64_t now, uint64_t before, uint64_t ns)
{
	return now > before && ns > 0 ? (double)(now - before) * RP_NS_PER_S / (double)ns : 0;
}

/* Finds a consumer in the earlier sample. Returns NULL for a new consumer. */
static const Ringpost__V1__ConsumerView *consumer_before(
	const struct sample *before, const Ringpost__V1__ConsumerView *x)
{
	for (size_t i = 0; before->consumers && i < before->consumers->n_consumers; i++)
		if (strcmp(before->consumers->consumers[i]->uuid, x->uuid) == 0)
			return before->consumers->consumers[i];
	return NULL;
}

/** Rates per second between two samples. All are 0 without an earlier sample. */
struct rates {
	double interval_s, puts, written, acks;
};

/*
 * Computes the rates of the queue. On the dispatcher, the put rate includes the messages from
 * other nodes.
 */
static struct rates queue_rates(const struct sample *l, const struct sample *before)
{
	const Ringpost__V1__QueueView *x, *was;
	uint64_t ns;

	if (!before->queues)
		return (struct rates){0};
	x = l->queues->queues[0];
	was = before->queues->queues[0];
	ns = l->queues->at_ns - before->queues->at_ns;
	return (struct rates){
		.interval_s = (double)ns / RP_NS_PER_S,
		.puts = x->here == was->here ? per_second(x->here ? x->enqueued : x->puts,
						       was->here ? was->enqueued : was->puts, ns)
					     : 0,
		.written = per_second(x->deliveries, was->deliveries, ns),
		.acks = per_second(x->acks, was->acks, ns),
	};
}

static struct rates consumer_rates(
	const struct sample *l, const struct sample *before, const Ringpost__V1__ConsumerView *x)
{
	const Ringpost__V1__ConsumerView *was = consumer_before(before, x);
	uint64_t ns = was ? l->consumers->at_ns - before->consumers->at_ns : 0;

	return (struct rates){
		.written = was ? per_second(x->deliveries, was->deliveries, ns) : 0,
		.acks = was ? per_second(x->acks, was->acks, ns) : 0,
	};
}

static void rates_print(const struct sample *l, const struct sample *before)
{
	static const struct table_column columns[] = {
		{"CONSUMER", ALIGN_LEFT},
		{"NODE", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"DELIVERIES/s", ALIGN_RIGHT},
		{"ACKS/s", ALIGN_RIGHT},
		{"UNACKED", ALIGN_RIGHT},
		{"OLDEST UNACKED", ALIGN_RIGHT},
		{0},
	};
	struct rates r = queue_rates(l, before);
	struct table t;

	if (before->queues)
		printf("%-22s puts %.1f, deliveries %.1f, acks %.1f, over %.1f s\n", "per second",
			r.puts, r.written, r.acks, r.interval_s);
	if (l->consumers->n_consumers == 0)
		return;
	table_init(&t, columns);
	for (size_t i = 0; i < l->consumers->n_consumers; i++) {
		const Ringpost__V1__ConsumerView *x = l->consumers->consumers[i];
		char(*row)[TABLE_CELL_SIZE] = table_row(&t);

		r = consumer_rates(l, before, x);
		snprintf(row[0], TABLE_CELL_SIZE, "%s", x->uuid);
		text_place(row[1], x->node);
		snprintf(row[2], TABLE_CELL_SIZE, "%s", x->state);
		if (before->queues) {
			snprintf(row[3], TABLE_CELL_SIZE, "%.1f", r.written);
			snprintf(row[4], TABLE_CELL_SIZE, "%.1f", r.acks);
		}
		snprintf(row[5], TABLE_CELL_SIZE, "%u", x->unacked);
		if (x->oldest_ns)
			text_ns(row[6], x->oldest_ns);
		else
			snprintf(row[6], TABLE_CELL_SIZE, "-");
	}
	putchar('\n');
	table_print(&t);
}

/* Prints the queue's counters that are not 0. */
static void counters_print(const Ringpost__V1__QueueView *q)
{
	puts(q->here ? "\ncounters on the dispatcher:" : "\ncounters on this node:");
	for (size_t i = 0; i < q->n_counters; i++)
		if (q->counters[i]->value > 0)
			printf("  %-25s %-12" PRIu64 " %s\n", q->counters[i]->name,
				q->counters[i]->value, q->counters[i]->text);
}

static json_t *queue_json(const Ringpost__V1__QueueView *q)
{
	json_t *o = json_message(&q->base), *counters = json_object();

	for (size_t i = 0; i < q->n_counters; i++)
		json_object_set_new(counters, q->counters[i]->name,
			json_integer((json_int_t)q->counters[i]->value));
	json_object_set_new(o, "counters", counters);
	return o;
}

static int show_json(const struct sample *l, const struct sample *before,
	const Ringpost__V1__SettingsReply *settings)
{
	json_t *root = json_head("ringpost.queue_show", l->queues->node), *list = json_array();
	struct rates r = queue_rates(l, before);

	json_object_set_new(root, "queue", queue_json(l->queues->queues[0]));
	json_object_set_new(root, "settings", settings_json(settings));
	if (before->queues)
		json_object_set_new(root, "rates",
			json_pack("{s:f, s:f, s:f, s:f}", "interval_s", r.interval_s, "puts_per_s",
				r.puts, "deliveries_per_s", r.written, "acks_per_s", r.acks));
	for (size_t i = 0; i < l->consumers->n_consumers; i++) {
		const Ringpost__V1__ConsumerView *x = l->consumers->consumers[i];
		json_t *o = json_message(&x->base);

		r = consumer_rates(l, before, x);
		if (before->queues) {
			json_object_set_new(o, "deliveries_per_s", json_real(r.written));
			json_object_set_new(o, "acks_per_s", json_real(r.acks));
		}
		json_array_append_new(list, o);
	}
	json_object_set_new(root, "consumers", list);
	return json_print(root);
}

/* Returns true if the node has answered that it knows no dispatcher of the queue. */
static bool is_unknown(struct client *c, char *name)
{
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;
	Ringpost__V1__QueuesReply *r;
	bool unknown;

	q.queue = name;
	q.exact = true;
	r = call_unpack(
		c, "/ringpost.v1.Admin/Queues", &q.base, &ringpost__v1__queues_reply__descriptor);
	unknown = r && (r->n_queues == 0 || r->queues[0]->dispatcher == 0);
	ringpost__v1__queues_reply__free_unpacked(r, NULL);
	return unknown;
}

/* Shows a queue that has a definition but is not in use. */
static int show_unused(const struct options *o, const Ringpost__V1__SettingsReply *settings)
{
	json_t *root;

	if (!o->json) {
		printf("%-22s %s\n%-22s none; the queue is not in use\n\n", "queue",
			ESCAPED(o->argv[0]), "dispatcher");
		settings_print(settings);
		return 0;
	}
	root = json_head("ringpost.queue_show", settings->node);
	json_object_set_new(root, "settings", settings_json(settings));
	json_object_set_new(root, "consumers", json_array());
	return json_print(root);
}

static int show_in_use(struct client *c, const struct options *o)
{
	Ringpost__V1__SettingsReply *settings = NULL;
	struct sample before = {0}, l = {0};
	double delay;
	int rc;

	if (cluster_select_dispatcher(c, o, o->argv[0]) != 0)
		return 1;
	delay = o->delay >= 0 ? o->delay : RATES_S;
	rc = sample_take(c, &l, o->argv[0]);
	if (rc == 0 && delay > 0) {
		before = l;
		l = (struct sample){0};
		pause_for(c, (uint64_t)(delay * 1e9), NULL);
		rc = sample_take(c, &l, o->argv[0]);
	}
	if (rc == 0 && !(settings = settings_fetch(c, o->argv[0])))
		rc = 1;
	if (rc == 0 && o->json) {
		rc = show_json(&l, &before, settings);
	} else if (rc == 0) {
		show_print(l.queues->queues[0]);
		rates_print(&l, &before);
		putchar('\n');
		settings_print(settings);
		counters_print(l.queues->queues[0]);
	}
	ringpost__v1__settings_reply__free_unpacked(settings, NULL);
	sample_free(&before);
	sample_free(&l);
	return rc;
}

int queue_show(struct client *c, const struct options *o)
{
	Ringpost__V1__SettingsReply *settings = settings_fetch(c, o->argv[0]);
	int rc = !settings					  ? 1
		 : settings->defined && is_unknown(c, o->argv[0]) ? show_unused(o, settings)
								  : show_in_use(c, o);

	ringpost__v1__settings_reply__free_unpacked(settings, NULL);
	return rc;
}

/* ---- messages ---- */

/** The description of a command that lists messages. `jobs` and `parked` select a part. */
struct peek {
	const struct table_column *columns;
	void (*row)(char (*cells)[TABLE_CELL_SIZE], const Ringpost__V1__QueueMessage *m);
	bool jobs, parked;
};

/*
 * Copies the start of a value into a cell, with dots for unprintable bytes. `whole` is false if
 * `data` is already truncated.
 */
static void text_value(char *cell, const uint8_t *data, size_t length, bool whole)
{
	char *end = cell, *cut = cell;
	size_t at = 0;

	for (unsigned shown = 0; at < length && shown < VALUE_SHOWN; shown++) {
		size_t n = rp_escape_printable(data + at, length - at);

		end = n > 0 ? mempcpy(end, data + at, n) : stpcpy(end, ".");
		at += RP_MAX(n, (size_t)1);
		if (shown < VALUE_SHOWN - strlen("..."))
			cut = end;
	}
	*end = '\0';
	if (!whole || at < length)
		strcpy(cut, "...");
}

static void text_cell(char *cell, const char *text)
{
	snprintf(cell, TABLE_CELL_SIZE, "%s", text);
}

/* Writes why a message is not delivered, with the rest of its delay or with its group. */
static void text_waiting(char *cell, const Ringpost__V1__QueueMessage *m)
{
	char text[TABLE_CELL_SIZE];

	if (strcmp(m->waits_for, "delay") == 0)
		snprintf(cell, TABLE_CELL_SIZE, "delay: %.20s left", text_ns(text, m->ready_in_ns));
	else if (strcmp(m->waits_for, "group limit") == 0)
		snprintf(cell, TABLE_CELL_SIZE, "group limit: %s", m->group);
	else
		text_cell(cell, m->waits_for[0] ? m->waits_for : "-");
}

static void peek_row(char (*cells)[TABLE_CELL_SIZE], const Ringpost__V1__QueueMessage *m)
{
	snprintf(cells[0], TABLE_CELL_SIZE, "%" PRIu64, m->id);
	text_cell(cells[1], m->key);
	snprintf(cells[2], TABLE_CELL_SIZE, "%s%s", m->state, m->task ? " task" : "");
	text_waiting(cells[3], m);
	text_ns(cells[4], m->age_ns);
	snprintf(cells[5], TABLE_CELL_SIZE, "%u", m->attempt);
	text_bytes(cells[6], m->size);
	text_value(cells[7], m->value.data, m->value.len, m->value.len == m->size);
	text_cell(cells[8], m->consumer[0] ? m->consumer : "-");
	text_cell(cells[9], m->reason);
}

/*
 * Parses the JSON line at the start of a dead letter. Returns a new reference, or NULL if the
 * message is not a dead letter.
 */
static json_t *dead_letter_header(const Ringpost__V1__QueueMessage *m, size_t *head_length)
{
	const uint8_t *end = m->value.len > 0 ? memchr(m->value.data, '\n', m->value.len) : NULL;
	json_t *head = NULL, *dead_letter;

	if (end)
		head = json_loadb(
			(const char *)m->value.data, (size_t)(end - m->value.data), 0, NULL);
	dead_letter = json_incref(json_object_get(head, "dead_letter"));
	json_decref(head);
	*head_length = dead_letter ? (size_t)(end - m->value.data) + 1 : 0;
	return dead_letter;
}

static const char *string_of(const json_t *o, const char *name)
{
	const char *text = json_string_value(json_object_get(o, name));

	return text ? text : "-";
}

static void dead_letter_row(char (*cells)[TABLE_CELL_SIZE], const Ringpost__V1__QueueMessage *m)
{
	size_t head;
	json_t *dead_letter = dead_letter_header(m, &head);

	snprintf(cells[0], TABLE_CELL_SIZE, "%" PRIu64, m->id);
	text_cell(cells[1], string_of(dead_letter, "queue"));
	text_cell(cells[2], m->key);
	text_cell(cells[3], dead_letter ? string_of(dead_letter, "reason") : "not a dead letter");
	if (dead_letter) {
		text_ns(cells[4],
			(uint64_t)json_integer_value(json_object_get(dead_letter, "age_ms")) *
				RP_NS_PER_MS);
		snprintf(cells[5], TABLE_CELL_SIZE, "%" JSON_INTEGER_FORMAT,
			json_integer_value(json_object_get(dead_letter, "deliveries")));
	}
	text_ns(cells[6], m->age_ns);
	text_bytes(cells[7], m->size - head);
	text_value(cells[8], m->value.data + head, m->value.len - head, m->value.len == m->size);
	text_cell(cells[9], string_of(dead_letter, "detail"));
	json_decref(dead_letter);
}

static json_t *message_json(const Ringpost__V1__QueueMessage *m)
{
	json_t *o = json_message(&m->base);
	size_t head;
	json_t *dead_letter = dead_letter_header(m, &head);

	json_format_node_ids(dead_letter);
	if (dead_letter)
		json_object_set_new(o, "dead_letter", dead_letter);
	return o;
}

/*
 * Adds up to `*left` messages of a page to the JSON array `rows`, or to the table if `rows` is
 * NULL.
 */
static void peek_page(const struct peek *p, const Ringpost__V1__MessagesReply *r, uint32_t *left,
	struct table *t, json_t *rows)
{
	for (size_t i = 0; i<r->n_messages && * left> 0; i++) {
		--*left;
		if (rows)
			json_array_append_new(rows, message_json(r->messages[i]));
		else
			p->row(table_row(t), r->messages[i]);
	}
}

/*
 * Returns the next page that has a message or is the last, or NULL after printing the failure. A
 * page is empty while the dispatcher reads a message from its disk. `page` starts zeroed, and
 * receives the position of the following page.
 */
static Ringpost__V1__MessagesReply *messages_next(
	struct client *c, Ringpost__V1__ListRequest *q, Ringpost__V1__Page *page)
{
	for (unsigned pauses = 0; pauses < READ_PAUSES_MAX;) {
		Ringpost__V1__MessagesReply *r = call_unpack(c, "/ringpost.v1.Admin/Messages",
			&q->base, &ringpost__v1__messages_reply__descriptor);

		if (!r || !r->page || !r->page->more)
			return r;
		pauses = r->page->cursor == page->cursor ? pauses + 1 : 0;
		page->shard = r->page->shard;
		page->cursor = r->page->cursor;
		q->page = page;
		if (r->n_messages > 0)
			return r;
		ringpost__v1__messages_reply__free_unpacked(r, NULL);
		if (pauses > 0)
			usleep(READ_PAUSE_US);
	}
	fprintf(stderr,
		"ringpostctl: the dispatcher cannot read message %016" PRIx64
		" of queue \"%s\" from its disk; see ringpostctl doctor\n",
		page->cursor, ESCAPED(q->queue));
	return NULL;
}

/* Fetches and prints messages. `count` is the default for --count. */
static int peek_run(struct client *c, const struct peek *p, uint32_t count, const struct options *o)
{
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;
	Ringpost__V1__Page page = RINGPOST__V1__PAGE__INIT;
	json_t *rows, *root;
	struct table t;
	bool more = true;
	uint64_t node = 0;

	if (cluster_select_dispatcher(c, o, o->argv[0]) != 0)
		return 1;
	q.queue = o->argv[0];
	q.exact = true;
	q.jobs = p->jobs;
	q.parked = p->parked;
	count = o->count ? o->count : count;
	rows = o->json ? json_array() : NULL;
	table_init(&t, p->columns);
	while (more && count > 0) {
		Ringpost__V1__MessagesReply *r = messages_next(c, &q, &page);

		if (!r) {
			table_free(&t);
			json_decref(rows);
			return 1;
		}
		node = r->node;
		peek_page(p, r, &count, &t, rows);
		more = r->page && r->page->more;
		ringpost__v1__messages_reply__free_unpacked(r, NULL);
	}
	if (!rows) {
		table_print(&t);
		return 0;
	}
	table_free(&t);
	root = json_head(p->jobs ? "ringpost.jobs" : "ringpost.queue_peek", node);
	json_object_set_new(root, "queue", json_text(o->argv[0]));
	json_object_set_new(root, p->jobs ? "jobs" : "messages", rows);
	return json_print(root);
}

static const struct table_column peek_columns[] = {
	{"ID", ALIGN_RIGHT},
	{"KEY", ALIGN_LEFT},
	{"STATE", ALIGN_LEFT},
	{"WHY WAITING", ALIGN_LEFT},
	{"AGE", ALIGN_RIGHT},
	{"DELIVERIES", ALIGN_RIGHT},
	{"BYTES", ALIGN_RIGHT},
	{"VALUE", ALIGN_LEFT},
	{"CONSUMER", ALIGN_LEFT},
	{"REASON", ALIGN_LEFT},
	{0},
};

int queue_peek(struct client *c, const struct options *o)
{
	static const struct peek p = {.columns = peek_columns, .row = peek_row};

	return peek_run(c, &p, PEEK_COUNT, o);
}

int parked_list(struct client *c, const struct options *o)
{
	static const struct peek p = {.columns = peek_columns, .row = peek_row, .parked = true};

	return peek_run(c, &p, LIST_COUNT, o);
}

int dead_letters_list(struct client *c, const struct options *o)
{
	static const struct table_column columns[] = {
		{"ID", ALIGN_RIGHT},
		{"FROM", ALIGN_LEFT},
		{"KEY", ALIGN_LEFT},
		{"REASON", ALIGN_LEFT},
		{"ORIGINAL AGE", ALIGN_RIGHT},
		{"DELIVERIES", ALIGN_RIGHT},
		{"AGE", ALIGN_RIGHT},
		{"BYTES", ALIGN_RIGHT},
		{"VALUE", ALIGN_LEFT},
		{"DETAIL", ALIGN_LEFT},
		{0},
	};
	static const struct peek p = {.columns = columns, .row = dead_letter_row};

	return peek_run(c, &p, LIST_COUNT, o);
}

/* ---- jobs ---- */

static void job_row(char (*cells)[TABLE_CELL_SIZE], const Ringpost__V1__QueueMessage *m)
{
	snprintf(cells[0], TABLE_CELL_SIZE, "%" PRIu64, m->job);
	text_cell(cells[1], m->key);
	text_cell(cells[2], m->state);
	text_ns(cells[3], m->age_ns);
	text_ns(cells[4], m->left_us * RP_NS_PER_US);
	snprintf(cells[5], TABLE_CELL_SIZE, "%u", m->priority);
	snprintf(cells[6], TABLE_CELL_SIZE, "%u", m->attempt);
	text_bytes(cells[7], m->size);
	if (m->consumer_name[0])
		text_cell(cells[8], m->consumer_name);
	else
		text_cell(cells[8], m->consumer[0] ? m->consumer : "-");
}

int job_list(struct client *c, const struct options *o)
{
	static const struct table_column columns[] = {
		{"JOB", ALIGN_RIGHT},
		{"KEY", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"AGE", ALIGN_RIGHT},
		{"DEADLINE IN", ALIGN_RIGHT},
		{"PRIORITY", ALIGN_RIGHT},
		{"DELIVERIES", ALIGN_RIGHT},
		{"BYTES", ALIGN_RIGHT},
		{"WORKER", ALIGN_LEFT},
		{0},
	};
	static const struct peek p = {.columns = columns, .row = job_row, .jobs = true};

	return peek_run(c, &p, LIST_COUNT, o);
}

int job_cancel(struct client *c, const struct options *o)
{
	Ringpost__V1__CancelRequest q = RINGPOST__V1__CANCEL_REQUEST__INIT;
	Ringpost__V1__CancelReply *r;
	char *end;
	int rc = 0;

	q.queue = o->argv[0];
	q.key = o->argv[1];
	if (o->argc > 2) {
		q.job = strtoull(o->argv[2], &end, 10);
		if (*end != '\0' || q.job == 0)
			return bad_usage("\"%s\" is not a job id", o->argv[2]);
	}
	if (cluster_select_dispatcher(c, o, o->argv[0]) != 0)
		return 1;
	r = call_unpack(
		c, "/ringpost.v1.Admin/Cancel", &q.base, &ringpost__v1__cancel_reply__descriptor);
	if (!r)
		return 1;
	if (o->json)
		rc = json_print_response("ringpost.job_cancel", &r->base);
	else
		printf("%u job%s cancelled\n", r->jobs, text_plural(r->jobs));
	ringpost__v1__cancel_reply__free_unpacked(r, NULL);
	return rc;
}

/* ---- clearing ---- */

/* Runs an act of Admin.Clear, and prints the number of messages followed by `noun` and `verb`. */
static int clear_run(struct client *c, const char *act, const char *noun, const char *verb,
	const struct options *o)
{
	Ringpost__V1__ClearRequest q = RINGPOST__V1__CLEAR_REQUEST__INIT;
	Ringpost__V1__ClearReply *r;
	int rc = 0;

	if (o->argc > 1 && options_message_id(o->argv[1], &q.id) != 0)
		return 2;
	if (cluster_select_dispatcher(c, o, o->argv[0]) != 0)
		return 1;
	q.queue = o->argv[0];
	q.act = (char *)act;
	q.max = o->count;
	c->timeout_ns = CLEAR_TIMEOUT_NS;
	r = call_unpack(
		c, "/ringpost.v1.Admin/Clear", &q.base, &ringpost__v1__clear_reply__descriptor);
	if (!r)
		return 1;
	if (o->json)
		rc = json_print_response("ringpost.clear", &r->base);
	else
		printf("%u %s%s %s\n", r->messages, noun, text_plural(r->messages), verb);
	if (r->messages > 0 && (strcmp(act, "requeue") == 0 || strcmp(act, "replay") == 0))
		fprintf(stderr,
			"ringpostctl: warning: the messages come after newer ones; if a sink writes them, they may overwrite newer rows\n");
	if (q.id && r->messages == 0) {
		fprintf(stderr,
			"ringpostctl: queue \"%s\" has no %s %s; see ringpostctl queue peek\n",
			ESCAPED(o->argv[0]), noun, o->argv[1]);
		rc = 1;
	}
	if (r->kept > 0) {
		fprintf(stderr, "ringpostctl: %u message%s could not be replayed from %s: %s\n",
			r->kept, text_plural(r->kept), ESCAPED(o->argv[0]), r->reason);
		rc = 1;
	}
	ringpost__v1__clear_reply__free_unpacked(r, NULL);
	return rc;
}

/* Removes a queue but not its definition. Returns NULL after printing a failure. */
static Ringpost__V1__ClearReply *queue_remove_state(struct client *c, char *queue)
{
	Ringpost__V1__ClearRequest q = RINGPOST__V1__CLEAR_REQUEST__INIT;

	q.queue = queue;
	q.act = "delete";
	c->timeout_ns = CLEAR_TIMEOUT_NS;
	return call_unpack(
		c, "/ringpost.v1.Admin/Clear", &q.base, &ringpost__v1__clear_reply__descriptor);
}

/* Returns true if the last call has failed because the value is invalid or the store is full. */
static bool was_put_refused(const struct client *c)
{
	return c->last_code == RP_GRPC_INVALID_ARGUMENT ||
	       c->last_code == RP_GRPC_RESOURCE_EXHAUSTED;
}

/*
 * The steps are those of the deletion of a NATS stream; see RP_DEFINITION_REMOVING. If the node
 * refuses the mark, a second removal takes the messages that were published after the first.
 */
static int queue_delete(struct client *c, const struct options *o)
{
	char *queue = o->argv[0];
	bool is_unknown = queue_is_unknown(c, queue);
	int rc = definition_mark(c, queue, true);
	bool lacks_mark = rc != 0;
	Ringpost__V1__ClearReply *r;

	if (lacks_mark && !was_put_refused(c))
		return rc;
	if (lacks_mark)
		fprintf(stderr,
			"ringpostctl: cannot stop the publishes to %s first; removing the queue anyway\n",
			ESCAPED(queue));
	r = queue_remove_state(c, queue);
	if (!r) {
		definition_mark(c, queue, false);
		return 1;
	}
	rc = definition_delete(c, queue);
	if (rc == 0 && lacks_mark) {
		ringpost__v1__clear_reply__free_unpacked(r, NULL);
		r = queue_remove_state(c, queue);
		if (!r)
			return 1;
	}
	if (rc == 0 && o->json)
		rc = json_print_response("ringpost.clear", &r->base);
	else if (rc == 0 && is_unknown)
		printf("queue %s is neither in use nor defined\n", ESCAPED(queue));
	else if (rc == 0)
		printf("queue %s removed\n", ESCAPED(queue));
	ringpost__v1__clear_reply__free_unpacked(r, NULL);
	return rc;
}

int queue_purge(struct client *c, const struct options *o)
{
	if (o->outcomes && o->count > 0)
		return bad_usage("--outcomes and --count exclude each other");
	if (o->outcomes)
		return clear_run(c, "purge outcomes", "outcome", "removed", o);
	return clear_run(c, "purge", "message", "removed", o);
}

int queue_remove(struct client *c, const struct options *o)
{
	const char *queue = o->argv[0];
	int rc;

	if (o->argc > 1)
		return clear_run(c, "remove", "message", "removed", o);
	if (!o->accept_loss)
		return bad_usage(
			"without a message id, the command removes the whole queue with its definition and all its messages; add an id from `ringpostctl queue peek`, or confirm with --accept-loss");
	rc = queue_name_check(queue) ?: client_connect(c);
	if (rc != 0)
		return rc;
	/* The name of a queue may contain the characters of a pattern. */
	if (is_pattern(queue) && queue_is_unused(c, queue)) {
		fprintf(stderr,
			"ringpostctl: no queue has the name \"%s\", and the command takes no pattern; remove each queue by its name, or let the messages of them all expire with `ringpostctl queue set PATTERN ttl_ms=MS`\n",
			ESCAPED(queue));
		return 1;
	}
	return queue_delete(c, o);
}

int parked_requeue(struct client *c, const struct options *o)
{
	return clear_run(c, "requeue", "parked message", "requeued", o);
}

int parked_drop(struct client *c, const struct options *o)
{
	return clear_run(c, "drop", "parked message", "removed", o);
}

int dead_letters_replay(struct client *c, const struct options *o)
{
	return clear_run(c, "replay", "message", "replayed", o);
}

/* Returns 0 if the oldest messages of a queue are dead letters, or 1 after printing the failure. */
static int dead_letters_check(struct client *c, char *queue)
{
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;
	Ringpost__V1__Page page = RINGPOST__V1__PAGE__INIT;
	Ringpost__V1__MessagesReply *r;
	bool foreign = false;

	q.queue = queue;
	q.exact = true;
	r = messages_next(c, &q, &page);
	if (!r)
		return 1;
	for (size_t i = 0; i < r->n_messages; i++)
		foreign |= !rp_letter_has_head(
			(struct rp_span){r->messages[i]->value.data, r->messages[i]->value.len});
	ringpost__v1__messages_reply__free_unpacked(r, NULL);
	if (foreign)
		fprintf(stderr,
			"ringpostctl: queue \"%s\" has messages that are not dead letters; name the dead-letter queue, or use ringpostctl queue purge\n",
			ESCAPED(queue));
	return foreign;
}

int dead_letters_drop(struct client *c, const struct options *o)
{
	/*
	 * An operator may name the original queue by mistake, whose backlog a purge would destroy.
	 */
	if (cluster_select_dispatcher(c, o, o->argv[0]) != 0 ||
		dead_letters_check(c, o->argv[0]) != 0)
		return 1;
	return clear_run(c, "purge", "dead letter", "removed", o);
}
