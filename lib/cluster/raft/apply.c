/* SPDX-License-Identifier: Apache-2.0 */

/* Applies the committed entries of the log to the state machine, in order. */

#include "raft_priv.h"

void raft_config_applied(struct rp_raft *r, uint64_t index, struct rp_span config)
{
	r->applied_config_index = index;
	r->applied_config.length = 0;
	rp_bytebuf_append(&r->applied_config, config.data, config.length);
	raft_configuration_close(&r->applied_servers);
	r->applied_servers = raft_config_decode(config);
}

static void apply_commands(struct rp_raft *r, struct rp_span payload)
{
	struct rp_reader commands = rp_reader_of(payload.data, payload.length);
	struct raft_apply_context context = {.now_ns = r->now_ns};

	context.wall_us = rp_read_le64(&commands);
	context.quota_bytes = rp_read_le64(&commands);
	while (rp_reader_left(&commands) > 0 && r->status.end == RP_RAFT_END_NONE) {
		uint64_t tag = rp_read_le64(&commands), sequence = rp_read_le64(&commands);
		struct rp_raft_result result;

		/*
		 * The state record has the applied index, which otherwise waits for the next entry.
		 */
		r->state_changed |= raft_machine_apply(
			&r->machine, rp_raft_read_span(&commands), &context, &result);
		raft_version_learn(r, r->machine.version);
		/* A newer version may understand the command, so skipping it would diverge. */
		if (result.error == RP_RAFT_MALFORMED)
			rp_raft_end(r, RP_RAFT_END_DIVERGED);
		if (tag == r->tag)
			raft_proposal_applied(r, sequence, &result);
		rp_kv_result_clear(&result.kv);
	}
}

/* Makes the servers of a forced entry, which has just been applied, the only members. */
static void apply_forced(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->applied_servers;

	for (uint32_t i = r->machine.member_count; i-- > 0;)
		if (!raft_server_find(c, r->machine.members[i].id))
			raft_machine_erase(&r->machine, &r->machine.members[i]);
	for (unsigned i = 0; i < c->n; i++)
		raft_machine_keep(&r->machine, c->servers[i].id, raft_server_urls(&c->servers[i]));
	r->state_changed = true;
}

bool raft_apply_run(struct rp_raft *r, uint64_t budget_bytes)
{
	uint64_t bytes = 0;

	while (r->applied < r->lib.commit_index && !raft_is_installing(r) &&
		r->status.end == RP_RAFT_END_NONE) {
		struct raft_record e = raft_log_get(&r->log, r->applied + 1);

		if (bytes >= budget_bytes)
			return true;
		if (e.term > r->applied_term)
			raft_proposals_repeat(r, e.term);
		if (e.type == RAFT_COMMAND)
			apply_commands(r, e.payload);
		if (r->status.end != RP_RAFT_END_NONE)
			break;
		if (e.type == RAFT_CHANGE) {
			raft_config_applied(r, e.index, e.payload);
			raft_commit_config(r, e.index);
		}
		if (raft_entry_is_forced(&e, r->applied_term))
			apply_forced(r);
		r->applied = e.index;
		r->applied_term = e.term;
		r->applied_bytes += e.payload.length;
		bytes += e.payload.length;
	}
	return false;
}

/* Returns true if `matches` accepts an encoded command that is yet to be applied. */
static bool any_unapplied(
	const struct rp_raft *r, bool (*matches)(const struct rp_raft *r, struct rp_span command))
{
	for (uint64_t index = r->applied + 1; index <= r->log.last; index++) {
		struct raft_record e = raft_log_get(&r->log, index);
		struct rp_reader commands = rp_reader_of(e.payload.data, e.payload.length);

		if (e.type != RAFT_COMMAND)
			continue;
		/* The time and the quota precede the commands. */
		rp_read_bytes(&commands, 2 * sizeof(uint64_t));
		while (rp_reader_left(&commands) > 0)
			if (matches(r, raft_command_next(&commands)))
				return true;
	}
	return false;
}

static bool is_auth_change(const struct rp_raft *r, struct rp_span command)
{
	return raft_machine_changes_auth(command);
}

bool raft_auth_is_changing(const struct rp_raft *r)
{
	return any_unapplied(r, is_auth_change);
}

static bool adds_other_member(const struct rp_raft *r, struct rp_span command)
{
	struct raft_decoded d;
	bool adds = raft_command_decode(command, &d) && d.command.type == RP_RAFT_MEMBER_ADD &&
		    d.command.member != r->id;

	raft_decoded_free(&d);
	return adds;
}

bool rp_raft_was_always_alone(const struct rp_raft *r)
{
	const struct rp_raft_machine *m = &r->machine;

	for (uint32_t i = 0; i < m->member_count; i++)
		if (m->members[i].id != r->id)
			return false;
	/* force_new_cluster also lists the member itself as removed. */
	for (uint32_t i = 0; i < m->removed_count; i++)
		if (m->removed[i] != r->id)
			return false;
	return !any_unapplied(r, adds_other_member);
}

static bool is_own_reset(const struct rp_raft *r, struct rp_span command)
{
	struct raft_decoded d;
	bool is_valid = raft_command_decode(command, &d);
	bool matches =
		is_valid && d.command.type == RP_RAFT_MEMBERS_RESET && d.command.member == r->id;

	raft_decoded_free(&d);
	return matches;
}

bool raft_has_reset_members(const struct rp_raft *r)
{
	return raft_machine_was_reset_by(&r->machine, r->id) || any_unapplied(r, is_own_reset);
}
