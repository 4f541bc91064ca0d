/* SPDX-License-Identifier: Apache-2.0 */

/* Saves and restores pages of messages. See backup.h. */

#include <queue/schedule/backlog.h>
#include <queue/dispatch/backup.h>
#include <queue/log/dedup.h>
#include <queue/journal.h>
#include <queue/dispatch/scan.h>

/* The limits of a page. A larger message has a page of its own. */
#define PAGE_BYTES_MAX (256u << 10)
#define PAGE_SLOTS_MAX 1024
/* The time for which a queue recognises a repeated import. */
#define IMPORT_WINDOW_NS (300 * RP_NS_PER_S)
#define IMPORT_WORK 4
/* A retry that is pending for a consumer group keeps its entry, which a whole backlog must not do.
 */
#define PENDING_RETRIES_MAX 4096

static enum rp_queue_durability durability_of(const struct state *s)
{
	return !s->journal	      ? RP_QUEUE_MEMORY
	       : s->backlog.log.pager ? RP_QUEUE_DISK
				      : RP_QUEUE_REPLICATED;
}

/* Appends a live message, which must be in memory, to the page. Returns the number appended. */
static uint32_t export_message(struct state *s, const struct log_ref *r)
{
	const struct log_desc *slot = log_desc(r);
	const struct entry *e = slot->state == DESC_ENTRY ? slot->owner : NULL;
	struct rp_span bytes = log_bytes(r, 1);
	uint64_t offset_ns = (uint64_t)s->qs->wall_offset_ns;
	struct rp_queue_saved saved = {.put_ns = slot->born_ns + offset_ns,
		.deliveries = message_deliveries(r),
		.parked = message_is_parked(r)};
	uint8_t *out;

	if (e && e->cancelled)
		return 0;
	if (slot->state == DESC_DELAYED || (e && e->state == ENTRY_DELAYED))
		saved.due_ns = (e ? e->until_ns : slot->until_ns) + offset_ns;
	/* The dead-letter queue may not have the message yet. A replay is not continued. */
	if (e && e->state == ENTRY_DISCARDING && e->outcome != RP_QUEUE_REPLAYED)
		saved.outcome = e->outcome;
	out = vector_append(&s->qs->memory, &s->qs->found, sizeof(saved) + bytes.length);
	memcpy(out, &saved, sizeof(saved));
	rp_span_write(out + sizeof(saved), bytes);
	return 1;
}

/* Fills a page from page->range.next_id on. Returns false if the first message is being read. */
static bool export_page(struct state *s, struct rp_queue_exported *page)
{
	struct log *log = &s->backlog.log;
	const struct segment *fetched = NULL;
	uint32_t visited = 0;
	struct log_ref r;

	for (bool more = log_seek(log, page->range.next_id, &r);
		more && log_id(&r) < page->range.end_id; more = log_next(log, &r)) {
		page->range.next_id = log_id(&r);
		if (visited++ == PAGE_SLOTS_MAX)
			return true;
		work_spend(s->qs, 1);
		if (log_desc(&r)->state == DESC_SETTLED)
			continue;
		if (page->count > 0 && s->qs->found.length + log_size(&r, 1) > PAGE_BYTES_MAX)
			return true;
		if (r.segment != fetched && !state_fetch(s, &r, FETCH_SCAN))
			return page->count > 0;
		fetched = r.segment;
		page->count += export_message(s, &r);
		work_spend(s->qs, log_size(&r, 1) / 512);
	}
	page->range.next_id = page->range.end_id;
	return true;
}

RP_COLD enum rp_qstatus backup_export(
	struct state *s, struct rp_span body, struct frame_result *result)
{
	const struct rp_queue_export *in = span_take(&body, sizeof(*in));
	struct rp_queue_exported page = {
		.bytes = s->backlog.log.bytes, .durability = durability_of(s)};

	progress_forget(s);
	if (!in)
		return RP_Q_INVALID;
	if (!s->journal)
		return RP_Q_NOT_FOUND;
	if (scan_pauses(s, &(struct command_progress){0}))
		return RP_Q_STALL;
	/* A queue that has been created again has unrelated ids, and none of the old messages. */
	page.range = in->uid == s->journal->uid ? *in : (struct rp_queue_export){s->journal->uid};
	page.range.end_id = page.range.end_id ?: s->queue->next_id;
	strncpy(page.dead_letter, s->policy->dead_letter ?: "", sizeof(page.dead_letter) - 1);
	vector_append(&s->qs->memory, &s->qs->found, sizeof(page));
	if (in->uid == s->journal->uid && !export_page(s, &page)) {
		progress_await_read(s, &(struct command_progress){0});
		return RP_Q_STALL;
	}
	memcpy(s->qs->found.data, &page, sizeof(page));
	/* A result with a count waits for a commit, which a replaced dispatcher cannot get. */
	result->count = 1;
	return RP_Q_OK;
}

