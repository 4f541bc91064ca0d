/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Verifies a backup file (backup.h), and restores the messages in the file through Admin.Import.
 *
 * Each queue counts the pages that it has received, in the same commit as their messages. That
 * *position* tells a repeated command where to continue. The queues move to their nodes while they
 * are still empty, so no message is stored twice.
 *
 * The calls travel in *waves*, each with at most one call for a queue, so many queues share a sync.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <mbedtls/md.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <base/util/glob.h>
#include <catalog/inherit.h>
#include <model/key.h>
#include <queue/base/frame.h>

#include "backup.h"
#include "keys.h"
#include "progress.h"
#include "restore.h"
#include "table.h"

#define IMPORT "/ringpost.v1.Admin/Import"
#define HASH_STEP_BYTES ((size_t)1 << 20)
/* No queue has this position, so an import with this position only reports the queue's. */
#define POSITION_NONE UINT32_MAX
#define PLACE_PAUSE_NS (20 * RP_NS_PER_MS)

/* The estimates of what a copy needs. The index of a message is in memory, and also on disk. */
#define INDEX_MEMORY_BYTES 30
/* A checksum, the index on disk, and the space that the node keeps free to rewrite the index. */
#define INDEX_DISK_BYTES (4 + 20 + 2 * INDEX_MEMORY_BYTES)
/* A job keeps its entry and its key in memory. Any other message with fields may be on a list. */
#define JOB_MEMORY_BYTES 272
#define LISTED_MEMORY_BYTES 18
/* A task or an outcome keeps its key, its properties and its place in a table in memory. */
#define TASK_MEMORY_BYTES 120
/* A segment of the log has a header in memory for up to 64 KiB of messages. */
#define BYTES_PER_SEGMENT_BYTE 256
#define QUEUE_MEMORY_BYTES 4096
#define QUEUE_DISK_BYTES 8192

/* ---- The file ---- */

/* Removes the first part from `parts`. Returns NULL if there is no complete part. */
static const struct backup_part *part_take(
	struct rp_span *parts, struct rp_span *name, struct rp_span *page)
{
	struct rp_span rest = *parts;
	const struct backup_part *part = span_take(&rest, sizeof(*part));

	if (!part)
		return NULL;
	*name = (struct rp_span){span_take(&rest, part->name_bytes), part->name_bytes};
	*page = (struct rp_span){span_take(&rest, part->page_bytes), part->page_bytes};
	if (!name->data || !page->data)
		return NULL;
	if (part->durability != BACKUP_GAP && !rp_queue_name_is_valid(*name))
		return NULL;
	*parts = rest;
	return part;
}

/* Returns true if the SHA-256 of `bytes` follows them. */
static bool hash_follows(struct rp_span bytes)
{
	uint8_t hash[BACKUP_HASH_BYTES];
	mbedtls_md_context_t sha;

	mbedtls_md_init(&sha);
	if (mbedtls_md_setup(&sha, mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), 0) != 0)
		abort();
	mbedtls_md_starts(&sha);
	for (size_t at = 0; at < bytes.length; at += HASH_STEP_BYTES) {
		progress_show("verifying the file", at, bytes.length);
		mbedtls_md_update(
			&sha, bytes.data + at, RP_MIN(HASH_STEP_BYTES, bytes.length - at));
	}
	progress_clear();
	mbedtls_md_finish(&sha, hash);
	mbedtls_md_free(&sha);
	return memcmp(hash, bytes.data + bytes.length, sizeof(hash)) == 0;
}

bool restore_queues_selects(const struct restore_queues *r, struct rp_span name)
{
	for (size_t i = 0; i < r->selection_count; i++) {
		if (rp_glob_match(r->selection[i], name.data, name.length))
			return true;
	}
	return r->selection_count == 0;
}

static int by_name(const void *a, const void *b)
{
	return backup_name_compare(
		((const struct saved_queue *)a)->name, ((const struct saved_queue *)b)->name);
}

static struct saved_queue *queue_find(const struct restore_queues *r, struct rp_span name)
{
	const struct saved_queue wanted = {.name = name};

