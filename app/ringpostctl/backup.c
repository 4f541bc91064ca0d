/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `backup`, which writes the file that backup.h describes.
 *
 * A *pass* over a queue copies, page by page, the messages that had arrived when the pass began and
 * that are still there. A message can move to a dead-letter queue that has had its pass, so every
 * pass is followed by a pass over the dead-letter queue's new messages.
 */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <mbedtls/md.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <queue/command.h>

#include "backup.h"
#include "commands.h"
#include "keys.h"
#include "progress.h"
#include "table.h"

#define PATIENCE_NS (30 * RP_NS_PER_S)
/* A node refuses a longer chain of dead-letter queues. */
#define DEAD_LETTER_HOPS_MAX 64

/* A queue, and the position at which its next pass begins. */
struct source {
	uint64_t uid, next_id;
	bool has_messages;
	char dead_letter[RP_NAME_BYTES_MAX + 1];
	struct rp_span name; /* Points into `text`. */
	uint8_t text[];
};

struct backup {
	struct client *client;
	char *path; /* The name of the file until the file is complete; NULL for standard output. */
	FILE *file;
	mbedtls_md_context_t sha;
	int error;		 /* The errno of the first write that has failed. */
	struct source **sources; /* Sorted by name. */
	size_t source_count, queue_count;
	uint64_t file_bytes, message_count, message_bytes, expected_bytes;
	struct response snapshot; /* The status of the stream of the snapshot. */
	uint64_t snapshot_bytes, snapshot_ns;
};

/* ---- Calls ---- */

void *backup_call(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response, struct rp_span queue)
{
	uint64_t end_ns = rp_loop_clock_ns() + (c->options->command_timeout_ns ?: PATIENCE_NS);
	char name[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];
	struct response a;
	void *message;

	c->timeout_ns = PATIENCE_NS;
	for (;; pause_for(c, RETRY_NS, NULL)) {
		call_silently(c, path, request, &a);
		if (!a.failed || c->lost || rp_loop_clock_ns() >= end_ns ||
			!(is_temporary(a.code) || a.code == RP_GRPC_RESOURCE_EXHAUSTED))
			break;
	}
	message = a.failed ? NULL : protobuf_c_message_unpack(response, NULL, a.length, a.data);
	free(a.data);
	if (message)
		return message;
	progress_clear();
	fputs("ringpostctl: ", stderr);
	if (queue.length > 0)
		fprintf(stderr,
			"queue \"%s\": ", rp_escape(name, sizeof(name), queue.data, queue.length));
	fprintf(stderr, "%s%s\n",
		a.failed ? a.text
			 : "cannot decode the response; use the ringpostctl of the node's version",
		login_hint(a.text));
	return NULL;
}

/* Makes a linearizable read, after which the node has every write that was committed before. */
static int catch_up(struct client *c)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	ProtobufCMessage *r;

	q.key = bytes_of("/ringpost/");
	r = backup_call(c, "/etcdserverpb.KV/Range", &q.base,
		&etcdserverpb__range_response__descriptor, (struct rp_span){0});
	if (!r)
		return 1;
	protobuf_c_message_free_unpacked(r, NULL);
	return 0;
}

int backup_list_queues(
	struct client *c, void (*visit)(void *ctx, struct rp_span name), void *ctx, bool *has_raft)
{
	Ringpost__V1__DurableQueuesRequest q = RINGPOST__V1__DURABLE_QUEUES_REQUEST__INIT;
	uint8_t after[RP_NAME_BYTES_MAX];

	if (catch_up(c) != 0)
		return 1;
	q.after.data = after;
	do {
		Ringpost__V1__DurableQueuesReply *r = backup_call(c,
			"/ringpost.v1.Admin/DurableQueues", &q.base,
			&ringpost__v1__durable_queues_reply__descriptor, (struct rp_span){0});

		if (!r)
			return 1;
		for (size_t i = 0; i < r->n_names; i++)
			visit(ctx, span_of(r->names[i]));
		*has_raft = r->raft;
		q.after.len = RP_MIN(r->last.len, sizeof(after));
		rp_span_write(after, (struct rp_span){r->last.data, q.after.len});
		ringpost__v1__durable_queues_reply__free_unpacked(r, NULL);
	} while (q.after.len > 0);
	return 0;
}

