/* SPDX-License-Identifier: Apache-2.0 */

/* Creates a member: verifies the contents of its disk, or writes the first entries of a new log. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/crc32c.h>

#include "raft_priv.h"

#define CHUNK_BYTES (512u << 10)
#define ENTRIES_IN_FLIGHT 32

/*
 * Reads the state record and the entries. Returns NULL, or a description of the damage. `committed`
 * receives an index that the member had applied.
 */
static const char *log_load(
	struct rp_raft *r, const struct rp_raft_stored *stored, uint64_t *committed)
{
	struct rp_reader s = rp_reader_of(stored->state.data, stored->state.length);
	uint64_t first, last, term = 1;

	if (!rp_crc32c_matches(stored->state))
		return "the record of the term and vote has a wrong checksum";
	/* The caller has checked the format. */
	rp_read_u8(&s);
	if (rp_read_le64(&s) != r->disk)
		return "the log belongs to another member";
	r->durable_term = rp_read_le64(&s);
	r->durable_vote = rp_read_le64(&s);
	first = rp_read_le64(&s);
	last = rp_read_le64(&s);
	for (uint32_t n = rp_read_le32(&s); n > 0 && !s.bad && r->peer_count < RAFT_PEERS_MAX;
		n--) {
		r->peers[r->peer_count].id = rp_read_le64(&s);
		r->peers[r->peer_count++].disk = rp_read_le64(&s);
	}
	*committed = rp_read_le64(&s);
	if (s.bad || first == 0 || last + 1 - first != stored->count || *committed > last)
		return "log entries are missing";
	raft_log_reset(&r->log, first);
	for (size_t i = 0; i < stored->count; i++) {
		struct raft_record e;

		if (!raft_record_parse(stored->entries[i], &e))
			return "a log entry has a wrong checksum";
		if (e.index != first + i || e.term < term || e.term > r->durable_term ||
			(e.type == RAFT_CHANGE ? !raft_config_is_valid(e.payload) : e.index == 1))
			return "a log entry is out of place";
		term = e.term;
		raft_log_append(&r->log, e.term, e.type, e.payload);
	}
	r->written = r->log.last;
	return NULL;
}

/* Loads the snapshot into `head` and the store, and fits the log to the snapshot. */
static const char *snapshot_load(
	struct rp_raft *r, struct rp_span bytes, struct raft_snapshot_head *head)
{
	if (bytes.length > 0 && !raft_snapshot_parse(bytes, head))
		return "the snapshot has a wrong checksum";
	if (r->log.first > head->index + 1)
		return "the snapshot is missing, or older than the log";
	if (bytes.length == 0)
		return NULL;
	/* The member crashed after saving the leader's snapshot and before discarding its log. */
	if (r->log.first <= head->index && raft_term_of(r, head->index) != head->term) {
		raft_log_reset(&r->log, head->index + 1);
		r->written = head->index;
		r->state_changed = true;
	}
	raft_snapshot_load(r, head, bytes.length);
	return NULL;
}

/* Appends a configuration whose voters are the first of `members`. */
static void append_config(
	struct rp_raft *r, uint64_t term, const struct rp_raft_member *members, uint32_t count)
{
	struct rp_bytebuf b = {0};
	struct raft_configuration c;

	raft_configuration_init(&c);
	for (uint32_t i = 0; i < count; i++)
		raft_config_add(&c, members[i].id, members[i].peer_urls,
			i < RP_RAFT_VOTERS_MAX ? RAFT_VOTER : RAFT_STANDBY);
	raft_config_encode(&c, &b);
	raft_log_append(&r->log, term, RAFT_CHANGE, rp_bytebuf_span(&b));
	rp_bytebuf_free(&b);
}

/* Appends an entry with one command. The entry has no time and no quota. */
static void append_command(struct rp_raft *r, uint64_t term, const struct rp_raft_command *command)
{
	struct rp_bytebuf b = {0};

	rp_raft_put64(&b, 0);
	rp_raft_put64(&b, 0);
	raft_put_command(r, &b, 0, 0, command);
	raft_log_append(&r->log, term, RAFT_COMMAND, rp_bytebuf_span(&b));
	rp_bytebuf_free(&b);
}

