/* SPDX-License-Identifier: Apache-2.0 */

/* The conditions for the retry of a failed task. See task_retry.h. */

#include <queue/dispatch/task_retry.h>
#include <queue/journal.h>

bool task_can_be_retried(const struct state *s, const struct log_ref *r)
{
	return log_desc(r)->state == DESC_KEPT && task_fields(r).has_input && task_item_at(s, r);
}

/* The task is smaller than the outcome that it replaces, so only backpressure applies. */
enum rp_qstatus task_prepare_retry(
	struct state *s, const struct log_ref *r, const struct command_progress *progress)
{
	bool is_in_memory = state_fetch(s, r, FETCH_ONE);
	enum rp_qstatus status = RP_Q_OK;
	uint32_t bytes = log_size(r, 1);

	if (is_in_memory && s->journal)
		status = s->qs->journal->admit(s, bytes, bytes, MEMORY_PROGRESS);
	if (is_in_memory && status != RP_Q_STALL)
		return RP_Q_OK;
	progress_await_read(s, progress);
	return RP_Q_STALL;
}
