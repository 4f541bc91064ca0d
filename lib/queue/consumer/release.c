/* SPDX-License-Identifier: Apache-2.0 */

/* Ends deliveries. See release.h. */

#include <base/util/assert.h>
#include <queue/backlog/reservation.h>
#include <queue/base/stats.h>
#include <queue/consumer/lingering.h>
#include <queue/consumer/release.h>
#include <queue/consumer/send.h>
#include <queue/order/share.h>
#include <queue/state.h>

void consumer_ack_plain(struct state *s, const struct log_ref *r, uint32_t count)
{
	struct run *run = log_desc(r)->owner;
	struct consumer *c = run->consumer;

	RP_ASSERT(count <= run->unacked);
	backlog_remove_plain(s, r, count, RP_QUEUE_ACKED);
	consumer_count_unacked(c, -(int64_t)count);
	c->acks += count;
	run->unacked -= count;
	if (run->unacked == 0)
		run_free(run);
	consumer_update_credit(c);
	/* With ready messages, a step follows, whose deliveries take the reservations over. */
	if (reservation_spare(&s->backlog) > RESERVATION_SPARE_MAX && s->backlog.ready == 0)
		reservation_set(s, s->backlog.assigned);
}

void consumer_release(struct entry *e, bool revoke)
{
	struct state *s = e->owner;
	struct run *run = e->run;
	struct consumer *c = run->consumer;
	bool is_interrupted = e->outcome == RP_QUEUE_INTERRUPTED;

	RP_ASSERT(e->state == ENTRY_ASSIGNED);
	if (e->kind == ENTRY_JOB) {
		/* One of several legs says nothing about the run time. */
		if (!is_interrupted && e->mode != RP_JOB_REJOIN)
			times_record(&s->queue->roles->jobs->run, s->qs->now_ns - run->since_ns);
		c->jobs--;
	} else if (entry_task(e)) {
		/* An earlier dispatcher may have made the delivery. */
		if (e->task->delivered_ns != 0)
			times_record(&s->tasks->run, s->qs->now_ns - e->task->delivered_ns);
		c->tasks--;
	}
	if (run->account) {
		if (revoke)
			lingering_add(c, run->account);
		share_end_job(s, run);
	}
	entry_set_run(e, NULL);
	run->unacked--;
	if (run->unacked == 0)
		run_free(run);
	consumer_count_unacked(c, -1);
	if (entry_is_suspect(e))
		consumer_set_trial_role(c, TRIAL_NONE);
	if (revoke) {
		struct log_ref r = entry_ref(e);
		bool runs_on = is_interrupted && c->settings.recovers;

		consumer_revoke(c, runs_on ? RP_NOTICE_LOSS : RP_NOTICE_REVOCATION, e->id,
			log_summary(&r).key);
	}
	/* A revocation is an event, so it can use up the credit of a consumer that pulls. */
	consumer_update_credit(c);
	/* A drain of the consumer's node may have been waiting for this job or task. */
	consumer_check_drain(c);
}