/* Writes the first entries, which are identical on all founders. */
static void bootstrap(struct rp_raft *r, const struct rp_raft_config *config)
{
	append_config(r, 1, config->founders, config->founder_count);
	for (uint32_t i = 0; i < config->founder_count; i++)
		append_command(r, 1,
			&(struct rp_raft_command){.type = RP_RAFT_MEMBER_ADD,
				.member = config->founders[i].id,
				.urls = config->founders[i].peer_urls});
	if (config->import.length > 0)
		append_command(r, 1,
			&(struct rp_raft_command){.type = RP_RAFT_IMPORT,
				.number = config->import_version,
				.bytes = config->import});
}

/* Returns true if the newest configuration has this member as its only voter. */
static bool votes_alone(const struct rp_raft *r)
{
	struct rp_span bytes = rp_bytebuf_span(&r->applied_config);
	const struct raft_server *self;
	struct raft_configuration c;
	bool alone;

	for (uint64_t i = r->applied + 1; i <= r->log.last; i++)
		if (raft_log_get(&r->log, i).type == RAFT_CHANGE)
			bytes = raft_log_get(&r->log, i).payload;
	if (bytes.length == 0)
		return false;
	c = raft_config_decode(bytes);
	self = raft_server_find(&c, r->id);
	alone = self && self->role == RAFT_VOTER && raft_voter_count(&c) == 1;
	raft_configuration_close(&c);
	return alone;
}

/* Appends the entries that make this member the only member. */
static void append_reset(struct rp_raft *r, const char *peer_urls)
{
	uint64_t term = RP_MAX(r->durable_term, raft_term_of(r, r->log.last)) + RAFT_FORCED_TERMS;
	struct rp_raft_member self = {.id = r->id};

	snprintf(self.peer_urls, sizeof(self.peer_urls), "%s", peer_urls);
	append_command(r, term,
		&(struct rp_raft_command){
			.type = RP_RAFT_MEMBERS_RESET, .member = r->id, .urls = self.peer_urls});
	append_config(r, term, &self, 1);
}

static void library_start(struct rp_raft *r, const struct raft_snapshot_head *head)
{
	uint64_t term = RP_MAX(r->durable_term, raft_term_of(r, r->log.last));
	struct raft_event event = {.type = RAFT_START};
	struct raft_snapshot_metadata metadata;

	event.start.term = term;
	event.start.voted_for = term == r->durable_term ? r->durable_vote : 0;
	/*
	 * libraft lets the only voter elect itself without starting a new term. That voter may have
	 * sent entries that it lost in a crash, and would then send others with the same index and
	 * term.
	 */
	if (votes_alone(r)) {
		event.start.term++;
		event.start.voted_for = r->id;
	}
	if (head->index > 0) {
		metadata = raft_snapshot_metadata(head);
		event.start.metadata = &metadata;
	}
	event.start.start_index = r->log.first;
	event.start.n_entries = (unsigned)(r->log.last + 1 - r->log.first);
	event.start.entries = rp_zalloc(event.start.n_entries * sizeof(struct raft_entry));
	for (unsigned i = 0; i < event.start.n_entries; i++) {
		struct raft_record e = raft_log_get(&r->log, r->log.first + i);

		event.start.entries[i] = (struct raft_entry){.term = e.term,
			.type = e.type,
			.buf = {(void *)e.payload.data, e.payload.length}};
	}
	RP_ASSERT(raft_step_event(r, &event) == 0);
	free(event.start.entries);
}

static struct rp_raft *member_new(const struct rp_raft_config *config, uint64_t now_ns)
{
	struct rp_raft *r = rp_zalloc(sizeof(*r));

