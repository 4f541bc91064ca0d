/* SPDX-License-Identifier: Apache-2.0 */

/* Stops a node whose message log has failed; see failure_exit.h. */

#include <base/util/log.h>
#include <node/control/lifecycle/failure_exit.h>

/* Returns true while a drain or a stop decides about the node's intent. */
static bool is_leaving(const struct control_env *env)
{
	return control_phase_drain(env->phase) != CONTROL_DRAIN_OFF ||
	       control_phase_stop(env->phase) != CONTROL_STOP_NONE;
}

static bool wants_exit(const struct control_env *env)
{
	/* Nothing would start an embedded node again. */
	if (!env->config.process_exits || is_leaving(env))
		return false;
	return control_durable_report(env->durable)->log_state == RP_DURABLE_LOG_CURABLE;
}

static void withdraw_intent(struct failure_exit *x)
{
	if (x->has_intent && !is_leaving(x->env))
		control_safety_intend(x->env->safety, RP_STOP_NONE, /* is_firm= */ false);
	x->has_intent = false;
}

static void stay(struct failure_exit *x, const char *reason)
{
	withdraw_intent(x);
	if (!x->has_logged_wait)
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"the failed message log needs a restart, but the node stays up for now, because %s",
			reason);
	x->has_logged_wait = true;
}

static void on_answer(void *ctx, const struct rp_stop_reasons *reasons)
{
	struct failure_exit *x = ctx;
	struct control_env *env = x->env;

	x->is_asking = false;
	if (!wants_exit(env)) {
		withdraw_intent(x);
	} else if (reasons->obstacle[0] != '\0') {
		stay(x, reasons->obstacle);
	} else if (reasons->messages_lost > 0) {
		stay(x, "messages or jobs are only in its memory; consume or purge their queues");
	} else if (!x->has_intent) {
		x->has_intent = true;
		control_safety_intend(env->safety, RP_STOP_EXIT, /* is_firm= */ false);
	} else if (control_safety_report(env->safety)->verdict == RP_VERDICT_SAFE) {
		RP_LOG(RP_LOG_NODE, RP_LOG_CRIT,
			"exiting, because a message log has failed and the disk works again; start the node again unless a supervisor does");
		control_durable_note_restart(env->durable);
		control_phase_request_stop(env->phase);
	}
}

void failure_exit_review(struct failure_exit *x)
{
	if (!wants_exit(x->env)) {
		withdraw_intent(x);
	} else if (!x->is_asking) {
		x->is_asking = true;
		control_safety_ask(x->env->safety, on_answer, x);
	}
}
