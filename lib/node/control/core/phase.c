/* SPDX-License-Identifier: Apache-2.0 */

/* Implements phase.h. */

#include <stdatomic.h>

#include <node/control/core/phase.h>

struct control_phase {
	struct control_env *env;

	bool ready;
	enum control_drain_state drain;
	enum control_stop_state stop;
	_Atomic bool stop_requested;
};

bool control_stores_are_ready(const struct control_phase *phase)
{
	return rp_repl_ready(rp_queue_proxy_repl(control_queue_proxy(phase->env->host))) &&
	       (!phase->env->raft->kv || phase->env->raft->serving);
}

bool control_is_ready(const struct control_phase *phase)
{
	return phase->ready && control_stores_are_ready(phase);
}

bool control_is_draining(const struct control_phase *phase)
{
	return phase->drain > CONTROL_DRAIN_ASKING;
}

bool control_is_behind(const struct control_phase *phase)
{
	return phase->env->raft->kv && phase->env->raft->status->behind != RP_RAFT_BEHIND_NONE;
}

bool control_sheds_work(const struct control_phase *phase)
{
	return control_is_draining(phase) || control_is_behind(phase);
}

bool control_is_stopping(const struct control_phase *phase)
{
	return phase->stop >= CONTROL_STOP_TRANSFERRING;
}

bool control_turns_clients_away(const struct control_phase *phase)
{
	const struct control_raft_view *raft = phase->env->raft;

	/* In broadcast mode, the peers use the client URLs too. */
	if (!raft->kv)
		return false;
	/*
	 * A removed member has no leader although the cluster works. A hung disk delays its exit.
	 */
	if (raft->status->end == RP_RAFT_END_REMOVED)
		return true;
	/* No other member could do better, and a refusal tells the client why. */
	if (raft->status->voters == 1 || raft->lacks_majority)
		return false;
	/* A member with a full disk refuses writes at once, but counts as behind only later. */
	if (raft->status->disk_full && raft->status->can_commit)
		return true;
	return !control_is_ready(phase) || control_is_behind(phase) || control_is_stopping(phase);
}

void control_phase_set_ready(struct control_phase *phase)
{
	phase->ready = true;
}

enum control_drain_state control_phase_drain(const struct control_phase *phase)
{
	return phase->drain;
}

void control_phase_set_drain(struct control_phase *phase, enum control_drain_state state)
{
	phase->drain = state;
}

enum control_stop_state control_phase_stop(const struct control_phase *phase)
{
	return phase->stop;
}

void control_phase_set_stop(struct control_phase *phase, enum control_stop_state state)
{
	phase->stop = state;
}

void control_phase_request_stop(struct control_phase *phase)
{
	atomic_store(&phase->stop_requested, true);
	rp_loop_wake(phase->env->loop);
}

bool control_phase_is_stop_requested(const struct control_phase *phase)
{
	return atomic_load(&phase->stop_requested);
}

bool control_phase_take_stop_request(struct control_phase *phase)
{
	return atomic_exchange(&phase->stop_requested, false);
}

struct control_phase *control_phase_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_phase, env);
}