	return r->count > 0 ? bsearch(&wanted, r->queues, r->count, sizeof(wanted), by_name) : NULL;
}

/* Finds or adds a queue. A backup has most of its queues in the order of their names. */
static struct saved_queue *queue_get(struct restore_queues *r, struct rp_span name)
{
	struct saved_queue *q = queue_find(r, name);

	if (q)
		return q;
	r->queues = realloc(r->queues, (r->count + 1) * sizeof(*q));
	RP_ASSERT(r->queues != NULL);
	q = &r->queues[r->count];
	r->count++;
	for (; q > r->queues && backup_name_compare(q[-1].name, name) > 0; q--)
		q[0] = q[-1];
	*q = (struct saved_queue){.name = name};
	return q;
}

static void list_parts(struct restore_queues *r)
{
	struct rp_span rest = r->parts, name, page;

	while (rest.length > 0) {
		const struct backup_part *part = part_take(&rest, &name, &page);
		struct saved_queue *q;

		if (name.length > 0 && !restore_queues_selects(r, name))
			continue;
		if (part->durability == BACKUP_GAP) {
			backup_warn_of_gap(name, page);
		} else if (page.length > 0) {
			q = queue_get(r, name);
			q->saved_durability = part->durability;
			q->page_count++;
		}
	}
}

const char *restore_queues_read(struct restore_queues *r, struct rp_span *file)
{
	const char *damaged = "the backup is damaged or incomplete; restore another copy";
	struct rp_span rest = {file->data, file->length - RP_MIN(file->length, BACKUP_HASH_BYTES)};
	const struct backup_head *head;
	struct rp_span name, page;

	if (!rp_span_has_prefix(*file, rp_span_of(BACKUP_MAGIC)))
		return NULL;
	if (rest.length < sizeof(*head) || !hash_follows(rest))
		return damaged;
	r->hash = rest.data + rest.length;
	head = span_take(&rest, sizeof(*head));
	if (head->version != BACKUP_VERSION)
		return "the backup has a format that this version cannot read; use the version of Ringpost that has saved the backup";
	*file = (struct rp_span){span_take(&rest, head->snapshot_bytes), head->snapshot_bytes};
	r->parts = rest;
	while (part_take(&rest, &name, &page))
		;
	if (!file->data || rest.length > 0)
		return damaged;
	list_parts(r);
	return NULL;
}

/* A walk through the pages that the selected queues lack, in the order of the file. */
struct walk {
	struct rp_span rest;
	/* The present page. `queue->visited` includes this page. */
	struct saved_queue *queue;
	struct rp_span page;
	uint32_t message_count;
};

static struct walk walk_begin(struct restore_queues *r)
{
	for (size_t i = 0; i < r->count; i++)
		r->queues[i].visited = 0;
	return (struct walk){.rest = r->parts};
}

/* Advances to the next page. Returns false at the end. */
static bool walk_next(const struct restore_queues *r, struct walk *w)
{
	while (w->rest.length > 0) {
		struct rp_span name;
		const struct backup_part *part = part_take(&w->rest, &name, &w->page);

		w->queue = queue_find(r, name);
		if (!w->queue || part->durability == BACKUP_GAP || w->page.length == 0)
			continue;
		w->message_count = part->count;
		w->queue->visited++;
		if (w->queue->visited > w->queue->position)
			return true;
	}
	return false;
}

/* ---- Calls ---- */

static Ringpost__V1__ImportRequest import_request(
	const struct restore_queues *r, const struct saved_queue *q, uint32_t position)
{
	Ringpost__V1__ImportRequest request = RINGPOST__V1__IMPORT_REQUEST__INIT;

	memcpy(&request.restore, r->hash, sizeof(request.restore));
	/* A queue does not count the pages of the restore 0. */
	request.restore |= 1;
	request.queue = (ProtobufCBinaryData){q->name.length, (uint8_t *)q->name.data};
	request.position = position;
	return request;
}

/* A call of Admin.Import. */
struct import {
	struct saved_queue *queue;
	Ringpost__V1__ImportRequest request;
};

