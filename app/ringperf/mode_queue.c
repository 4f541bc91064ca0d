/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The modes deliver, publish, consume and rr, which use a node's queues through libringpost. The
 * traffic of the mode line-rate (line_rate.h) is that of rr with short replies.
 *
 * Each message starts with the times of its publication. A consumer in another process can use
 * those times only if both processes read the same clock, so a message also identifies its clock.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/util/fnv.h>

#include "queues.h"
#include "sum.h"

#define WINDOW_DEFAULT 1024u
/** A consumer's prefetch, in windows, so that unprocessed acks do not hold up deliveries. */
#define PREFETCH_WINDOWS 4u
/** A power of two above the largest --window, because confirmations may overtake each other. */
#define UNCONFIRMED_MAX 32768u
/** The most messages in one loop iteration, so that the node can work on the previous ones. */
#define BATCH_MAX 256u

#define DETAILS "The mode uses libringpost, and needs a node with shm.socket."

struct times {
	uint64_t planned_ns, begun_ns;
};

/** The start of each value, in host byte order. */
struct head {
	uint64_t clock;
	struct times times;
};

/** A reply of the mode line-rate. */
struct short_reply {
	struct head head;
	/** The time for which the consumer's thread has had work, and has been running. */
	uint64_t busy_ns, elapsed_ns;
};

struct state {
	struct queues queues;
	uint64_t clock;
	uint32_t window;
	uint64_t published, confirmed, delivered;
	uint64_t refused;		/**< Those of `confirmed` that the node has refused. */
	struct short_reply first_reply; /**< The first reply in the measured window. */
	/** Completions with equal times, which are recorded together. */
	struct times completed;
	uint64_t completed_count, completed_ns;
	bool tracks_messages; /**< The producer fills `unconfirmed`. */
	union {
		/** The times of each message by its number, or zeros once confirmed. */
		struct times unconfirmed[UNCONFIRMED_MAX];
		/** For a server, the requests from number `published` up to `delivered`. */
		struct head unanswered[UNCONFIRMED_MAX];
	};
};

/* Identifies this process's CLOCK_MONOTONIC by the boot id and the time namespace. */
static uint64_t clock_id(void)
{
	FILE *f = fopen("/proc/sys/kernel/random/boot_id", "r");
	char text[128] = "";

	/* A part that cannot be read stays empty. */
	(void)!readlink("/proc/self/ns/time", text + 64, 64);
	if (f) {
		(void)!fgets(text, 64, f);
		fclose(f);
	}
	return rp_fnv1a(RP_FNV1A_BASIS, text, sizeof(text));
}

/* ---- Completions ---- */

static void record(struct perf_run *r, struct state *s)
{
	if (s->completed_count > 0)
		perf_pace_done_many(&r->pace, s->completed.planned_ns, s->completed.begun_ns,
			s->completed_count, s->completed_ns);
	s->completed_count = 0;
}

static void complete(struct perf_run *r, struct times times, uint64_t now_ns)
{
	struct state *s = r->state;

	if (times.planned_ns != s->completed.planned_ns ||
		times.begun_ns != s->completed.begun_ns || now_ns != s->completed_ns)
		record(r, s);
	s->completed = times;
	s->completed_ns = now_ns;
	s->completed_count++;
}

/* Reads a message's times. Returns false unless a ringperf with this clock sent the message. */
static bool read_times(const struct state *s, const struct rp_client_event *e, struct times *times)
{
	struct head h;

	if (e->value_bytes < sizeof(h))
		return false;
	memcpy(&h, e->value, sizeof(h));
	*times = h.times;
	return h.clock == s->clock;
}

/* Reads every byte of a message, as a real consumer would. */
static void read_value(struct perf_run *r, const struct rp_client_event *e)
{
	struct perf_sum sum = {0};

	if (r->options->no_read)
		return;
	perf_sum_add_bytes(&sum, e->value, (uint32_t)e->value_bytes);
	r->sums.received += sum.total;
}

/* ---- The producer's side ---- */