/* ---- The file ---- */

static void file_write(struct backup *b, const void *data, size_t length)
{
	if (b->error || length == 0)
		return;
	mbedtls_md_update(&b->sha, data, length);
	b->file_bytes += length;
	if (fwrite(data, 1, length, b->file) != length)
		b->error = errno;
}

/* Creates the file, which only its owner may read, because the file has password hashes. */
static int file_create(struct backup *b, const char *path)
{
	struct stat st;
	int fd;

	if (stat(path, &st) == 0 && !S_ISREG(st.st_mode))
		return bad_usage(
			"%s is not a regular file; give the name of the backup file", path);
	if (asprintf(&b->path, "%s.part.XXXXXX", path) < 0)
		abort();
	if ((fd = mkstemp(b->path)) < 0) {
		fprintf(stderr, "ringpostctl: cannot create %s: %s\n", path, strerror(errno));
		return 1;
	}
	b->file = fdopen(fd, "w");
	RP_ASSERT(b->file != NULL);
	return 0;
}

static int output_open(struct backup *b, const char *path)
{
	if (strcmp(path, BACKUP_STANDARD_STREAM) != 0)
		return file_create(b, path);
	if (isatty(STDOUT_FILENO))
		return bad_usage(
			"standard output is a terminal; redirect it, or give the name of a file");
	/* A reader that has gone is then reported like any other failed write. */
	signal(SIGPIPE, SIG_IGN);
	/* A stream of its own keeps a failed write from being reported again at exit. */
	b->file = fdopen(dup(STDOUT_FILENO), "w");
	if (b->file)
		return 0;
	fprintf(stderr, "ringpostctl: cannot write standard output: %s\n", strerror(errno));
	return 1;
}

/* Appends the checksum, and waits until the contents are on disk. A pipe has nothing to sync. */
static void output_finish(struct backup *b)
{
	uint8_t hash[BACKUP_HASH_BYTES];

	mbedtls_md_finish(&b->sha, hash);
	b->file_bytes += sizeof(hash);
	if (fwrite(hash, sizeof(hash), 1, b->file) != 1 || fflush(b->file) != 0 ||
		(fsync(fileno(b->file)) != 0 && errno != EINVAL))
		b->error = errno;
}

/* Gives the complete file its name. */
static void file_publish(struct backup *b, const char *path)
{
	char *copy = strdup(path);
	int folder = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);

	if (rename(b->path, path) != 0 || (folder >= 0 && fsync(folder) != 0 && errno != EINVAL))
		b->error = errno;
	if (folder >= 0)
		close(folder);
	free(copy);
}

/* ---- The keys ---- */

static void on_snapshot_chunk(
	struct rp_grpc_client_call *rpc, const uint8_t *data, size_t length, void *ctx)
{
	Etcdserverpb__SnapshotResponse *r =
		etcdserverpb__snapshot_response__unpack(NULL, length, data);
	struct backup *b = ctx;

	/* The size check at the end of the stream notices the missing chunk. */
	if (!r)
		return;
	if (b->snapshot_bytes == 0) {
		struct backup_head head = {.version = BACKUP_VERSION,
			.snapshot_bytes = r->blob.len + r->remaining_bytes + BACKUP_HASH_BYTES};

		memcpy(head.magic, BACKUP_MAGIC, sizeof(head.magic));
		b->snapshot_bytes = head.snapshot_bytes;
		file_write(b, &head, sizeof(head));
	}
	file_write(b, r->blob.data, r->blob.len);
	b->snapshot_ns = rp_loop_clock_ns();
	progress_show("saving keys", b->file_bytes, b->snapshot_bytes);
	etcdserverpb__snapshot_response__free_unpacked(r, NULL);
}

