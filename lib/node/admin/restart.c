/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the calls that wait for the restart check; see restart.h. */

#include <base/util/alloc.h>
#include <node/admin/admin_priv.h>
#include <node/admin/restart.h>

/*
 * The shortest time from the start of one check to the start of the next. A check makes a TLS
 * handshake with several peers, and a user with the read-only role may ask without a pause.
 */
#define CHECK_INTERVAL_NS (500 * RP_NS_PER_MS)

struct admin_restart {
	struct rp_list waiters; /**< in the order of their arrival */
	uint64_t started_count, finished_count;
	uint64_t finished_ns; /**< the loop time of `report` */
	struct rp_restart_report report;
	struct rp_loop_timer interval; /**< armed while it is too early for the next check */
};

struct waiter {
	struct rp_list link;
	struct rp_grpc_call *call;
	uint64_t check_number; /**< the check that serves the call, counted from 1 */
	admin_restart_fn resume;
	uint64_t argument;
	void *ctx;
};

static void start_if_needed(void *ctx)
{
	struct rp_admin *admin = ctx;
	struct admin_restart *r = admin->restart;

	if (r->started_count > r->finished_count || rp_list_empty(&r->waiters))
		return;
	if (rp_loop_timer_armed(&r->interval))
		return;
	rp_loop_timer_in(admin->loop, &r->interval, CHECK_INTERVAL_NS);
	r->started_count++;
	admin->ops->check_restart(admin->ctx);
}

void admin_restart_await(struct rp_admin *admin, struct rp_grpc_call *call, uint64_t age_max_ns,
	admin_restart_fn resume, uint64_t argument, void *ctx)
{
	struct admin_restart *r = admin->restart;
	uint64_t age_ns = rp_loop_now_ns(admin->loop) - r->finished_ns;
	struct waiter *w;

	if (r->finished_count > 0 && age_ns < age_max_ns) {
		resume(call, argument, ctx);
		return;
	}
	w = rp_zalloc(sizeof(*w));
	*w = (struct waiter){.call = call,
		.check_number = r->started_count + 1,
		.resume = resume,
		.argument = argument,
		.ctx = ctx};
	rp_list_push_back(&r->waiters, &w->link);
	start_if_needed(admin);
}

void rp_admin_on_restart_checked(struct rp_admin *admin, const struct rp_restart_report *report)
{
	struct admin_restart *r = admin->restart;

	r->report = *report;
	r->finished_count++;
	r->finished_ns = rp_loop_now_ns(admin->loop);
	while (!rp_list_empty(&r->waiters)) {
		struct waiter *w = rp_list_entry(r->waiters.next, struct waiter, link);

		if (w->check_number > r->finished_count)
			break;
		rp_list_unlink(&w->link);
		w->resume(w->call, w->argument, w->ctx);
		free(w);
	}
	start_if_needed(admin);
}

bool admin_restart_cancel(struct rp_admin *admin, const struct rp_grpc_call *call)
{
	struct rp_list *n;

	rp_list_foreach (n, &admin->restart->waiters) {
		struct waiter *w = rp_list_entry(n, struct waiter, link);

		if (w->call != call)
			continue;
		rp_list_unlink(n);
		free(w);
		return true;
	}
	return false;
}

const struct rp_restart_report *admin_restart_report(const struct rp_admin *admin)
{
	return &admin->restart->report;
}

int admin_restart_init(struct rp_admin *admin)
{
	admin->restart = rp_zalloc(sizeof(*admin->restart));
	rp_list_init(&admin->restart->waiters);
	rp_loop_timer_setup(&admin->restart->interval, start_if_needed, admin);
	return 0;
}

void admin_restart_fini(struct rp_admin *admin)
{
	struct admin_restart *r = admin->restart;

	if (!r)
		return;
	rp_loop_timer_cancel(&r->interval);
	while (!rp_list_empty(&r->waiters))
		free(rp_list_entry(rp_list_pop_front(&r->waiters), struct waiter, link));
	free(r);
}