/* Removes the first message from an untrusted page. Returns NULL if there is no valid message. */
static const struct rp_queue_saved *saved_take(struct rp_span *page, struct rp_span *bytes)
{
	const struct rp_queue_saved *saved = span_take(page, sizeof(*saved));
	struct rp_message m;

	if (!saved || page->length < sizeof(struct rp_message_header))
		return NULL;
	bytes->length = rp_message_bytes(page->data);
	if (!(bytes->data = span_take(page, bytes->length)))
		return NULL;
	m = rp_message_read(bytes->data);
	return m.key.length > 0 && message_is_valid(&m) &&
			       saved->outcome < RP_QUEUE_OUTCOME_COUNT &&
			       saved->outcome != RP_QUEUE_REPLAYED
		       ? saved
		       : NULL;
}

static void import_message(
	struct state *s, const struct rp_queue_saved *saved, struct rp_span bytes)
{
	struct rp_queues *qs = s->qs;
	uint64_t id = s->queue->next_id++;
	uint64_t born_ns = log_time(saved->put_ns, qs->now_ns, qs->wall_offset_ns);
	uint64_t wall_ns = qs->now_ns + (uint64_t)qs->wall_offset_ns;
	uint64_t due_ns = qs->now_ns + (RP_MAX(saved->due_ns, wall_ns) - wall_ns);
	bool is_job = rp_message_read(bytes.data).flags & RP_MESSAGE_JOB;
	struct log_ref r;

	backlog_append(s, id, bytes, 1, born_ns);
	log_find(&s->backlog.log, id, &r);
	/* A job starts without deliveries, because a failover would fail a marked job. */
	if (!is_job && saved->deliveries > 0) {
		log_mark(&r, RP_MIN(saved->deliveries, DESC_DELIVERIES_MAX));
		log_desc(&r)->forgiven = 1;
		if (s->journal)
			qs->journal->mark(s, &r, desc_mark(log_desc(&r)));
	}
	backlog_schedule(s, &r);
	if (saved->outcome != RP_QUEUE_ACKED) {
		backlog_discard(s, &r, saved->outcome);
	} else if (saved->parked && !is_job) {
		entry_park(backlog_entry(s, &r));
	} else if (saved->deliveries > 0 && due_ns > qs->now_ns) {
		/* A delayed retry needs an entry to hold back its message group and consumer group.
		 */
		struct entry *e = backlog_entry(s, &r);

		if (s->backlog.entries[ENTRY_DELAYED] < PENDING_RETRIES_MAX)
			entry_seek_group(e);
		entry_ready_at(e, due_ns);
		if (s->backlog.log.pager)
			entry_fold(e);
	}
	work_spend(qs, IMPORT_WORK + bytes.length / 512);
}

RP_COLD enum rp_qstatus backup_import(
	struct state *s, struct rp_span body, struct frame_result *result)
{
	const struct rp_queue_import *in = span_take(&body, sizeof(*in));
	uint8_t text[2 + sizeof(*in)] = DEDUP_NAME_PREFIX "\n";
	const struct rp_span name = {text, sizeof(text)};
	enum rp_qstatus status = RP_Q_OK;
	const struct rp_queue_saved *saved;
	struct rp_span bytes;
	uint64_t count = 0;

	progress_forget(s);
	if (!in || s->queue->is_inbox)
		return RP_Q_INVALID;
	/* A message's name comes from a header, and therefore cannot start with a line feed. */
	memcpy(text + 2, in, sizeof(*in));
	result->count = durability_of(s);
	if (dedup_find(s, name))
		return RP_Q_OK;
	if (scan_pauses(s, &(struct command_progress){0}))
		return RP_Q_STALL;
	for (struct rp_span rest = body; rest.length > 0; count++) {
		if (count == PAGE_SLOTS_MAX || !saved_take(&rest, &bytes))
			return RP_Q_INVALID;
	}
	if (s->asks_journal && (status = s->qs->journal->admit(s, body.length)) == RP_Q_STALL)
		progress_await_read(s, &(struct command_progress){0});
	if (status != RP_Q_OK)
		return status;
	/* The queue has held these messages before, so only the node's memory is a limit. */
	if (!memory_fits(&s->qs->memory,
		    s->backlog.log.pager ? count * sizeof(struct log_desc) : body.length, true))
		return RP_Q_QUEUE_BUFFERS;
	dedup_add_name(s, name, IMPORT_WINDOW_NS, s->queue->next_id);
	while ((saved = saved_take(&body, &bytes)))
		import_message(s, saved, bytes);
	return RP_Q_OK;
}