static void on_snapshot_end(
	struct rp_grpc_client_call *rpc, enum rp_grpc_code code, const char *message, void *ctx)
{
	struct response *a = &((struct backup *)ctx)->snapshot;

	a->done = true;
	if (code != RP_GRPC_OK)
		snprintf(a->text, sizeof(a->text), "%s: %s", rp_grpc_code_name(code),
			ESCAPED(message));
	a->failed = code != RP_GRPC_OK;
}

static int save_keys(struct backup *b)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = on_snapshot_chunk, .on_finish = on_snapshot_end};
	struct client *c = b->client;
	const struct rp_grpc_header token = {"token", c->token};
	uint64_t patience_ns = c->options->command_timeout_ns ?: PATIENCE_NS;
	struct rp_grpc_client_call *rpc = rp_grpc_channel_call(c->channel,
		"/etcdserverpb.Maintenance/Snapshot", &token, c->token != NULL, RP_NEVER, &ops, b);

	RP_ASSERT(rpc != NULL);
	rp_grpc_client_call_send(rpc, "", 0);
	rp_grpc_client_call_half_close(rpc);
	b->snapshot_ns = rp_loop_clock_ns();
	while (!b->snapshot.done && !b->error && rp_loop_clock_ns() - b->snapshot_ns < patience_ns)
		rp_loop_run_once(c->loop, RETRY_NS);
	if (!b->snapshot.done)
		rp_grpc_client_call_cancel(rpc);
	progress_clear();
	if (b->error)
		return 1;
	if (!b->snapshot.failed && b->file_bytes == sizeof(struct backup_head) + b->snapshot_bytes)
		return 0;
	fprintf(stderr, "ringpostctl: cannot save the keys: %s%s\n",
		b->snapshot.failed ? b->snapshot.text : "the node has not sent the whole snapshot",
		login_hint(b->snapshot.text));
	return 1;
}

/* ---- The messages ---- */

static int name_compare(struct rp_span a, struct rp_span b)
{
	return memcmp(a.data, b.data, RP_MIN(a.length, b.length)) ?: (int)a.length - (int)b.length;
}

/* Finds or adds a queue. */
static struct source *source_get(struct backup *b, struct rp_span name)
{
	size_t low = 0, high = b->source_count;
	struct source *s;

	while (low < high) {
		size_t middle = (low + high) / 2;
		int order = name_compare(b->sources[middle]->name, name);

		if (order == 0)
			return b->sources[middle];
		if (order < 0)
			low = middle + 1;
		else
			high = middle;
	}
	s = calloc(1, sizeof(*s) + name.length);
	b->sources = realloc(b->sources, (b->source_count + 1) * sizeof(s));
	RP_ASSERT(s && b->sources);
	s->name = (struct rp_span){memcpy(s->text, name.data, name.length), name.length};
	memmove(b->sources + low + 1, b->sources + low, (b->source_count++ - low) * sizeof(s));
	return b->sources[low] = s;
}

static void on_queue(void *ctx, struct rp_span name)
{
	source_get(ctx, name);
}

static void save_page(struct backup *b, struct source *s, const Ringpost__V1__ExportReply *r)
{
	const struct backup_part part = {
		(uint32_t)r->page.len, r->count, (uint8_t)r->durability, (uint8_t)s->name.length};

	file_write(b, &part, sizeof(part));
	file_write(b, s->name.data, s->name.length);
	file_write(b, r->page.data, r->page.len);
	b->queue_count += !s->has_messages;
	s->has_messages = true;
	b->message_count += r->count;
	b->message_bytes += r->page.len - r->count * sizeof(struct rp_queue_saved);
}

/*
 * Saves the next page of a queue. The first call for a queue only learns the queue's size.
 * `*end_id` is 0 at the start of a pass. Returns 0, or 1 after a failure.
 */
