/* SPDX-License-Identifier: Apache-2.0 */

/* Executes runs of commands. See run_items.h. */

#include <queue/dispatch/fast.h>
#include <queue/dispatch/progress.h>
#include <queue/dispatch/publish.h>
#include <queue/dispatch/reply_stream.h>
#include <queue/dispatch/run_items.h>
#include <queue/relay/command_run.h>

/* A sender's runs are far shorter, even after a conversion of their layout. */
#define RUN_BYTES_LIMIT 65536

/* Executes a response on the fast path, and appends its result. Returns as fast_execute() does. */
static bool respond_fast(struct state *s, const struct run_command *c)
{
	struct rp_span chunk = c->rest, key = {.length = RP_INBOX_KEY_BYTES};

	key.data = span_take(&chunk, key.length);
	return fast_respond(s, &c->head.respond, key, chunk, /* is_item= */ true);
}

static enum rp_qstatus execute_item(
	struct state *s, uint64_t node, const struct run_command *c, uint64_t age_ns)
{
	struct frame_result ignored = {0};
	bool is_done = false;

	if (c->type == RP_QUEUE_PUBLISH)
		is_done = fast_publish(s, &c->head.publish, c->rest, (struct rp_span){0}, age_ns);
	if (is_done)
		return RP_Q_OK;
	work_spend(s->qs, RP_COST_ITEM);
	if (c->type == RP_QUEUE_PUBLISH)
		return publish_batch(s, node, &c->head.publish, c->rest, age_ns, &ignored);
	return reply_respond(s, &c->head.respond, c->rest, &ignored);
}

/*
 * An interrupted command may be dropped and sent again, so a run can be interrupted only before it
 * has had an effect. If a later job has to wait, the rest of the run goes back to the sender.
 */
enum rp_qstatus run_items_execute(struct state *s, uint64_t node, enum rp_queue_command type,
	struct rp_span items, uint64_t age_ns)
{
	struct vector *results = &s->qs->found;
	enum rp_qstatus status = RP_Q_OK;
	bool are_plain = true;
	struct run_command c;

	if (items.length > RUN_BYTES_LIMIT)
		return RP_Q_INVALID;
	while (run_item_take(type, &items, &c)) {
		size_t offset = results->length;
		bool is_done = false;

		if (status != RP_Q_STALL && c.type == RP_QUEUE_RESPOND)
			is_done = respond_fast(s, &c);
		if (is_done) {
			are_plain = false;
			continue;
		}
		if (status != RP_Q_STALL)
			status = execute_item(s, node, &c, age_ns);
		if (s->progress && offset == 0)
			return RP_Q_STALL;
		if (s->progress)
			progress_forget(s);
		if (status != RP_Q_OK || results->length > offset)
			are_plain = false;
		run_result_write(&s->qs->memory, results, offset, &c, status);
	}
	if (are_plain)
		results->length = 0;
	return RP_Q_OK;
}
