/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The checks of Admin.Diagnose for the consumers of this node's queues, and for the sinks. See
 * diagnose_consumer_priv.h.
 */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <model/key.h>
#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_consumer_priv.h>
#include <node/admin/diagnose_report_priv.h>

/** A consumer with a problem, and the texts that its findings share. */
struct suspect {
	struct rp_ranking_row *row;
	const struct rp_queue_consumer_info *info;
	const char *queue_word; /**< See finding_shell_word(). */
	bool has_record; /**< `consumer remove` deletes the record, which a NATS client lacks. */
	char uuid[RP_UUID_TEXT_BYTES + 1];
	/** Such as `gpu3:4711 (UUID) of queue "llm", on node n2,`. */
	char title[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX) + 256];
};

static bool consumer_has_record(struct rp_admin *admin, const struct rp_datapath_view_row *row)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int length =
		rp_route_key_consumer(rp_span_of(row->name), row->consumer.uuid, key, sizeof(key));
	struct rp_kv_record record;

	if (length < 0)
		return false;
	if (!rp_kv_record_get(rp_queue_proxy_kv(admin->queue_proxy),
		    (struct rp_span){key, (size_t)length}, &record))
		return false;
	return !record.deleted;
}

static void suspect_init(struct suspect *who, struct rp_admin *admin, struct rp_ranking_row *row)
{
	const struct rp_queue_consumer_info *c = &row->row.consumer;
	bool has_label = c->label[0] != '\0';

	*who = (struct suspect){
		.row = row, .info = c, .queue_word = finding_shell_word(row->row.name)};
	who->has_record = consumer_has_record(admin, &row->row);
	rp_uuid_format(c->uuid, who->uuid);
	snprintf(who->title, sizeof(who->title), "%s%s%s%s of queue \"%s\", on node %s,", c->label,
		has_label ? " (" : "", who->uuid, has_label ? ")" : "", ESCAPED(row->row.name),
		RP_NODE_NAME(c->node));
}

static void name_consumer(struct finding *x, const struct suspect *who)
{
	x->f.queue = who->row->row.name;
	x->f.consumer = strcpy(x->uuid, who->uuid);
}

static void report_recalled(struct findings *all, const struct suspect *who)
{
	struct finding *x = finding_add(all, false, "consumer_recalled",
		"consumer %s does not read its deliveries in time; they have been recalled %u times "
		"in a row",
		who->title, who->info->recalls);

	REMEDY(x,
		"find the client with `ringpostctl consumers %s -x`, and restart the client "
		"if it hangs; give a slow client a smaller prefetch",
		who->queue_word);
	name_consumer(x, who);
}

static struct finding *report_silent(struct findings *all, const struct suspect *who)
{
	struct finding *x = finding_add(all, false, "worker_silent",
		"worker %s is connected but silent, and gets no jobs until it speaks; it has %u "
		"unacked",
		who->title, who->info->unacked);

	REMEDY(x, "restart the worker if it is frozen, and otherwise check its network and whether "
		  "a handler blocks its event loop");
	return x;
}

static struct finding *report_hung(struct findings *all, const struct suspect *who)
{
	struct finding *x = finding_add(all, false, "worker_busy",
		"worker %s has had no free slot for %" PRIu64
		" s, because its handlers still run for jobs that were cancelled or have timed out",
		who->title, (uint64_t)(who->info->worker.hung_ns / RP_NS_PER_S));

	REMEDY(x, "restart the worker, and make its handler end when a job is cancelled, for "
		  "example by giving each blocking call a timeout");
	return x;
}

static void report_stuck_slot(struct findings *all, const struct suspect *who)
{
	const struct rp_queue_worker_info *w = &who->info->worker;
	struct finding *x = finding_add(all, false, "slot_stuck",
		"worker %s has lost %u slot%s to handlers that still run for jobs or tasks that were "
		"cancelled or have timed out; the worker has had such a handler for %" PRIu64 " s",
		who->title, w->busy, w->busy == 1 ? "" : "s", (uint64_t)(w->busy_ns / RP_NS_PER_S));

	REMEDY(x,
		"unless requesters keep cancelling jobs, a handler hangs: restart the worker, and "
		"give each blocking call of its handler a timeout, or let the worker end itself "
		"with the SDK's option exit_if_stuck");
	name_consumer(x, who);
}

static struct finding *report_ejected(struct findings *all, const struct suspect *who)
{
	const struct rp_queue_worker_info *w = &who->info->worker;
	struct finding *x = finding_add(all, false, "worker_ejected",
		"worker %s has been ejected, because its jobs fail while other workers succeed "
		"(failures: %" PRIu64 ", ejections: %" PRIu64 ")",
		who->title, w->failures, w->ejections);

	REMEDY(x, "look for the cause in the worker's log, and repair or restart the worker; the "
		  "worker returns by itself when a probe job succeeds");
	return x;
}

static struct finding *report_slow(struct findings *all, const struct suspect *who)
{
	const struct rp_queue_worker_info *w = &who->info->worker;
	struct finding *x = finding_add(all, false, "worker_slow",
		"worker %s is slow: its jobs run for %" PRIu64 " ms on average, and those of the "
		"other workers for %" PRIu64 " ms",
		who->title, (uint64_t)(w->run_mean_ns / RP_NS_PER_MS),
		(uint64_t)(w->peers_run_mean_ns / RP_NS_PER_MS));