static int save_next(struct backup *b, struct source *s, uint64_t *end_id)
{
	Ringpost__V1__ExportRequest q = RINGPOST__V1__EXPORT_REQUEST__INIT;
	Ringpost__V1__ExportReply *r;

	q.queue = (ProtobufCBinaryData){s->name.length, s->text};
	q.uid = s->uid;
	q.next_id = s->next_id;
	q.end_id = *end_id;
	r = backup_call(b->client, "/ringpost.v1.Admin/Export", &q.base,
		&ringpost__v1__export_reply__descriptor, s->name);
	if (!r)
		return 1;
	if (r->uid != s->uid)
		b->expected_bytes += r->queue_bytes;
	if (r->count > 0)
		save_page(b, s, r);
	/* A queue that is gone keeps its dead-letter queue, which may have the last messages. */
	if (r->uid)
		snprintf(s->dead_letter, sizeof(s->dead_letter), "%s", r->dead_letter);
	s->uid = r->uid;
	s->next_id = r->next_id;
	*end_id = r->end_id;
	ringpost__v1__export_reply__free_unpacked(r, NULL);
	return b->error != 0;
}

/* Makes a pass over a queue, and then over each queue in the chain of its dead-letter queues. */
static int save_chain(struct backup *b, struct source *s)
{
	for (unsigned hops = 0; hops < DEAD_LETTER_HOPS_MAX; hops++) {
		uint64_t end_id = 0;

		do {
			progress_show("saving messages", b->message_bytes, b->expected_bytes);
			if (save_next(b, s, &end_id) != 0)
				return 1;
		} while (s->next_id < end_id);
		if (!s->dead_letter[0] || name_compare(s->name, rp_span_of(s->dead_letter)) == 0)
			break;
		/* The dead-letter queue may be newer than the list of the queues. */
		if (catch_up(b->client) != 0)
			return 1;
		s = source_get(b, rp_span_of(s->dead_letter));
	}
	return 0;
}

static int save_all(struct backup *b)
{
	bool has_raft;
	int rc = client_connect(b->client) ||
		 backup_list_queues(b->client, on_queue, b, &has_raft) || save_keys(b);

	/* The sizes come first, so an offline queue fails the backup early. */
	for (size_t i = 0; rc == 0 && i < b->source_count; i++)
		rc = save_next(b, b->sources[i], &(uint64_t){0});
	/* A queue that is added meanwhile can cause a further pass, but never a missed one. */
	for (size_t i = 0; rc == 0 && i < b->source_count; i++)
		rc = save_chain(b, b->sources[i]);
	progress_clear();
	return rc;
}

int backup(struct client *c, const struct options *o)
{
	struct backup b = {.client = c};
	const char *path = o->argv[0];
	char size[TABLE_CELL_SIZE];
	int rc = output_open(&b, path);
	const char *name = b.path ? path : "standard output";

	if (rc != 0) {
		free(b.path);
		return rc;
	}
	mbedtls_md_init(&b.sha);
	if (mbedtls_md_setup(&b.sha, mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), 0) != 0)
		abort();
	mbedtls_md_starts(&b.sha);
	rc = save_all(&b);
	if (rc == 0)
		output_finish(&b);
	if (rc == 0 && !b.error && b.path)
		file_publish(&b, path);
	if (b.error)
		fprintf(stderr, "ringpostctl: cannot write %s: %s\n", name, strerror(b.error));
	if (rc != 0 || b.error) {
		if (b.path)
			unlink(b.path);
		fputs("ringpostctl: no backup was saved\n", stderr);
	} else {
		fprintf(b.path ? stdout : stderr,
			"saved the keys, and %" PRIu64 " message%s of %zu queue%s, to %s (%s)\n",
			b.message_count, text_plural(b.message_count), b.queue_count,
			text_plural(b.queue_count), name, text_bytes(size, b.file_bytes));
	}
	fclose(b.file);
	mbedtls_md_free(&b.sha);
	for (size_t i = 0; i < b.source_count; i++)
		free(b.sources[i]);
	free(b.sources);
	free(b.path);
	return rc != 0 || b.error;
}
