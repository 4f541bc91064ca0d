/* SPDX-License-Identifier: Apache-2.0 */

/* The life cycle of the job service, and the operations that apply to all streams at once. */

#include <stdlib.h>

#include <base/util/assert.h>

#include "job_priv.h"

static const struct rp_rpc_method methods[] = {
	{"/ringpost.v1.Process/Run", RP_GRPC_BIDI, &etcd_run_ops, false, RP_RPC_ACCESS_HANDLER},
	{"/ringpost.v1.Process/Work", RP_GRPC_BIDI, &etcd_work_ops, false, RP_RPC_ACCESS_HANDLER},
};

struct rp_rpc_service rp_job_service_methods(struct etcd_process *p)
{
	return (struct rp_rpc_service){
		.methods = methods, .count = p->backend ? RP_ARRAY_SIZE(methods) : 0, .ctx = p};
}

struct etcd_process *etcd_process_create(struct rp_rpc *rpc, struct rp_auth *auth)
{
	struct etcd_process *p = calloc(1, sizeof(*p));

	RP_ASSERT(p != NULL);
	p->rpc = rpc;
	p->auth = auth;
	p->backend = rpc->backend->process;
	rp_list_init(&p->streams);
	rp_list_init(&p->openings);
	return p;
}

void etcd_process_free(struct etcd_process *p)
{
	if (!p)
		return;
	RP_ASSERT(rp_list_empty(&p->streams));
	work_says_free(p);
	rp_hmap_free(&p->runs);
	rp_hmap_free(&p->works);
	rp_hmap_free(&p->says);
	free(p);
}

bool etcd_process_run(struct etcd_process *p)
{
	struct rp_list *n, *t;
	bool waits = false;

	/* Each step can free a stream, so the two steps need separate passes. */
	rp_list_foreach_safe (n, t, &p->streams) {
		struct process_stream *s = rp_list_entry(n, struct process_stream, link);

		if (s->stuck)
			etcd_process_on_room(s->call, p);
	}
	rp_list_foreach_safe (n, t, &p->streams) {
		struct process_stream *s = rp_list_entry(n, struct process_stream, link);

		waits |= s->stuck;
		if (s->ops->retry)
			waits |= s->ops->retry(s);
	}
	return waits;
}

void etcd_process_recheck(struct etcd_process *p)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &p->streams) {
		struct process_stream *s = rp_list_entry(n, struct process_stream, link);
		struct rp_etcd_caller caller = rp_auth_login_caller(p->auth, s->call, &s->login);

		s->ops->recheck(s, &caller);
	}
}

void etcd_process_stop(struct etcd_process *p)
{
	while (!rp_list_empty(&p->streams)) {
		struct process_stream *s =
			rp_list_entry(p->streams.next, struct process_stream, link);

		s->ops->stop(s, RP_GRPC_UNAVAILABLE, RP_RPC_TEXT_STOPPED);
	}
}