	REMEDY(x, "check the load of the worker's host and of the services that the worker uses, "
		  "or give the worker fewer slots");
	return x;
}

static struct finding *report_stuck(struct findings *all, const struct suspect *who)
{
	struct finding *x = finding_add(all, false, "consumer_stuck",
		"consumer %s has sent neither an ack nor an extension for one of its messages in "
		"%" PRIu64 " s; it has %u unacked",
		who->title, (uint64_t)(who->info->message_silent_ns / RP_NS_PER_S),
		who->info->unacked);

	if (who->has_record)
		REMEDY(x,
			"restart the client, or return its messages to the queue with `ringpostctl consumer "
			"remove %s %s`",
			who->queue_word, who->uuid);
	else
		REMEDY(x,
			"find the client with `ringpostctl consumers %s -x`, and restart the client; "
			"the queue's ack_timeout_ms, or a JetStream consumer's ack_wait, returns such "
			"messages by itself",
			who->queue_word);
	return x;
}

/* Reports a consumer's first problem, which explains any later problems. May return NULL. */
static struct finding *report_ailment(
	struct findings *all, const struct suspect *who, uint64_t stuck_ns)
{
	const struct rp_queue_worker_info *w = &who->info->worker;

	if (w->is_silent)
		return report_silent(all, who);
	if (rp_ranking_is_hung(w, stuck_ns))
		return report_hung(all, who);
	if (w->is_ejected)
		return report_ejected(all, who);
	if (w->is_slow)
		return report_slow(all, who);
	if (rp_ranking_is_stuck(who->info, stuck_ns))
		return report_stuck(all, who);
	return NULL;
}

/* ---- the sinks ---- */

/** A visit of the sinks. */
struct sink_check {
	struct findings *all;
	const struct suspect *who; /**< The consumer of a sink that has not acked for a while. */
};

static void on_failing_sink(void *ctx, const struct rp_admin_sink *sink)
{
	struct sink_check *check = ctx;
	char source[RP_NAME_BYTES_MAX + 1];
	struct finding *x;

	if (sink->failures == 0)
		return;
	snprintf(source, sizeof(source), "%.*s", (int)sink->source.length, sink->source.data);
	x = finding_add(check->all, true, "sink_failing",
		"the %s sink cannot write %s \"%s\" to the table %s, and has failed %u time%s in a "
		"row; the last error is: %s",
		sink->database, sink->is_prefix ? "the key prefix" : "queue", ESCAPED(source),
		ESCAPED(sink->table), sink->failures, sink->failures == 1 ? "" : "s",
		ESCAPED(sink->error));
	REMEDY(x, "%s; the sink then continues by itself", sink->remedy);
	if (sink->is_prefix)
		return;
	x->f.queue = strcpy(x->queue, source);
	if (sink->may_blame_message)
		remedy_append(x,
			"; if the oldest message is wrong, find it with `ringpostctl queue peek %s`, and "
			"discard it with `ringpostctl queue remove %s ID`",
			finding_shell_word(source), finding_shell_word(source));
}

void diagnose_sinks(struct rp_admin *admin, struct findings *all)
{
	struct sink_check check = {.all = all};

	if (admin->list_sinks)
		admin->list_sinks(
			admin->sinks_ctx, &(struct rp_admin_sink_visitor){on_failing_sink, &check});
}

static void on_slow_sink(void *ctx, const struct rp_admin_sink *sink)
{
	const struct sink_check *check = ctx;
	const struct suspect *who = check->who;
	struct finding *x;

	if (sink->failures > 0 || !rp_span_equal(sink->source, rp_span_of(who->row->row.name)))
		return;
	x = finding_add(check->all, false, "sink_slow",
		"the %s sink has waited for %" PRIu64
		" s to write a message of queue \"%s\" to the table %s",
		sink->database, (uint64_t)(who->info->message_silent_ns / RP_NS_PER_S),
		ESCAPED(who->row->row.name), ESCAPED(sink->table));
	REMEDY(x, "check the database's load, locks and running queries");
	name_consumer(x, who);
}

/* A sink is no client that an operator could restart or remove. */
static bool is_sink(const struct rp_admin *admin, const struct rp_queue_consumer_info *c)
{
	return admin->list_sinks && memcmp(c->uuid, admin->sink_uuid, RP_UUID_BYTES) == 0 &&
	       (c->label[0] == '\0' || strcmp(c->label, "internal") == 0);
}

void diagnose_consumer(
	struct rp_admin *admin, struct findings *all, struct rp_ranking_row *row, uint64_t stuck_ns)
{
	const struct rp_queue_worker_info *w = &row->row.consumer.worker;
	struct suspect who;
	struct finding *x;

	suspect_init(&who, admin, row);
	if (is_sink(admin, who.info)) {
		struct sink_check check = {.all = all, .who = &who};

		admin->list_sinks(
			admin->sinks_ctx, &(struct rp_admin_sink_visitor){on_slow_sink, &check});
		return;
	}
	if (who.info->recalls >= RP_RANKING_RECALLS)
		report_recalled(all, &who);
	if (rp_ranking_has_stuck_slot(w, stuck_ns) && !rp_ranking_is_hung(w, stuck_ns))
		report_stuck_slot(all, &who);
	x = report_ailment(all, &who, stuck_ns);
	if (x)
		name_consumer(x, &who);
}