/* The calls of Admin.Import that have yet to be sent. */
struct wave {
	struct client *client;
	/* Judges a reply. Returns 0, or 1 after printing an error. NULL ignores all responses. */
	int (*check)(
		struct client *c, const struct import *x, const Ringpost__V1__ImportReply *reply);
	const char *remedy; /* A line that follows the error of a failed call, or NULL. */
	size_t count, bytes;
	struct import imports[BACKUP_WAVE_CALLS_MAX];
};

/* Takes the response to a call, and updates the queue's position. Returns as wave_send() does. */
static int import_finish(struct wave *w, const struct import *x, struct joint_call *call)
{
	Ringpost__V1__ImportReply *reply = backup_call_finish(
		w->client, IMPORT, call, &ringpost__v1__import_reply__descriptor, x->queue->name);
	int rc;

	if (!reply) {
		fputs(w->remedy ?: "", stderr);
		return 1;
	}
	x->queue->position = reply->position;
	rc = w->check(w->client, x, reply);
	ringpost__v1__import_reply__free_unpacked(reply, NULL);
	return rc;
}

/* Makes the calls of a wave, and empties the wave. Returns 0, or 1 after printing the failure. */
static int wave_send(struct wave *w)
{
	struct joint_call calls[BACKUP_WAVE_CALLS_MAX];
	int rc = 0;

	for (size_t i = 0; i < w->count; i++)
		calls[i].request = &w->imports[i].request.base;
	w->client->timeout_ns = BACKUP_PATIENCE_NS;
	call_together(w->client, IMPORT, calls, w->count);
	for (size_t i = 0; i < w->count; i++) {
		w->imports[i].queue->is_in_wave = false;
		if (rc == 0 && w->check)
			rc = import_finish(w, &w->imports[i], &calls[i]);
		else
			free(calls[i].response.data);
	}
	w->count = 0;
	w->bytes = 0;
	return rc;
}

/* Adds a call to a wave, which is first sent if the call does not fit. Returns as wave_send(). */
static int wave_add(struct wave *w, struct saved_queue *q, Ringpost__V1__ImportRequest request)
{
	bool is_full = w->count == BACKUP_WAVE_CALLS_MAX ||
		       w->bytes + request.page.len > BACKUP_WAVE_BYTES_MAX;

	if ((is_full || q->is_in_wave) && wave_send(w) != 0)
		return 1;
	w->imports[w->count++] = (struct import){q, request};
	w->bytes += request.page.len;
	q->is_in_wave = true;
	return 0;
}

/*
 * Calls Admin.Place with the queue's nodes. Returns the reply, or NULL after printing the failure.
 */
static Ringpost__V1__PlaceReply *place_call(struct client *c, struct saved_queue *q)
{
	Ringpost__V1__PlaceRequest request = RINGPOST__V1__PLACE_REQUEST__INIT;

	request.queue = (ProtobufCBinaryData){q->name.length, (uint8_t *)q->name.data};
	request.nodes = q->nodes;
	request.n_nodes = q->node_count;
	return backup_call(c, "/ringpost.v1.Admin/Place", &request.base,
		&ringpost__v1__place_reply__descriptor, q->name);
}

/* ---- The preparation ---- */

static void on_cluster_queue(void *ctx, struct rp_span name)
{
	struct restore_queues *r = ctx;
	struct saved_queue *q = queue_find(r, name);

	r->cluster_queue_count++;
	if (q)
		q->exists = true;
}

int restore_queues_list(struct client *c, struct restore_queues *r)
{
	bool has_raft;

	if (backup_list_queues(c, on_cluster_queue, r, &has_raft) != 0)
		return 1;
	if (r->count == 0 || has_raft)
		return 0;
	fputs("ringpostctl: the backup has durable queues, which need Raft mode; set data_dir on every node\n",
		stderr);
	return 1;
}

static const char *durability_word(enum rp_queue_durability durability)
{
	return rp_queue_fields[RP_FIELD_durability].choices[RP_MIN(durability, RP_QUEUE_DISK)];
}

/* Returns the named settings in a node's reply that decide how a queue is stored. */
static struct rp_queue_policy storage_of(const Ringpost__V1__SettingsReply *reply)
{
	struct rp_queue_policy policy = {0};

