/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the log of Admin calls that audit.h describes. */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/node_name.h>
#include <node/admin/admin_priv.h>
#include <node/admin/audit.h>

/* A request has not been validated yet, so its names may have any length. */
#define NAME "\"%.255s\""

static void log_messages(const char *actor, const void *request)
{
	const Ringpost__V1__ListRequest *q = request;

	rp_audit(actor, "peek at the %s of the queue " NAME, q->jobs ? "jobs" : "messages",
		q->queue);
}

static void log_clear(const char *actor, const void *request)
{
	const Ringpost__V1__ClearRequest *q = request;

	if (strcmp(q->act, "remove") == 0)
		rp_audit(actor, "remove the message %016" PRIx64 " from the queue " NAME, q->id,
			q->queue);
	else if (strcmp(q->act, "retry") == 0 || strcmp(q->act, "forget") == 0)
		rp_audit(actor, "%s the failed tasks of the queue " NAME, q->act, q->queue);
	else if (strcmp(q->act, "purge outcomes") == 0)
		rp_audit(actor, "purge the outcomes of the queue " NAME, q->queue);
	else if (strcmp(q->act, "purge") == 0 || strcmp(q->act, "replay") == 0 ||
		 strcmp(q->act, "delete") == 0)
		rp_audit(actor, "%s the queue " NAME, q->act, q->queue);
	else if ((strcmp(q->act, "requeue") == 0 || strcmp(q->act, "drop") == 0) && q->id)
		rp_audit(actor, "%s the parked message %016" PRIx64 " of the queue " NAME, q->act,
			q->id, q->queue);
	else if (strcmp(q->act, "requeue") == 0 || strcmp(q->act, "drop") == 0)
		rp_audit(actor, "%s the parked messages of the queue " NAME, q->act, q->queue);
}

static void log_input(const char *actor, const void *request)
{
	const Ringpost__V1__TaskRequest *q = request;

	if (strcmp(q->act, "input") == 0)
		rp_audit(actor, "read the input of the task " NAME " of the queue " NAME, q->id,
			q->queue);
}

static void log_task(const char *actor, const void *request)
{
	const Ringpost__V1__TaskRequest *q = request;

	log_input(actor, request);
	if (strcmp(q->act, "retry") == 0 || strcmp(q->act, "forget") == 0)
		rp_audit(actor, "%s the task " NAME " of the queue " NAME, q->act, q->id, q->queue);
}

static void log_cancel(const char *actor, const void *request)
{
	const Ringpost__V1__CancelRequest *q = request;

	rp_audit(actor, "cancel jobs of the queue " NAME " with the key " NAME, q->queue, q->key);
}

static void log_recover(const char *actor, const void *request)
{
	const Ringpost__V1__RecoverRequest *q = request;

	if (q->accept_loss && !q->dry_run)
		rp_audit(actor, "recover the queue " NAME " and accept a loss of messages",
			q->queue);
}

/* Every pass over a queue's messages begins with a call that has no end. */
static void log_export(const char *actor, const void *request)
{
	const Ringpost__V1__ExportRequest *q = request;

	if (q->end_id == 0)
		rp_audit(actor, "back up the messages of the queue \"%.*s\"",
			(int)RP_MIN(q->queue.len, 255u),
			q->queue.len ? (const char *)q->queue.data : "");
}

static void log_rebalance(const char *actor, const void *request)
{
	if (!((const Ringpost__V1__RebalanceRequest *)request)->dry_run)
		rp_audit(actor, "rebalance the durable queues");
}

static void log_force(const char *actor, const void *request)
{
	if (((const Ringpost__V1__ForceNewClusterRequest *)request)->accept_loss)
		rp_audit(actor, "force a new cluster");
}

static void log_upgrade(const char *actor, const void *request)
{
	if (!((const Ringpost__V1__FinishUpgradeRequest *)request)->dry_run)
		rp_audit(actor, "raise the cluster version");
}

static void log_capture(const char *actor, const void *request)
{
	rp_audit(actor, "capture packets");
}

static const struct audited_method {
	const char *name;
	const ProtobufCMessageDescriptor *request;
	void (*log)(const char *actor, const void *request);
} audited[] = {
	{"Messages", &ringpost__v1__list_request__descriptor, log_messages},
	{"Clear", &ringpost__v1__clear_request__descriptor, log_clear},
	{"Task", &ringpost__v1__task_request__descriptor, log_task},
	{"PeekTask", &ringpost__v1__task_request__descriptor, log_input},
	{"Cancel", &ringpost__v1__cancel_request__descriptor, log_cancel},
	{"Recover", &ringpost__v1__recover_request__descriptor, log_recover},
	{"Export", &ringpost__v1__export_request__descriptor, log_export},
	{"Rebalance", &ringpost__v1__rebalance_request__descriptor, log_rebalance},
	{"ForceNewCluster", &ringpost__v1__force_new_cluster_request__descriptor, log_force},
	{"FinishUpgrade", &ringpost__v1__finish_upgrade_request__descriptor, log_upgrade},
	{"Capture", &ringpost__v1__capture_request__descriptor, log_capture},
};

char *admin_audit_actor(
	struct rp_admin *admin, struct rp_grpc_call *call, char out[RP_AUDIT_ACTOR_BYTES])
{
	const struct rp_http_conn *conn = rp_grpc_call_conn(call);
	const struct rp_rpc_peer_conn *peer = rp_http_conn_user(conn);
	const char *caller;

	if (!peer || !peer->proved)
		return rp_audit_actor(out,
			rp_auth_identify(rp_api_auth(admin->config.api), call).user,
			rp_http_conn_peer(conn));
	/* Any client can send the metadata, so only a peer is believed. */
	caller = rp_grpc_call_metadata(call, ADMIN_AUDIT_CALLER, NULL);
	snprintf(out, RP_AUDIT_ACTOR_BYTES, "%s through node %s",
		caller ? caller : "an administrator", RP_NODE_TEXT(peer->node));
	return out;
}

void admin_audit(struct rp_admin *admin, struct rp_grpc_call *call, const char *method,
	struct rp_span request)
{
	for (const struct audited_method *a = audited; a < audited + RP_ARRAY_SIZE(audited); a++) {
		char actor[RP_AUDIT_ACTOR_BYTES];
		ProtobufCMessage *m;

		if (strcmp(a->name, method) != 0)
			continue;
		/* The handler refuses a request that cannot be decoded. */
		m = protobuf_c_message_unpack(a->request, NULL, request.length, request.data);
		if (!m)
			return;
		a->log(admin_audit_actor(admin, call, actor), m);
		protobuf_c_message_free_unpacked(m, NULL);
	}
}