	r->ops = config->ops;
	r->ctx = config->ctx;
	r->id = config->node;
	r->disk = config->disk;
	r->edge.is_self = config->is_edge;
	r->tag = config->seed | 1;
	r->election_ns = config->election_ms * RP_NS_PER_MS;
	r->votes.lost_ns = (config->lost_ms ? config->lost_ms : RAFT_LOST_MS) * RP_NS_PER_MS;
	r->heartbeat_ns = config->heartbeat_ms * RP_NS_PER_MS;
	r->snapshot_entries = config->snapshot_entries;
	r->chunk_bytes = config->chunk_bytes ? config->chunk_bytes : CHUNK_BYTES;
	r->settings = config->settings;
	r->now_ns = r->started_ns = now_ns;
	snprintf(r->client_urls, sizeof(r->client_urls), "%s", config->client_urls);
	rp_list_init(&r->unsent);
	rp_list_init(&r->sent);
	rp_list_init(&r->settling);
	rp_list_init(&r->too_new);
	rp_list_init(&r->reads);
	rp_list_init(&r->reads_indexed);
	raft_log_reset(&r->log, 1);
	r->machine.auth_version = 1;
	r->machine.version = RP_CLUSTER_VERSION_FIRST;
	r->machine.founding_version = UINT8_MAX;
	r->status.cluster_version = RP_CLUSTER_VERSION_MIN;
	r->machine.kv = rp_kv_create(&(struct rp_kv_config){.initial_revision = 1,
		.node = r->id,
		.replica = true,
		.lease_id_seed = config->seed,
		.hash_key = config->hash_key});
	rp_kv_set_now(r->machine.kv, now_ns);
	RP_ASSERT(raft_init(&r->lib, NULL, NULL, r->id, "") == 0);
	raft_seed(&r->lib, (unsigned)(config->seed >> 32));
	raft_set_heartbeat_timeout(&r->lib, config->heartbeat_ms);
	raft_set_election_timeout(&r->lib, config->election_ms);
	raft_set_install_snapshot_timeout(&r->lib, 5 * config->election_ms);
	raft_set_max_inflight_entries(&r->lib, ENTRIES_IN_FLIGHT);
	raft_set_pre_vote(&r->lib, true);
	return r;
}

uint8_t rp_raft_stored_version(const struct rp_raft_stored *stored)
{
	uint8_t version = raft_version_of(stored->state);
	uint8_t claimed = stored->snapshot.length > 0 ? stored->snapshot.data[0] : version;

	/*
	 * A member saves the leader's snapshot before the state record, so the snapshot may be
	 * newer. An older snapshot matters only if no supported release has its format.
	 */
	if (claimed > version || claimed < RP_CLUSTER_VERSION_FIRST)
		return raft_version_of(stored->snapshot) ?: version;
	return version;
}

struct rp_raft *rp_raft_create(const struct rp_raft_config *config,
	const struct rp_raft_stored *stored, uint64_t now_ns, const char **why)
{
	struct rp_raft *r = member_new(config, now_ns);
	struct raft_snapshot_head head = {0};
	uint64_t committed = 0;
	uint8_t version = rp_raft_stored_version(stored);

	*why = NULL;
	if (version != 0 &&
		(version < RP_CLUSTER_VERSION_FIRST || version > RP_CLUSTER_VERSION_MAX))
		*why = "the log has a cluster version that this release does not support";
	else if (stored->state.length > 0 || stored->count > 0)
		*why = log_load(r, stored, &committed);
	if (!*why)
		*why = snapshot_load(r, stored->snapshot, &head);
	if (!*why && r->log.last == 0 && config->founder_count > 0)
		bootstrap(r, config);
	if (!*why && r->log.last == 0 && config->force_new_cluster)
		*why = "the member has no data from which to form a new cluster";
	if (*why) {
		rp_raft_destroy(r);
		return NULL;
	}
	r->stored_term = raft_term_of(r, RP_MAX(committed, head.index));
	r->status.has_ignored_force = config->force_new_cluster && raft_has_reset_members(r);
	if (config->force_new_cluster && !r->status.has_ignored_force)
		append_reset(r, config->peer_urls);
	library_start(r, &head);
	r->lib.commit_index = RP_MAX((uint64_t)r->lib.commit_index, committed);
	/* libraft takes the first entries as stored, but no message leaves before they are. */
	r->state_changed |= r->written < r->log.last;
	raft_apply_run(r, UINT64_MAX);
	return r;
}

void rp_raft_apply_whole_log(struct rp_raft *r)
{
	r->lib.commit_index = r->log.last;
	raft_apply_run(r, UINT64_MAX);
}

void rp_raft_destroy(struct rp_raft *r)
{
	if (!r)
		return;
	raft_proposals_free(r);
	raft_reads_free(r);
	raft_write_free(r);
	raft_log_reset(&r->log, 1);
	raft_close(&r->lib, NULL);
	raft_configuration_close(&r->applied_servers);
	rp_kv_image_free(r->save.request.image);
	rp_bytebuf_free(&r->save.request.bytes);
	rp_bytebuf_free(&r->incoming.bytes);
	rp_bytebuf_free(&r->applied_config);
	rp_bytebuf_free(&r->write.state);
	rp_bytebuf_free(&r->message);
	rp_bytebuf_free(&r->held);
	rp_kv_destroy(r->machine.kv);
	free(r);
}
