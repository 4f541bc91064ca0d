/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `survey`, which reads the data directory of a stopped node. The Raft log and the
 * files of the queues are read independently, so that damage to one does not hide the other.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/bytebuf.h>
#include <base/util/log.h>
#include <cluster/storage/storage.h>
#include <durable/files/files.h>
#include <durable/placement/registry.h>
#include <node/conf/conf.h>

#include "commands.h"
#include "json.h"
#include "table.h"

#define UUID_TEXT_BYTES 37

/* A durable queue in the member's Raft store. */
struct known_queue {
	struct rp_durable_record record;
	struct rp_span name; /* Points into the store. */
};

struct found_copy {
	char name[RP_NAME_BYTES_MAX + 1]; /* Empty if neither the copy nor Raft has the name. */
	struct rp_durable_surveyed facts;
	enum rp_durable_condition condition;
};

struct survey {
	const struct rp_storage_identity *identity; /* NULL if the identity is lost. */
	uint64_t node;
	char cluster[UUID_TEXT_BYTES];
	const char *name;	 /* Empty if the name is unknown. */
	const char *raft_damage; /* NULL if the Raft log and the snapshot are intact. */
	uint64_t term, index;
	struct rp_bytebuf queues; /* An array of struct known_queue, sorted by uid. */
	struct rp_bytebuf copies; /* An array of struct found_copy. */
	struct rp_durable_files_summary files;
};

/* ---- Raft ---- */

static int uid_order(const void *left, const void *right)
{
	const struct known_queue *a = left, *b = right;

	return (a->record.uid > b->record.uid) - (a->record.uid < b->record.uid);
}

static size_t queue_count(const struct survey *s)
{
	return s->queues.length / sizeof(struct known_queue);
}

static void read_queues(struct survey *s, struct rp_raft *raft)
{
	struct rp_durable_registry registry;
	struct known_queue queue = {0};
	struct rp_span value;

	rp_durable_registry_init(&registry, raft, NULL, NULL);
	while (rp_durable_registry_walk(&registry, &queue.name, &value)) {
		bool is_valid = rp_durable_record_read(value, &queue.record);

		if (is_valid)
			rp_bytebuf_append(&s->queues, &queue, sizeof(queue));
	}
	rp_durable_registry_fini(&registry);
	if (queue_count(s) > 0)
		qsort(s->queues.data, queue_count(s), sizeof(queue), uid_order);
}

/*
 * Loads the member as a start would, but never runs it. Returns NULL if the contents are damaged.
 */
static struct rp_raft *read_raft(struct survey *s, const struct rp_raft_stored *stored)
{
	static const struct rp_raft_ops no_ops;
	const struct rp_raft_config config = {.node = s->node,
		.disk = s->identity->disk,
		.election_ms = 1000,
		.heartbeat_ms = 100,
		.peer_urls = "",
		.client_urls = "",
		.ops = &no_ops};
	struct rp_raft *raft = rp_raft_create(&config, stored, rp_loop_clock_ns(), &s->raft_damage);
	const struct rp_raft_member *member;

	if (!raft)
		return NULL;
	s->index = rp_raft_last_entry(raft, &s->term);
	/* The disk learns of a commit only with the next entry, which may never have come. */
	rp_raft_apply_whole_log(raft);
	member = rp_raft_member_find(rp_raft_machine(raft), s->node);
	if (member)
		s->name = member->name;
	read_queues(s, raft);
	return raft;
}

/* ---- The copies ---- */

/* Returns the queue with a uid, or NULL. */
static const struct known_queue *find_queue(const struct survey *s, uint64_t uid)
{
	const struct known_queue key = {.record.uid = uid};

	if (queue_count(s) == 0)
		return NULL;
	return bsearch(&key, s->queues.data, queue_count(s), sizeof(key), uid_order);
}

