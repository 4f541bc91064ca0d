/* SPDX-License-Identifier: Apache-2.0 */

/* The method table and the life cycle of the etcd services. See service.h. */

#include <stdlib.h>

#include <base/util/assert.h>

#include "kv_priv.h"
#include "silence_priv.h"
#include "sliced_priv.h"
#include "watch_priv.h"

static const struct rp_rpc_method methods[] = {
	{"/etcdserverpb.KV/Range", RP_GRPC_UNARY, &etcd_range_ops, false, RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.KV/Put", RP_GRPC_UNARY, &etcd_put_ops, false, RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.KV/DeleteRange", RP_GRPC_UNARY, &etcd_delete_ops, false,
		RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.KV/Txn", RP_GRPC_UNARY, &etcd_txn_ops, false, RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.KV/Compact", RP_GRPC_UNARY, &etcd_compact_ops, true, RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Watch/Watch", RP_GRPC_BIDI, &etcd_watch_stream_ops, false,
		RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.Lease/LeaseGrant", RP_GRPC_UNARY, &etcd_lease_grant_ops, true,
		RP_RPC_ACCESS_WRITER},
	{"/etcdserverpb.Lease/LeaseRevoke", RP_GRPC_UNARY, &etcd_lease_revoke_ops, true,
		RP_RPC_ACCESS_USER},
	{"/etcdserverpb.Lease/LeaseKeepAlive", RP_GRPC_BIDI, &etcd_lease_keepalive_ops, true,
		RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.Lease/LeaseTimeToLive", RP_GRPC_UNARY, &etcd_lease_time_to_live_ops, true,
		RP_RPC_ACCESS_USER},
	{"/etcdserverpb.Lease/LeaseLeases", RP_GRPC_UNARY, &etcd_lease_leases_ops, true,
		RP_RPC_ACCESS_USER},
	{"/v3lockpb.Lock/Lock", RP_GRPC_UNARY, &etcd_lock_ops, true, RP_RPC_ACCESS_HANDLER},
	{"/v3lockpb.Lock/Unlock", RP_GRPC_UNARY, &etcd_unlock_ops, true, RP_RPC_ACCESS_HANDLER},
	{"/v3electionpb.Election/Campaign", RP_GRPC_UNARY, &etcd_campaign_ops, false,
		RP_RPC_ACCESS_HANDLER},
	{"/v3electionpb.Election/Proclaim", RP_GRPC_UNARY, &etcd_proclaim_ops, false,
		RP_RPC_ACCESS_HANDLER},
	{"/v3electionpb.Election/Leader", RP_GRPC_UNARY, &etcd_leader_ops, true,
		RP_RPC_ACCESS_HANDLER},
	{"/v3electionpb.Election/Observe", RP_GRPC_SERVER_STREAM, &etcd_observe_ops, true,
		RP_RPC_ACCESS_HANDLER},
	{"/v3electionpb.Election/Resign", RP_GRPC_UNARY, &etcd_resign_ops, true,
		RP_RPC_ACCESS_HANDLER},
	{"/etcdserverpb.Cluster/MemberAdd", RP_GRPC_UNARY, &etcd_member_add_ops, true,
		RP_RPC_ACCESS_JOIN},
	{"/etcdserverpb.Cluster/MemberList", RP_GRPC_UNARY, &etcd_member_list_ops, true,
		RP_RPC_ACCESS_USER},
	{"/etcdserverpb.Cluster/MemberRemove", RP_GRPC_UNARY, &etcd_member_remove_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Cluster/MemberUpdate", RP_GRPC_UNARY, &etcd_member_update_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Cluster/MemberPromote", RP_GRPC_UNARY, &etcd_member_promote_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Maintenance/Alarm", RP_GRPC_UNARY, &etcd_alarm_ops, true,
		RP_RPC_ACCESS_ALARM},
	{"/etcdserverpb.Maintenance/Status", RP_GRPC_UNARY, &etcd_status_ops, true,
		RP_RPC_ACCESS_STATUS},
	{"/etcdserverpb.Maintenance/Hash", RP_GRPC_UNARY, &etcd_hash_ops, true, RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Maintenance/HashKV", RP_GRPC_UNARY, &etcd_hash_kv_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Maintenance/Defragment", RP_GRPC_UNARY, &etcd_defragment_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Maintenance/Snapshot", RP_GRPC_SERVER_STREAM, &etcd_snapshot_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Maintenance/MoveLeader", RP_GRPC_UNARY, &etcd_move_leader_ops, true,
		RP_RPC_ACCESS_ROOT},
	{"/etcdserverpb.Maintenance/Downgrade", RP_GRPC_UNARY, &etcd_downgrade_ops, true,
		RP_RPC_ACCESS_ROOT},
};

struct rp_rpc_service rp_etcd_service_methods(struct rp_etcd_service *e)
{
	return (struct rp_rpc_service){
		.methods = methods, .count = RP_ARRAY_SIZE(methods), .ctx = e};
}

struct rp_etcd_service *rp_etcd_service_create(struct rp_rpc *rpc, struct rp_auth *auth)
{
	struct rp_etcd_service *e = calloc(1, sizeof(*e));