static void note_consumer(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	struct short_reply *first = &((struct state *)r->state)->first_reply, reply;

	if (!perf_pace_in_window(&r->pace, now_ns))
		return;
	memcpy(&reply, e->value, sizeof(reply));
	if (first->elapsed_ns == 0)
		*first = reply;
	if (reply.elapsed_ns > first->elapsed_ns)
		r->consumer_busy_ratio = (double)(reply.busy_ns - first->busy_ns) /
					 (double)(reply.elapsed_ns - first->elapsed_ns);
}

static void on_delivered(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	struct state *s = r->state;
	struct times times;

	/* Messages that earlier runs have left in the queue do not count. */
	if (!read_times(s, e, &times) || times.begun_ns < r->begun_ns)
		return;
	read_value(r, e);
	if (r->mode == &perf_mode_line_rate && e->value_bytes == sizeof(struct short_reply))
		note_consumer(r, e, now_ns);
	else
		r->faults += e->value_bytes != r->options->size;
	r->faults += e->count != 1;
	s->delivered++;
	complete(r, times, now_ns);
}

/* Returns true if a refused message is a result of the load, and does not end the run. */
static bool counts_refusal(const struct perf_run *r, enum rp_client_status status)
{
	if (r->mode == &perf_mode_publish && r->options->count == 0)
		return status != RP_CLIENT_DENIED && status != RP_CLIENT_TOO_LARGE;
	return r->rate > 0 && status == RP_CLIENT_FULL;
}

static void on_confirmed(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	struct state *s = r->state;

	s->confirmed += e->count;
	if (e->status != RP_CLIENT_OK) {
		s->refused += e->count;
		if (!counts_refusal(r, e->status))
			perf_run_fail(r, "the node refused a message with %s: %s",
				rp_client_status_name(e->status), e->reason);
	}
	for (uint32_t i = 0; s->tracks_messages && i < e->count; i++) {
		struct times *times = &s->unconfirmed[(e->id - 1 + i) % UNCONFIRMED_MAX];

		if (e->status != RP_CLIENT_OK)
			perf_pace_lost(&r->pace, times->planned_ns);
		else if (r->mode == &perf_mode_publish)
			complete(r, *times, now_ns);
		times->begun_ns = 0;
	}
}

/* Counts the messages that are unconfirmed, or that this process has yet to receive. */
static uint64_t in_flight(const struct perf_run *r, const struct state *s)
{
	if (r->mode == &perf_mode_publish)
		return s->published - s->confirmed;
	return s->published - RP_MIN(s->confirmed, s->delivered + s->refused);
}

/* Publishes the messages that are due. Returns false if the window or the client is full. */
static bool produce(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	for (unsigned n = 0; n < BATCH_MAX && perf_pace_due(&r->pace, now_ns); n++) {
		struct times *entry = &s->unconfirmed[s->published % UNCONFIRMED_MAX];
		const struct head h = {s->clock, {perf_pace_next(&r->pace, now_ns), now_ns}};

		if (in_flight(r, s) >= s->window || (s->tracks_messages && entry->begun_ns != 0)) {
			perf_pace_block(&r->pace, PERF_WINDOW_FULL);
			return false;
		}
		if (!queues_publish(&s->queues, &h, sizeof(h), r->options->size)) {
			perf_pace_block(&r->pace, PERF_BACKPRESSURE);
			return false;
		}
		perf_pace_take(&r->pace, now_ns);
		if (s->tracks_messages)
			*entry = h.times;
		s->published++;
	}
	return true;
}

/* Returns the time after which a producer gives up its last messages. */
static uint64_t patience_ns(const struct perf_run *r, const struct state *s)
{
	const struct perf_options *o = r->options;

	/* The mode line-rate must empty its queues, however slow the link is. */
	if (r->mode == &perf_mode_line_rate)
		return RP_MAX(r->pace.begin_ns, s->queues.event_ns) + o->connect_ns;
	return r->pace.begin_ns + o->warmup_ns + o->run_ns + o->cool_ns + o->connect_ns;
}

