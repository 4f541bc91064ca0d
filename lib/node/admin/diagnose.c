/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Diagnose: checks this node and the queues that it dispatches, and gives a remedy for each
 * problem. `ringpostctl doctor` and the status page show the findings of all nodes. queue/inspect.c
 * and dataplane/shard/ranking.h have the thresholds for queues and workers.
 */

#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <cluster/raft/raft.h>
#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_consumer_priv.h>
#include <node/admin/diagnose_node_priv.h>
#include <node/admin/diagnose_queue_priv.h>
#include <node/admin/diagnose_report_priv.h>
#include <node/admin/findings.h>
#include <node/admin/restart.h>
#include <node/admin/scan.h>

/** The most findings of one kind, and that number for a caller that polls. */
#define ROWS_MAX 20
#define POLLED_ROWS_MAX 5
/** The age up to which a restart check serves a caller that polls. */
#define RESTART_CHECK_AGE_NS (30 * RP_NS_PER_S)

/* Adds the facts from which `ringpostctl doctor` derives what the cluster can lose. */
static void describe_vote(struct rp_admin *admin, Ringpost__V1__DiagnoseReply *r)
{
	const struct rp_raft_status *raft = admin_node_state(admin).raft;
	struct rp_raft_server server;

	if (!raft)
		return;
	r->rack = (char *)admin->conf->rack;
	r->voters = raft->voters;
	if (raft->leader == 0 || raft->disk_full || raft->behind != RP_RAFT_BEHIND_NONE)
		return;
	for (uint32_t i = 0; admin->ops->raft_server(admin->ctx, i, &server); i++)
		if (server.id == admin->config.self.node)
			r->is_working_voter = server.voter;
}

static void on_note(void *all, const char *check, const char *text)
{
	finding_add_with_remedy(all, /* is_error= */ false, check, text)->f.severity =
		(char *)"note";
}

static void diagnose_reply(
	struct rp_admin *admin, struct admin_scan *scan, struct rp_ranking *rankings)
{
	Ringpost__V1__DiagnoseReply r = RINGPOST__V1__DIAGNOSE_REPLY__INIT;
	struct rp_ranking *queues = &rankings[0], *consumers = &rankings[1];
	struct findings *all = malloc(sizeof(*all));

	RP_ASSERT(all != NULL);
	all->count = 0;
	all->kinds = (struct admin_kinds){.shown_max = queues->query.rows_per_problem};
	admin->ops->list_notes(admin->ctx, on_note, all);
	r.notes = all->list;
	r.n_notes = all->count;
	diagnose_resources(admin, all);
	diagnose_users(admin, all, admin_scan_users(scan));
	diagnose_upgrade(admin, all);
	diagnose_restore(admin, all);
	admin->ops->list_data_warnings(admin->ctx, diagnose_on_data_warning, all);
	diagnose_definitions(admin, all);
	diagnose_certificates(admin, all);
	diagnose_nats_addresses(admin, all);
	diagnose_restart(admin, all);
	diagnose_racks(admin, all);
	diagnose_broken_paths(admin, all);
	diagnose_network(admin, all);
	diagnose_sinks(admin, all);
	diagnose_queues(all, queues);
	for (uint32_t i = 0; i < consumers->count; i++)
		diagnose_consumer(admin, all, consumers->sorted[i], consumers->query.stuck_ns);
	admin_kinds_omit(&all->kinds, ADMIN_CHECK_CONSUMERS, consumers->matched - consumers->count);
	diagnose_conditions(admin, all);
	r.node = admin->config.self.node;
	describe_vote(admin, &r);
	r.findings = all->list + r.n_notes;
	r.n_findings = all->count - r.n_notes;
	admin_kinds_fill(&all->kinds, &r);
	admin_scan_reply(admin, scan, &r.base);
	free(all);
}

static void begin_scan(struct rp_admin *admin, struct rp_grpc_call *call, uint64_t stuck_ns,
	uint32_t rows_per_problem)
{
	struct admin_scan_request request;

	memset(&request, 0, sizeof(request));
	request.query_count = 2;
	request.lists_users = true;
	request.respond = diagnose_reply;
	for (uint32_t i = 0; i < request.query_count; i++) {
		request.queries[i].consumers = i == 1;
		request.queries[i].order = RP_RANKING_PROBLEMS;
		request.queries[i].limit = i == 1 ? ROWS_MAX : RP_RANKING_ROWS_MAX;
		request.queries[i].rows_per_problem = rows_per_problem;
		request.queries[i].stuck_ns = stuck_ns;
	}
	admin_scan_begin(admin, call, &request);
}

static void begin_full_scan(struct rp_grpc_call *call, uint64_t stuck_ns, void *ctx)
{
	begin_scan(ctx, call, stuck_ns, ROWS_MAX);
}

static void begin_polled_scan(struct rp_grpc_call *call, uint64_t stuck_ns, void *ctx)
{
	begin_scan(ctx, call, stuck_ns, POLLED_ROWS_MAX);
}

static void on_diagnose(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__DiagnoseRequest *q =
		ringpost__v1__diagnose_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	admin_restart_await(ctx, call, q->polls ? RESTART_CHECK_AGE_NS : 0,
		q->polls ? begin_polled_scan : begin_full_scan,
		q->stuck_ns ? q->stuck_ns : ADMIN_STUCK_DEFAULT_NS, ctx);
	ringpost__v1__diagnose_request__free_unpacked(q, NULL);
}

int admin_diagnose_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Diagnose", {.on_message = on_diagnose, .on_cancel = admin_scan_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