	for (size_t i = 0; i < reply->n_settings; i++) {
		const Ringpost__V1__QueueSetting *s = reply->settings[i];

		if (strcmp(s->name, "copies") == 0)
			policy.copies = (uint8_t)atoi(s->value);
		if (strcmp(s->name, "min_copies") == 0)
			policy.min_copies = (uint8_t)atoi(s->value);
		if (strcmp(s->name, "durability") != 0 || reply->automatic)
			continue;
		if (strcmp(s->value, durability_word(RP_QUEUE_DISK)) == 0)
			policy.durability = RP_QUEUE_DISK;
		if (strcmp(s->value, durability_word(RP_QUEUE_REPLICATED)) == 0)
			policy.durability = RP_QUEUE_REPLICATED;
	}
	policy.default_copies = policy.durability != RP_QUEUE_MEMORY && policy.copies == 0;
	return policy;
}

/* Returns true if the queue's own definition in the cluster has the field `durability`. */
static bool defines_durability(const Ringpost__V1__SettingsReply *reply)
{
	for (size_t i = 0; i < reply->n_settings; i++) {
		if (strcmp(reply->settings[i]->name, "durability") == 0)
			return strcmp(reply->settings[i]->source, "definition") == 0;
	}
	return false;
}

/* Predicts the durability and the copies of a queue, from the cluster's and the new definitions. */
static int predict_storage(struct client *c, const struct restore_queues *r, struct saved_queue *q,
	const struct rp_catalog *definitions)
{
	Ringpost__V1__SettingsRequest request = RINGPOST__V1__SETTINGS_REQUEST__INIT;
	Ringpost__V1__SettingsReply *reply;
	char name[RP_NAME_BYTES_MAX + 1] = "";
	struct rp_catalog_settings added = {.policy = rp_queue_policy_automatic};
	struct rp_queue_policy policy;
	bool is_defined, is_chosen, is_automatic;

	request.queue = memcpy(name, q->name.data, q->name.length);
	reply = backup_call(c, "/ringpost.v1.Admin/Settings", &request.base,
		&ringpost__v1__settings_reply__descriptor, q->name);
	if (!reply)
		return 1;
	policy = storage_of(reply);
	is_automatic = reply->automatic;
	is_defined = reply->defined;
	is_chosen = defines_durability(reply);
	ringpost__v1__settings_reply__free_unpacked(reply, NULL);
	/* A restore of selected queues keeps the cluster's own definition of a queue. */
	if (!is_defined || r->selection_count == 0)
		rp_settings_resolve(definitions, q->name, &added);
	/*
	 * The default storage does not apply if the cluster has a source that names a durability.
	 */
	if (added.policy.is_automatic && !is_automatic &&
		!(added.inherited & 1u << RP_FIELD_durability)) {
		added.policy.durability = RP_QUEUE_MEMORY;
		added.policy.default_copies = false;
	}
	/* The strongest value of all sources applies. */
	policy.durability = RP_MAX(policy.durability, added.policy.durability);
	policy.copies = RP_MAX(policy.copies, added.policy.copies);
	policy.min_copies = added.policy.min_copies ?: policy.min_copies;
	policy.default_copies |= added.policy.default_copies;
	q->durability = policy.durability;
	q->copies = rp_queue_policy_copies(&policy, RP_DURABLE_NODES_MAX);

	/*
	 * The durability has come from a pattern, a policy or another queue, which is not restored.
	 */
	if (r->selection_count > 0 && !is_chosen && q->durability < q->saved_durability) {
		fprintf(stderr,
			"ringpostctl: queue \"%s\" had the durability %s, but would get %s, because the cluster lacks the source of that setting; set the queue's durability with `ringpostctl queue set` first\n",
			QUEUE_TEXT(q->name), durability_word(q->saved_durability),
			durability_word(q->durability));
		return 1;
	}
	return 0;
}

/* Learns what an earlier attempt has put into a queue, and refuses a queue with other messages. */
static int check_inspected(
	struct client *c, const struct import *x, const Ringpost__V1__ImportReply *reply)
{
	struct saved_queue *q = x->queue;
	Ringpost__V1__PlaceReply *place;