static bool producer_poll(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = r->state;
	uint64_t published = s->published;
	bool worked = queues_poll(&s->queues), has_space;

	record(r, s);
	if (r->pace.begin_ns == 0) {
		perf_run_pace(r, now_ns);
		return true;
	}
	if (worked)
		now_ns = perf_now_ns();
	has_space = produce(r, s, now_ns);
	if (worked || s->published > published) {
		queues_flush(&s->queues);
		return true;
	}
	if (perf_pace_over(&r->pace, now_ns) && in_flight(r, s) == 0 &&
		queues_are_settled(&s->queues))
		r->finished = true;
	else if (now_ns > patience_ns(r, s))
		perf_run_fail(r, "timed out waiting for messages; is the other end running?");
	else
		queues_sleep(&s->queues, has_space ? perf_pace_next(&r->pace, now_ns) : RP_NEVER,
			now_ns);
	return false;
}

/* ---- The consumer's side ---- */

static void on_consumed(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	struct times times;

	if (r->pace.begin_ns == 0)
		perf_run_pace_on_receipt(r, true, now_ns);
	read_value(r, e);
	r->pace.taken++;
	if (perf_pace_in_window(&r->pace, now_ns))
		r->pace.bytes += e->value_bytes;
	/*
	 * A message from before the measured window, or from another clock, counts without
	 * a latency.
	 */
	if (read_times(r->state, e, &times) && perf_pace_in_window(&r->pace, times.planned_ns)) {
		complete(r, times, now_ns);
	} else if (perf_pace_in_window(&r->pace, now_ns)) {
		r->pace.done++;
		r->pace.ended_in_window++;
	}
}

static void on_request(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	struct state *s = r->state;
	struct head *entry = &s->unanswered[s->delivered % UNCONFIRMED_MAX];

	if (s->delivered - s->published == UNCONFIRMED_MAX) {
		perf_run_fail(r, "too many replies wait for the node; lower --window or --size");
		return;
	}
	read_value(r, e);
	r->pace.ended_in_window++;
	*entry = (struct head){0};
	memcpy(entry, e->value, RP_MIN(e->value_bytes, sizeof(*entry)));
	s->delivered++;
}

/* Publishes as many replies as the client accepts. Returns true if there were any. */
static bool answer(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	bool is_short = r->mode == &perf_mode_line_rate;
	uint64_t before = s->published;

	for (; s->published < s->delivered; s->published++) {
		const struct short_reply reply = {s->unanswered[s->published % UNCONFIRMED_MAX],
			r->pace.busy_ns, now_ns - r->begun_ns};
		uint32_t bytes = is_short ? sizeof(reply) : sizeof(reply.head);

		if (!queues_publish(&s->queues, &reply, bytes, is_short ? bytes : r->options->size))
			break;
	}
	return s->published > before;
}

static bool consumer_poll(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = r->state;
	bool worked = queues_poll(&s->queues);

	record(r, s);
	worked |= answer(r, s, now_ns);
	if (worked)
		queues_flush(&s->queues);
	else
		queues_sleep(&s->queues, RP_NEVER, now_ns);
	if (r->options->server)
		return worked;
	if (r->pace.begin_ns == 0)
		perf_run_pace_on_receipt(r, false, now_ns);
	if (r->pace.begin_ns > 0)
		r->finished |= perf_pace_over(&r->pace, now_ns);
	else if (now_ns > r->begun_ns + r->options->connect_ns)
		perf_run_fail(r,
			"no message has arrived; start `ringperf publish`, or raise --connect-s");
	return worked;
}

/* ---- The modes ---- */

static int begin(struct perf_run *r, const struct queues_ops *ops, const char *publish_suffix,
	const char *consume_suffix)
{
	struct state *s = calloc(1, sizeof(*s));

	r->state = s;
	if (!s)
		return -ENOMEM;
	if (r->options->size < sizeof(struct head)) {
		r->why = "--size must be at least 24";
		return -EINVAL;
	}
	s->queues = (struct queues){.run = r, .ops = ops};
	s->clock = clock_id();
	s->window = perf_run_window(r);
	s->tracks_messages = r->mode == &perf_mode_publish || r->rate > 0;
	return queues_open(&s->queues, publish_suffix, consume_suffix,
		       RP_MAX(PREFETCH_WINDOWS * s->window, QUEUES_PREFETCH_MIN))
		       ? 0
		       : -EIO;
}

