/* SPDX-License-Identifier: Apache-2.0 */

/* Counts and purges the messages that match a filter. See scan.h. */

#include <model/subject.h>
#include <queue/backlog.h>
#include <queue/consumer.h>
#include <queue/dedup.h>
#include <queue/journal.h>
#include <queue/scan.h>

#define PURGE_BUDGET 4096

static const struct entry *entry_of(const struct log_ref *r)
{
	return log_slot(r)->state == SLOT_ENTRY ? log_slot(r)->owner : NULL;
}

/* Returns false for a message that has left the queue, or that is about to leave. */
static bool is_stored(const struct log_ref *r)
{
	const struct entry *e = entry_of(r);

	return e ? e->state != ENTRY_WRITTEN && e->state != ENTRY_ENDING
		 : log_slot(r)->state != SLOT_SETTLED;
}

static bool is_selected(const struct log_ref *r, struct rp_span filter)
{
	return filter.length == 0 || rp_subject_matches_any(filter, log_message(r).key);
}

RP_NOINLINE enum rp_qstatus scan_stat(struct state *s, struct rp_span filter)
{
	struct backlog *b = &s->backlog;
	struct rp_queue_stat stat = {
		.next_id = s->queue->next_id,
		.bytes = b->log.bytes - b->leaving_bytes + state_unloaded_bytes(s),
		.depth = backlog_depth(s) - b->entries[ENTRY_ENDING] + state_unloaded_count(s),
	};
	uint32_t excluded = 0, visited = 0;
	struct log_ref r;

	if (filter.length > RP_QUEUE_FILTER_BYTES_MAX)
		return RP_Q_INVALID;
	for (bool more = log_seek(&b->log, 0, &r); more && visited++ < RP_QUEUE_STAT_MESSAGES_MAX;
		more = log_next(&b->log, &r)) {
		const struct entry *e = entry_of(&r);

		if (!is_stored(&r))
			continue;
		if (!is_selected(&r, filter)) {
			excluded++;
			continue;
		}
		if (stat.first_id == 0) {
			stat.first_id = log_id(&r);
			stat.first_age_ns = s->qs->now_ns - log_slot(&r)->born_ns;
		}
		stat.delivered += e ? e->deliveries > 0 : log_slot(&r)->state == SLOT_ASSIGNED;
		stat.redelivered += e && e->deliveries > 1;
	}
	if (filter.length == 0)
		stat.delivered = RP_MAX(stat.delivered, b->assigned + b->entries[ENTRY_ASSIGNED]);
	stat.undelivered = stat.depth - excluded - stat.delivered;
	memcpy(buffer_append(&s->qs->memory, &s->qs->found, sizeof(stat)), &stat, sizeof(stat));
	return RP_Q_OK;
}

RP_NOINLINE enum rp_qstatus scan_purge(
	struct state *s, struct rp_span body, struct frame_result *result)
{
	const struct rp_queue_purge *in = span_take(&body, sizeof(*in));
	struct rp_queue_purge left;
	struct log_ref r;

	if (!in || body.length > RP_QUEUE_FILTER_BYTES_MAX)
		return RP_Q_INVALID;
	if (in->end_id == 0)
		dedup_expire(s, RP_NEVER);
	left = (struct rp_queue_purge){in->first_id, RP_MIN(in->end_id, s->queue->next_id)};
	if (state_has_unloaded(s, left.end_id) && body.length > 0)
		return RP_Q_QUEUE_BUFFERS;
	if (state_has_unloaded(s, left.end_id))
		result->count = s->qs->journal->purge(s, left.first_id, left.end_id);
	for (unsigned i = 0; log_seek(&s->backlog.log, left.first_id, &r); i++) {
		if (log_id(&r) >= left.end_id)
			break;
		if (i == PURGE_BUDGET) {
			memcpy(buffer_append(&s->qs->memory, &s->qs->found, sizeof(left)), &left,
				sizeof(left));
			break;
		}
		left.first_id = log_id(&r) + 1;
		if (!is_stored(&r) || !is_selected(&r, body) ||
			(entry_of(&r) && entry_of(&r)->kind == ENTRY_OUTPUT))
			continue;
		if (message_run(&r))
			consumer_release(backlog_entry(s, &r), true);
		backlog_discard(s, &r, RP_QUEUE_PURGED);
		result->count++;
	}
	return RP_Q_OK;
}