	if (!reply->begun && reply->messages > 0) {
		fprintf(stderr,
			"ringpostctl: queue \"%s\" already has %" PRIu64
			" message%s; consume the messages, or delete the queue with `ringpostctl queue remove`\n",
			QUEUE_TEXT(q->name), reply->messages, text_plural(reply->messages));
		return 1;
	}
	if (q->position == 0)
		return 0;
	/* A move would need the space for the restored messages twice. */
	place = place_call(c, q);
	if (!place)
		return 1;
	q->stays = true;
	q->node_count = (unsigned)RP_MIN(place->n_nodes, RP_ARRAY_SIZE(q->nodes));
	for (unsigned i = 0; i < q->node_count; i++)
		q->nodes[i] = place->nodes[i];
	ringpost__v1__place_reply__free_unpacked(place, NULL);
	return 0;
}

static int inspect_all(struct client *c, struct restore_queues *r)
{
	struct wave wave = {c, check_inspected,
		"ringpostctl: start the nodes that have the queue, or delete the queue with `ringpostctl queue remove`\n"};

	for (struct saved_queue *q = r->queues; q < r->queues + r->count; q++) {
		/* The call would create a missing queue, which only matters for a durable one. */
		if (!q->exists && q->durability != RP_QUEUE_MEMORY)
			continue;
		if (wave_add(&wave, q, import_request(r, q, POSITION_NONE)) != 0)
			return 1;
	}
	return wave_send(&wave);
}

/* Adds the messages of a page to the size of their queue. The node rejects a malformed page. */
static void measure_page(struct saved_queue *q, struct rp_span page)
{
	while (page.length >= sizeof(struct rp_queue_saved) + sizeof(struct rp_message_header)) {
		const uint8_t *message = page.data + sizeof(struct rp_queue_saved);
		const struct rp_message_header *header = (const void *)message;
		uint64_t bytes = rp_message_bytes(message);

		if (!span_take(&page, sizeof(struct rp_queue_saved) + bytes))
			return;
		q->size.memory_bytes += INDEX_MEMORY_BYTES + bytes / BYTES_PER_SEGMENT_BYTE;
		if (header->flags & RP_MESSAGE_JOB)
			q->size.memory_bytes += JOB_MEMORY_BYTES;
		else if (rp_flags_have_task(header->flags))
			q->size.memory_bytes += TASK_MEMORY_BYTES + header->key_bytes;
		else if (header->fields_bytes > 0)
			q->size.memory_bytes += LISTED_MEMORY_BYTES;
		if (q->durability == RP_QUEUE_DISK)
			q->size.disk_bytes += bytes + INDEX_DISK_BYTES;
		else
			q->size.memory_bytes += bytes;
	}
}

int restore_queues_prepare(
	struct client *c, struct restore_queues *r, const struct rp_catalog *definitions)
{
	if (r->count == 0)
		return 0;
	for (struct saved_queue *q = r->queues; q < r->queues + r->count; q++) {
		if (predict_storage(c, r, q, definitions) != 0)
			return 1;
	}
	if (inspect_all(c, r) != 0)
		return 1;
	for (struct saved_queue *q = r->queues; q < r->queues + r->count; q++) {
		if (q->position > 0)
			continue;
		q->size.memory_bytes = QUEUE_MEMORY_BYTES;
		q->size.disk_bytes = q->durability == RP_QUEUE_DISK ? QUEUE_DISK_BYTES : 0;
	}
	for (struct walk w = walk_begin(r); walk_next(r, &w);)
		measure_page(w.queue, w.page);
	return restore_plan(c, r);
}

/* ---- The messages ---- */

static int check_created(
	struct client *c, const struct import *x, const Ringpost__V1__ImportReply *reply)
{
	const struct saved_queue *q = x->queue;

	if (reply->durability >= q->saved_durability)
		return 0;
	progress_clear();
	fprintf(stderr,
		"ringpostctl: queue \"%s\" had the durability %s, but is restored with %s; set the durability in its definition or in queues.policies\n",
		QUEUE_TEXT(q->name), durability_word(q->saved_durability),
		durability_word(reply->durability));
	return 0;
}