static void end(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = r->state;

	if (s)
		queues_close(&s->queues);
	free(s);
	r->state = NULL;
}

static const struct queues_ops producer_ops = {
	.on_message = on_delivered, .on_confirmed = on_confirmed};

static int deliver_begin(struct perf_run *r, uint64_t now_ns)
{
	return begin(r, &producer_ops, "", "");
}

static int publish_begin(struct perf_run *r, uint64_t now_ns)
{
	return begin(r, &producer_ops, "", NULL);
}

static int consume_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct queues_ops ops = {.on_message = on_consumed};

	return begin(r, &ops, NULL, "");
}

static int rr_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct queues_ops ops = {.on_message = on_request};

	if (!r->options->server)
		return begin(r, &producer_ops, "", QUEUES_REPLIES);
	/* The consumer of the mode line-rate measures its busy time for as long as it runs. */
	if (r->mode == &perf_mode_line_rate)
		perf_pace_begin(
			&r->pace, &(struct perf_pace_config){.run_ns = RP_NEVER / 2}, now_ns);
	return begin(r, &ops, QUEUES_REPLIES, "");
}

static bool rr_poll(struct perf_run *r, uint64_t now_ns)
{
	return r->options->server ? consumer_poll(r, now_ns) : producer_poll(r, now_ns);
}

const struct perf_mode perf_mode_deliver = {
	.name = "deliver",
	.text = "Publish, consume and acknowledge messages in one process",
	.details = DETAILS " The default window is 1024." QUEUES_DETAILS,
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "one way from publish to delivery",
	.window = WINDOW_DEFAULT,
	.is_divisible = true,
	.begin = deliver_begin,
	.poll = producer_poll,
	.end = end,
};

const struct perf_mode perf_mode_publish = {
	.name = "publish",
	.text = "Publish messages and wait for their confirmations",
	.details = DETAILS
	" The default window is 1024. With --count, the first refusal ends the run." QUEUES_DETAILS,
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "round trip from publish to confirmation",
	.window = WINDOW_DEFAULT,
	.is_divisible = true,
	.begin = publish_begin,
	.poll = producer_poll,
	.end = end,
};

const struct perf_mode perf_mode_consume = {
	.name = "consume",
	.text = "Consume and acknowledge messages",
	.details = DETAILS
	" The run starts with the first message. Only the messages of a `ringperf publish` on the same host have a latency." QUEUES_DETAILS,
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "one way from publish to delivery",
	.is_divisible = true,
	.begin = consume_begin,
	.poll = consumer_poll,
	.end = end,
};

const struct perf_mode perf_mode_rr = {
	.name = "rr",
	.text = "Send requests and replies through two queues",
	.details = DETAILS
	" A ringperf with --serve and the same --size sends the replies. The default window of a closed loop is 1.",
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "round trip from request to reply",
	.window = 1,
	.begin = rr_begin,
	.poll = rr_poll,
	.end = end,
};

const struct perf_mode perf_mode_line_rate = {
	.name = "line-rate",
	.text = "Find out whether two nodes reach the line rate, and what limits them",
	.details =
		"The mode sends messages from the node at --socket to a consumer at another node. Name "
		"that node with --consumer-socket, or run `ringperf line-rate --serve` on its host. "
		"Through --endpoint, or else admin.sock beside --socket, the mode defines its own "
		"queues, and removes their messages and definitions afterwards. The nodes list the "
		"empty queues for queues.idle_s. The exit status is 0 whether or not the nodes "
		"reach the line rate. These defaults replace those below: --size 64k, --seconds 5, "
		"--warmup-ms 500, --idle adaptive, enough --queues for all shards and links, and a "
		"--window of 4 MiB.",
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "round trip from publish to a short reply",
	.window = QUEUES_PREFETCH_MIN,
	.is_divisible = true,
	.begin = rr_begin,
	.poll = rr_poll,
	.end = end,
};