static void add_copy(void *ctx, const struct rp_durable_surveyed *facts)
{
	struct survey *s = ctx;
	const struct known_queue *queue = find_queue(s, facts->uid);
	const struct rp_span name = queue ? queue->name : facts->name;
	struct found_copy copy = {.facts = *facts};

	if (name.length > 0)
		snprintf(copy.name, sizeof(copy.name), "%.*s", (int)name.length, name.data);
	copy.condition = rp_durable_survey_condition(facts, s->node, queue ? &queue->record : NULL);
	rp_bytebuf_append(&s->copies, &copy, sizeof(copy));
}

static size_t copy_count(const struct survey *s)
{
	return s->copies.length / sizeof(struct found_copy);
}

static const struct found_copy *copy_at(const struct survey *s, size_t i)
{
	return (const struct found_copy *)s->copies.data + i;
}

static int name_order(const void *left, const void *right)
{
	const struct found_copy *a = left, *b = right;

	return strcmp(a->name, b->name);
}

/* ---- Output ---- */

static void print_copies(const struct survey *s)
{
	static const struct table_column columns[] = {
		{"QUEUE", ALIGN_LEFT},
		{"CONDITION", ALIGN_LEFT},
		{"MESSAGES", ALIGN_RIGHT},
		{"DAMAGED", ALIGN_RIGHT},
		{"POSITION", ALIGN_RIGHT},
		{"SIZE", ALIGN_RIGHT},
		{0},
	};
	struct table t;

	table_init(&t, columns);
	for (size_t i = 0; i < copy_count(s); i++) {
		const struct found_copy *copy = copy_at(s, i);
		char(*cells)[TABLE_CELL_SIZE] = table_row(&t);

		if (copy->name[0])
			snprintf(cells[0], TABLE_CELL_SIZE, "%s", copy->name);
		else
			snprintf(cells[0], TABLE_CELL_SIZE, "(files *-%016" PRIx64 "-*)",
				copy->facts.uid);
		snprintf(cells[1], TABLE_CELL_SIZE, "%s",
			rp_durable_condition_word(copy->condition));
		snprintf(cells[2], TABLE_CELL_SIZE, "%" PRIu64, copy->facts.messages);
		snprintf(cells[3], TABLE_CELL_SIZE, "%" PRIu64, copy->facts.damaged_messages);
		snprintf(cells[4], TABLE_CELL_SIZE, "%u/%" PRIu64, copy->facts.epoch,
			copy->facts.sequence);
		text_bytes(cells[5], copy->facts.bytes);
	}
	table_print(&t);
}

static void print_text(const struct survey *s)
{
	if (s->identity)
		printf("member:  %s (%" RP_PRI_NODE ")\ncluster: %s\n",
			s->name[0] ? ESCAPED(s->name) : "unknown", s->node, s->cluster);
	else
		printf("member:  unknown\ncluster: unknown\n");
	if (s->raft_damage)
		printf("raft:    damaged: %s; force a new cluster on another survivor\n",
			s->raft_damage);
	else
		printf("raft:    term %" PRIu64 ", index %" PRIu64 "\n", s->term, s->index);
	if (s->files.damaged_logs > 0)
		printf("damage:  %u write-ahead log%s of the queues lost changes\n",
			s->files.damaged_logs, text_plural(s->files.damaged_logs));
	if (s->files.files_set_aside > 0)
		printf("aside:   %u file%s in queues/copies/*.damaged, which the node does not use\n",
			s->files.files_set_aside, text_plural(s->files.files_set_aside));
	printf("\n");
	if (copy_count(s) > 0)
		print_copies(s);
	else
		printf("no copy of a queue was found\n");
}

static json_t *copy_json(const struct found_copy *copy)
{
	const struct rp_durable_surveyed *facts = &copy->facts;

	return json_pack("{s:o, s:o, s:s, s:I, s:I, s:I, s:I, s:I}", "queue", json_text(copy->name),
		"uid", json_sprintf("%016" PRIx64, facts->uid), "condition",
		rp_durable_condition_word(copy->condition), "messages", (json_int_t)facts->messages,
		"damaged_messages", (json_int_t)facts->damaged_messages, "bytes",
		(json_int_t)facts->bytes, "epoch", (json_int_t)facts->epoch, "sequence",
		(json_int_t)facts->sequence);
}