/*
 * Creates all queues, and starts their counts. The dead letters of a restored queue are then not
 * mistaken for the messages of a client.
 */
static int create_all(struct client *c, struct restore_queues *r)
{
	struct wave wave = {c, check_created};

	for (struct saved_queue *q = r->queues; q < r->queues + r->count; q++) {
		progress_show("creating queues", (uint64_t)(q - r->queues), r->count);
		if (wave_add(&wave, q, import_request(r, q, 0)) != 0)
			return 1;
	}
	return wave_send(&wave);
}

/* Starts the next move of each queue. Returns the number of queues on their way, or -1. */
static ssize_t move_all(struct client *c, struct restore_queues *r)
{
	ssize_t moving = 0;

	for (struct saved_queue *q = r->queues; q < r->queues + r->count; q++) {
		Ringpost__V1__PlaceReply *reply;

		if (q->stays)
			continue;
		reply = place_call(c, q);
		if (!reply)
			return -1;
		q->stays = reply->placed;
		moving += !reply->placed;
		ringpost__v1__place_reply__free_unpacked(reply, NULL);
	}
	return moving;
}

/* Moves the empty queues to their nodes. A queue that cannot move may still fit where it is. */
static int place_all(struct client *c, struct restore_queues *r)
{
	uint64_t end_ns = RP_NEVER;
	ssize_t last_moving = 0;

	while (rp_loop_clock_ns() < end_ns) {
		ssize_t moving = move_all(c, r);

		if (moving <= 0)
			return moving < 0;
		if (moving != last_moving)
			end_ns = rp_loop_clock_ns() + backup_patience_ns(c);
		last_moving = moving;
		progress_show("placing queues", r->count - (size_t)moving, r->count);
		pause_for(c, PLACE_PAUSE_NS, NULL);
	}
	progress_clear();
	fprintf(stderr,
		"ringpostctl: warning: %zd queue%s could not move to the chosen nodes, so a node may run out of space; see `ringpostctl doctor`\n",
		last_moving, text_plural((uint64_t)last_moving));
	return 0;
}

static int check_filled(
	struct client *c, const struct import *x, const Ringpost__V1__ImportReply *reply)
{
	const struct saved_queue *q = x->queue;

	if (reply->position > x->request.position)
		return 0;
	progress_clear();
	fprintf(stderr,
		"ringpostctl: queue \"%s\" has been removed, or has lost its messages, during the restore\n",
		QUEUE_TEXT(q->name));
	return 1;
}

int restore_queues_fill(struct client *c, struct restore_queues *r)
{
	struct wave wave = {c, check_filled};
	bool resumes = false;
	uint64_t count = 0;

	for (size_t i = 0; i < r->count; i++)
		resumes |= r->queues[i].position > 0;
	if (create_all(c, r) != 0 || place_all(c, r) != 0)
		return 1;
	for (struct walk w = walk_begin(r); walk_next(r, &w);) {
		Ringpost__V1__ImportRequest request =
			import_request(r, w.queue, w.queue->visited - 1);

		request.page = (ProtobufCBinaryData){w.page.length, (uint8_t *)w.page.data};
		if (wave_add(&wave, w.queue, request) != 0)
			return 1;
		count += w.message_count;
		progress_show(
			"restoring messages", r->parts.length - w.rest.length, r->parts.length);
	}
	if (wave_send(&wave) != 0)
		return 1;
	progress_clear();
	printf("restored %" PRIu64 " message%s%s\n", count, text_plural(count),
		resumes ? ", after those of the interrupted restore" : "");
	return 0;
}

void restore_queues_finish(struct client *c, const struct restore_queues *r)
{
	struct wave wave = {c};

	for (struct saved_queue *q = r->queues; q < r->queues + r->count; q++) {
		Ringpost__V1__ImportRequest request = import_request(r, q, q->page_count);

		request.finish = true;
		wave_add(&wave, q, request);
	}
	wave_send(&wave);
}