	RP_ASSERT(e != NULL);
	e->rpc = rpc;
	e->auth = auth;
	e->hash_key = rp_hash_key_random();
	e->backend = rpc->backend;
	e->kv = rpc->kv;
	rp_list_init(&e->waiting);
	rp_list_init(&e->task_gets);
	rp_list_init(&e->snapshots);
	rp_list_init(&e->compactions);
	rp_list_init(&e->sliced);
	rp_list_init(&e->sliced_ended);
	rp_list_init(&e->streams);
	rp_list_init(&e->keepalives);
	rp_list_init(&e->keepalives_unsent);
	rp_list_init(&e->keepalives_waiting);
	rp_list_init(&e->mutexes);
	rp_list_init(&e->mutexes_ready);
	rp_list_init(&e->observers);
	rp_list_init(&e->observers_stale);
	rp_list_init(&e->retry_streams);
	rp_list_init(&e->silences);
	return e;
}

void rp_etcd_service_destroy(struct rp_etcd_service *e)
{
	if (!e)
		return;
	RP_ASSERT(rp_list_empty(&e->streams));
	RP_ASSERT(rp_list_empty(&e->observers));
	RP_ASSERT(!etcd_sliced_busy(e));
	while (!rp_list_empty(&e->sliced_ended))
		etcd_sliced_run(e);
	etcd_keepalives_free(e);
	etcd_mutexes_free(e);
	rp_hmap_free(&e->backlogs);
	free(e->kvs);
	free(e->events);
	free(e->event_pointers);
	free(e);
}

/* Ends the streams and the waiting calls with UNAVAILABLE, so that their clients move. */
static void end_lasting_calls(struct rp_etcd_service *e, const char *message)
{
	etcd_streams_stop(e, message);
	etcd_keepalives_stop(e, message);
	etcd_mutexes_stop(e, message);
	etcd_observers_stop(e, message);
	etcd_task_gets_stop(e, message);
}

void rp_etcd_service_run(struct rp_etcd_service *e)
{
	uint64_t now_ns = e->rpc->now_ns;

	if (e->progress_last_ns == 0)
		e->progress_last_ns = now_ns;
	if (now_ns >= e->progress_last_ns + e->rpc->config.progress_interval_ns) {
		e->progress_last_ns = now_ns;
		etcd_streams_progress(e);
	}
	/* There may be many slow clients, so they are retried at most once in a millisecond. */
	if (now_ns - e->retried_ns >= RP_NS_PER_MS) {
		e->retried_ns = now_ns;
		etcd_streams_retry(e);
		etcd_keepalives_run(e);
	}
	if (e->backend->consensus &&
		e->backend->consensus->leader_lost(e->backend->consensus->ctx)) {
		etcd_streams_leader_lost(e);
		etcd_keepalives_leader_lost(e);
		etcd_observers_leader_lost(e);
	}
	if (rp_api_is_behind(e->backend))
		end_lasting_calls(e, RP_API_TEXT_BEHIND);
	etcd_streams_end_due(e);
	etcd_silences_run(e);
	etcd_calls_run(e);
	etcd_compactions_run(e);
	etcd_mutexes_run(e);
	etcd_observers_run(e);
	etcd_sliced_run(e);
}

uint64_t rp_etcd_service_next_ns(const struct rp_etcd_service *e)
{
	uint64_t progress_ns = rp_list_empty(&e->streams)
				       ? RP_NEVER
				       : e->progress_last_ns + e->rpc->config.progress_interval_ns;
	uint64_t end_ns = e->streams_end_ns ? e->streams_end_ns : RP_NEVER;
	uint64_t timers_ns = RP_MIN(etcd_keepalives_next_ns(e), etcd_silences_next_ns(e));

	if (etcd_sliced_busy(e) || !rp_list_empty(&e->sliced_ended))
		return e->rpc->now_ns;
	/* The calls that are left may lack only the time of the next loop iteration. */
	if (!rp_list_empty(&e->waiting) && e->waiting_changed_ns == e->rpc->now_ns)
		return e->rpc->now_ns;
	/* No event wakes the loop for the work on these lists, so the lists are polled. */
	if (!rp_list_empty(&e->keepalives_unsent) || !rp_list_empty(&e->mutexes_ready) ||
		!rp_list_empty(&e->waiting) || !rp_list_empty(&e->retry_streams) ||
		!rp_list_empty(&e->compactions) || !rp_list_empty(&e->observers_stale))
		return e->rpc->now_ns + RP_NS_PER_MS;
	return RP_MIN(RP_MIN(progress_ns, end_ns), timers_ns);
}

void rp_etcd_service_recheck(struct rp_etcd_service *e)
{
	etcd_streams_recheck(e);
	etcd_observers_recheck(e);
	etcd_mutexes_recheck(e);
	etcd_calls_recheck(e);
	etcd_snapshots_recheck(e);
}

void rp_etcd_service_stop(struct rp_etcd_service *e)
{
	end_lasting_calls(e, RP_RPC_TEXT_STOPPED);
}
