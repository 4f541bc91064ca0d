/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Forces a new cluster from the survivors of a lost majority; see "A lost majority" in
 * docs/internals/raft.md.
 *
 * Each survivor appends a *forced entry* to its own log, which is a configuration of only the
 * survivors. The entry is *pending* while the entry ends the log and is not committed. A member
 * with a pending entry announces that entry, and so makes the other survivors append theirs.
 */

#include <errno.h>

#include <base/util/crc32c.h>
#include <base/util/span.h>

#include "raft_priv.h"

/* Returns true if the log has a forced entry at `index`, which must follow the applied entries. */
static bool is_forced_at(const struct rp_raft *r, uint64_t index)
{
	struct raft_record e = raft_log_get(&r->log, index);

	return raft_entry_is_forced(&e, raft_term_of(r, index - 1));
}

static bool is_pending(const struct rp_raft *r)
{
	return r->log.last > r->lib.commit_index && is_forced_at(r, r->log.last);
}

/*
 * Appends a forced entry, or replaces a pending one. libraft receives the entry as if from a
 * leader.
 *
 * The entry's term follows from the preceding entry and from the configuration. The order of the
 * survivors' logs therefore stays the same, and equal positions still have equal entries.
 */
static void append_forced(struct rp_raft *r, struct rp_span config, uint64_t min_term)
{
	uint64_t previous = is_pending(r) ? r->log.last - 1 : r->log.last;
	uint64_t previous_term = raft_term_of(r, previous);
	uint64_t offset = rp_crc32c(0, config.data, config.length) % RAFT_FORCED_TERMS;
	struct raft_entry entry = {.term = previous_term + RAFT_FORCED_TERMS + offset,
		.type = RAFT_CHANGE,
		.buf = {(void *)config.data, config.length},
		.batch = raft_malloc(1)};
	const struct raft_append_entries append = {.term = RP_MAX(min_term, (uint64_t)entry.term),
		.prev_log_index = previous,
		.prev_log_term = previous_term,
		.entries = &entry,
		.n_entries = 1};

	/* libraft tracks only one uncommitted configuration. */
	if (r->lib.configuration_uncommitted_index <= previous)
		raft_commit_config(r, r->lib.configuration_uncommitted_index);
	raft_step_message(r,
		&(struct raft_message){
			.type = RAFT_APPEND_ENTRIES, .server_id = r->id, .append_entries = append});
	for (uint32_t i = 0; i < r->peer_count; i++)
		r->peers[i].forced.index = 0;
	r->hello_ns = 0;
}

int rp_raft_force(struct rp_raft *r, const uint64_t *survivors, uint32_t count, uint64_t now_ns)
{
	struct rp_bytebuf config = {0};
	struct raft_configuration c;
	bool is_complete;

	r->now_ns = RP_MAX(r->now_ns, now_ns);
	if (raft_known_leader(r) != 0 || raft_is_installing(r) || r->status.end != RP_RAFT_END_NONE)
		return -EBUSY;
	/*
	 * The order of the member list makes the entry independent of the order of the arguments.
	 */
	raft_configuration_init(&c);
	for (uint32_t i = 0; i < r->machine.member_count; i++) {
		const struct rp_raft_member *member = &r->machine.members[i];

		if (member->is_edge)
			continue;
		for (uint32_t k = 0; k < count; k++)
			if (survivors[k] == member->id && !raft_server_find(&c, member->id))
				raft_config_add(&c, member->id, member->peer_urls, RAFT_VOTER);
	}
	is_complete = c.n == count && raft_server_find(&c, r->id);
	if (!is_complete) {
		raft_configuration_close(&c);
		return -EINVAL;
	}
	raft_config_encode(&c, &config);
	/* The term exceeds that of any survivor with an earlier pending entry. */
	append_forced(r, rp_bytebuf_span(&config), r->lib.current_term + 3 * RAFT_FORCED_TERMS);
	rp_bytebuf_free(&config);
	return 0;
}

bool rp_raft_is_forcing(const struct rp_raft *r)
{
	return is_pending(r);
}

void raft_force_announce(struct rp_raft *r, uint64_t node)
{
	struct raft_record e;
	struct rp_bytebuf *b;

	if (!is_pending(r))
		return;
	e = raft_log_get(&r->log, r->log.last);
	b = raft_message_begin(r, WIRE_FORCED, r->lib.current_term);
	rp_raft_put64(b, e.index);
	rp_raft_put64(b, e.term);
	rp_raft_put_span(b, e.payload);
	raft_message_send(r, node);
}

/* Returns true if this member's pending entry has the configuration `config`. */
static bool is_pending_with(const struct rp_raft *r, struct rp_span config)
{
	return is_pending(r) && rp_span_equal(raft_log_get(&r->log, r->log.last).payload, config);
}

/*
 * Returns true if a survivor in the term `term`, whose entry has `entry_term`, is to be followed.
 */
static bool should_adopt(
	const struct rp_raft *r, struct rp_span config, uint64_t term, uint64_t entry_term)
{
	struct raft_configuration c = raft_config_decode(config);
	bool is_named = raft_server_find(&c, r->id) != NULL;

	raft_configuration_close(&c);
	if (!is_named || r->log.last == 0 || raft_is_installing(r))
		return false;
	/* The operator has repeated the command with other survivors. */
	if (is_pending(r))
		return term > r->lib.current_term && !is_pending_with(r, config);
	/* A later term in the log shows that the new cluster has already had a leader. */
	return entry_term > raft_term_of(r, r->log.last);
}

void raft_force_on_announced(
	struct rp_raft *r, struct raft_peer *p, uint64_t term, struct rp_reader *body)
{
	uint64_t entry_index = rp_read_le64(body);
	uint64_t entry_term = rp_read_le64(body);
	struct rp_span config = rp_raft_read_span(body);

	body->bad |= entry_term > term || !raft_config_is_valid(config);
	if (body->bad)
		return;
	if (should_adopt(r, config, term, entry_term))
		append_forced(r, config, RP_MAX(term, r->lib.current_term + 1));
	if (!is_pending_with(r, config))
		return;
	p->forced.index = entry_index;
	p->forced.term = entry_term;
}

/* Returns true if a survivor has announced a log that is not more recent than this member's. */
static bool is_not_ahead(const struct rp_raft *r, const struct raft_peer *p)
{
	uint64_t own_term = raft_term_of(r, r->log.last);

	if (p->forced.index == 0)
		return false;
	if (p->forced.term != own_term)
		return p->forced.term < own_term;
	return p->forced.index <= r->log.last;
}

bool raft_force_forbids_campaign(struct rp_raft *r)
{
	if (raft_leads(r) || !is_pending(r))
		return false;
	for (unsigned i = 0; i < r->lib.configuration.n; i++) {
		uint64_t id = r->lib.configuration.servers[i].id;

		if (id != r->id && !is_not_ahead(r, raft_peer_get(r, id)))
			return true;
	}
	return false;
}

bool raft_force_excludes(const struct rp_raft *r, uint64_t node, uint64_t term)
{
	uint64_t index = RP_MAX(
		r->lib.configuration_uncommitted_index, r->lib.configuration_committed_index);

	if (index <= r->applied || index > r->log.last || !is_forced_at(r, index))
		return false;
	if (raft_server_find(&r->lib.configuration, node))
		return false;
	/* Any other sender has joined the new cluster, and may be its leader. */
	return rp_raft_member_find(&r->machine, node) || term < raft_term_of(r, index);
}
