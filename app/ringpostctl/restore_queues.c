/* SPDX-License-Identifier: Apache-2.0 */

/* Verifies a backup file (backup.h), and restores the messages in the file through Admin.Import. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include <mbedtls/md.h>

#include <ringpost/v1/admin.pb-c.h>

#include <catalog/policy.h>
#include <model/key.h>
#include <queue/base/frame.h>

#include "backup.h"
#include "cluster.h"
#include "progress.h"
#include "restore.h"
#include "table.h"

#define HASH_STEP_BYTES ((size_t)1 << 20)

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
	if (!name->data || !page->data || !rp_queue_name_is_valid(*name))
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

const char *restore_queues_split(struct rp_span *file, struct rp_span *parts)
{
	const char *damaged = "the backup is damaged or incomplete; restore another copy";
	struct rp_span rest = {file->data, file->length - RP_MIN(file->length, BACKUP_HASH_BYTES)};
	const struct backup_head *head;
	struct rp_span name, page;

	*parts = (struct rp_span){0};
	if (!rp_span_has_prefix(*file, rp_span_of(BACKUP_MAGIC)))
		return NULL;
	if (rest.length < sizeof(*head) || !hash_follows(rest))
		return damaged;
	head = span_take(&rest, sizeof(*head));
	if (head->version != BACKUP_VERSION)
		return "the backup has a later format; use the version of Ringpost that has saved the backup";
	*file = (struct rp_span){span_take(&rest, head->snapshot_bytes), head->snapshot_bytes};
	*parts = rest;
	while (part_take(&rest, &name, &page))
		;
	return file->data && rest.length == 0 ? NULL : damaged;
}

static void count_queue(void *ctx, struct rp_span name)
{
	(*(size_t *)ctx)++;
}

int restore_queues_check(struct client *c, struct rp_span parts)
{
	size_t count = 0;
	bool has_raft;

	if (backup_list_queues(c, count_queue, &count, &has_raft) != 0)
		return 1;
	if (count > 0)
		fprintf(stderr,
			"ringpostctl: the cluster has %zu durable queue%s; restore needs an empty cluster\n",
			count, text_plural(count));
	else if (parts.length > 0 && !has_raft)
		fputs("ringpostctl: the backup has durable queues, which need Raft mode; set data_dir on every node\n",
			stderr);
	else
		return 0;
	return 1;
}

static void warn_of_durability(struct rp_span name, uint32_t saved, uint32_t restored)
{
	char text[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];

	progress_clear();
	fprintf(stderr,
		"ringpostctl: queue \"%s\" had the durability %s, but is restored with %s; set the durability in its definition or in queues.policies\n",
		rp_escape(text, sizeof(text), name.data, name.length),
		saved == RP_QUEUE_DISK ? "disk" : "replicated", restored ? "replicated" : "memory");
}

/* The connected node has become the dispatcher of every queue. A failure loses nothing. */
static void spread(struct client *c)
{
	Ringpost__V1__RebalanceReply *plan = rebalance_call(c, false);

	c->node = 0;
	if (!plan)
		fputs("ringpostctl: warning: one node dispatches all queues; run `ringpostctl rebalance`\n",
			stderr);
	else if (plan->total > 0)
		printf("spreading the queues over the nodes in %u move%s\n", plan->total,
			text_plural(plan->total));
	ringpost__v1__rebalance_reply__free_unpacked(plan, NULL);
}

int restore_queues(struct client *c, struct rp_span parts)
{
	Ringpost__V1__ImportRequest q = RINGPOST__V1__IMPORT_REQUEST__INIT;
	struct rp_span rest = parts, name, page, warned = {0};
	const struct backup_part *part;
	uint64_t count = 0;

	if (getrandom(&q.token, sizeof(q.token), 0) != sizeof(q.token))
		abort();
	for (; (part = part_take(&rest, &name, &page)); q.token++) {
		Ringpost__V1__ImportReply *r;

		q.queue = (ProtobufCBinaryData){name.length, (uint8_t *)name.data};
		q.page = (ProtobufCBinaryData){page.length, (uint8_t *)page.data};
		r = backup_call(c, "/ringpost.v1.Admin/Import", &q.base,
			&ringpost__v1__import_reply__descriptor, name);
		if (!r)
			return 1;
		if (r->durability < part->durability && !rp_span_equal(name, warned))
			warn_of_durability(warned = name, part->durability, r->durability);
		ringpost__v1__import_reply__free_unpacked(r, NULL);
		count += part->count;
		progress_show("restoring messages", parts.length - rest.length, parts.length);
	}
	progress_clear();
	printf("restored %" PRIu64 " message%s\n", count, text_plural(count));
	if (count > 0)
		spread(c);
	return 0;
}
