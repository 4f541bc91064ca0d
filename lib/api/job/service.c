/* SPDX-License-Identifier: Apache-2.0 */

/* The life cycle of the job service, and the operations that apply to all streams at once. */

#include <stdlib.h>

#include <base/util/assert.h>

#include "job_priv.h"

static const struct rp_rpc_method methods[] = {
	{"/ringpost.v1.Process/Run", RP_GRPC_BIDI, &job_run_ops, false, RP_RPC_ACCESS_HANDLER},
	{"/ringpost.v1.Process/Work", RP_GRPC_BIDI, &job_work_ops, false, RP_RPC_ACCESS_HANDLER},
};

struct rp_rpc_service rp_job_service_methods(struct rp_job_service *p)
{
	return (struct rp_rpc_service){
		.methods = methods, .count = p->backend ? RP_ARRAY_SIZE(methods) : 0, .ctx = p};
}

struct rp_job_service *rp_job_service_create(struct rp_rpc *rpc, struct rp_auth *auth)
{
	struct rp_job_service *p = calloc(1, sizeof(*p));

	RP_ASSERT(p != NULL);
	p->rpc = rpc;
	p->auth = auth;
	p->backend = rpc->backend->process;
	rp_list_init(&p->streams);
	rp_list_init(&p->registrations);
	rp_list_init(&p->orphaned_reports);
	rp_requester_pool_init(&p->requesters, rpc->backend, &job_run_requester_ops, NULL);
	return p;
}

void rp_job_service_destroy(struct rp_job_service *p)
{
	if (!p)
		return;
	RP_ASSERT(rp_list_empty(&p->streams));
	work_free_pending(p);
	rp_requester_pool_fini(&p->requesters);
	rp_hmap_free(&p->workers);
	free(p);
}

bool rp_job_service_run(struct rp_job_service *p)
{
	struct rp_list *n, *t;
	bool waits = rp_requester_pool_retry(&p->requesters);

	/* Each step can free a stream, so the two steps need separate passes. */
	rp_list_foreach_safe (n, t, &p->streams) {
		struct job_stream *s = rp_list_entry(n, struct job_stream, link);

		if (s->needs_retry)
			job_stream_on_space(s->call, p);
	}
	rp_list_foreach_safe (n, t, &p->streams) {
		struct job_stream *s = rp_list_entry(n, struct job_stream, link);

		waits |= s->needs_retry;
		if (s->ops->retry)
			waits |= s->ops->retry(s);
	}
	return waits;
}

void rp_job_service_recheck(struct rp_job_service *p)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &p->streams) {
		struct job_stream *s = rp_list_entry(n, struct job_stream, link);
		struct rp_api_caller caller = rp_auth_login_caller(p->auth, s->call, &s->login);

		s->ops->recheck(s, &caller);
	}
}

void rp_job_service_stop(struct rp_job_service *p)
{
	while (!rp_list_empty(&p->streams)) {
		struct job_stream *s = rp_list_entry(p->streams.next, struct job_stream, link);

		s->ops->stop(s, RP_GRPC_UNAVAILABLE, RP_RPC_TEXT_STOPPED);
	}
}