static int print_json(const struct survey *s)
{
	json_t *root = json_head("ringpost.survey", s->node), *copies = json_array();

	for (size_t i = 0; i < copy_count(s); i++)
		json_array_append_new(copies, copy_json(copy_at(s, i)));
	json_object_update_new(root,
		json_pack("{s:o, s:s, s:s, s:I, s:I, s:I, s:I, s:o}", "name", json_text(s->name),
			"cluster", s->cluster, "raft_damage", s->raft_damage ? s->raft_damage : "",
			"term", (json_int_t)s->term, "index", (json_int_t)s->index, "damaged_logs",
			(json_int_t)s->files.damaged_logs, "files_set_aside",
			(json_int_t)s->files.files_set_aside, "copies", copies));
	return json_print(root);
}

/* ---- The command ---- */

/* The recovery logs what a start would do with the files, which the survey does not do. */
static void discard_log(enum rp_log_component component, enum rp_log_level level, const char *text)
{
}

static int explain_failure(const char *path, int error)
{
	const char *remedy = "give the data_dir of the node, and run the command as its owner";
	const char *cause = strerror(error);

	if (error == EBUSY) {
		cause = "a node is using the directory";
		remedy = "stop the node, or ask it with `ringpostctl copies`";
	} else if (error == EPROTO) {
		cause = "the queues have the format of another version";
		remedy = "use the ringpostctl of that version";
	} else if (error == ENOMEM || error == ENODEV) {
		remedy =
			"the Raft log must be mapped into memory, so raise `ulimit -v`, or copy the directory to a local disk";
	}
	fprintf(stderr, "ringpostctl: cannot survey %s: %s; %s\n", ESCAPED(path), cause, remedy);
	return 1;
}

/* Reads the copies, and prints the whole survey. Returns the exit status. */
static int survey_copies(struct survey *s, const char *path, bool json)
{
	uint64_t owner = s->identity ? s->identity->disk : 0;
	int rc = rp_durable_files_survey(path, owner, add_copy, s, &s->files);
	int status = 0;

	/* A mistyped path must not pass for a host without copies. */
	if (!s->identity && rc == 0 && copy_count(s) == 0) {
		fprintf(stderr,
			"ringpostctl: %s has neither the identity of a member nor a copy of a queue; give the data_dir of the node, and check that its volume is mounted\n",
			ESCAPED(path));
		return 1;
	}
	if (copy_count(s) > 0)
		qsort(s->copies.data, copy_count(s), sizeof(struct found_copy), name_order);
	if (json)
		status = print_json(s);
	else
		print_text(s);
	if (rc == 0)
		return status;
	fprintf(stderr, "ringpostctl: the list of copies is incomplete\n");
	return explain_failure(path, -rc);
}

int survey(struct client *c, const struct options *o)
{
	const char *path = o->argv[0];
	struct survey s = {.name = ""};
	struct rp_raft *raft = NULL;
	struct rp_raft_stored stored;
	struct rp_storage *storage = rp_storage_survey(path, &stored, &s.raft_damage);
	int status;

	if (!storage)
		return explain_failure(path, errno);
	rp_log_set_sink(discard_log);
	s.identity = rp_storage_identity(storage);
	if (s.identity) {
		s.node = rp_conf_uuid_id(s.identity->node);
		rp_conf_uuid_format(s.identity->cluster, s.cluster);
	}
	if (!s.raft_damage)
		raft = read_raft(&s, &stored);
	status = survey_copies(&s, path, o->json);
	rp_bytebuf_free(&s.copies);
	rp_bytebuf_free(&s.queues);
	rp_raft_destroy(raft);
	rp_storage_close(storage);
	return status;
}
