/* SPDX-License-Identifier: Apache-2.0 */

/* Stands in for this folder in a build without libraft. The components have no state. */

#include <errno.h>
#include <stdio.h>

#include <node/control/cluster/force_admin.h>
#include <node/control/clients/raft_backend.h>
#include <node/control/cluster/raft_transport.h>
#include <node/control/durable/safety.h>
#include <node/control/cluster/upgrade_admin.h>

const struct control_component control_raft_component = {.name = "raft"};
const struct control_component control_raft_transport_component = {.name = "raft transport"};
const struct control_component control_raft_backend_component = {.name = "raft backend"};
const struct control_component control_durable_component = {.name = "durable queues"};
const struct control_component control_safety_component = {.name = "safe stop"};

struct control_raft *control_raft_create(
	struct control_env *env, const struct control_raft_events *events, void *ctx)
{
	return NULL;
}

const struct control_raft_view *control_raft_view(const struct control_raft *member)
{
	static const struct control_raft_view none;

	return &none;
}

void control_raft_propose(struct control_raft *member, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx)
{
}

void control_raft_after_events(struct control_raft *member)
{
}

void control_raft_hand_over(struct control_raft *member)
{
}

bool control_raft_leave(struct control_raft *member)
{
	return true;
}

bool control_raft_server(const struct control_raft *member, uint32_t i, struct rp_raft_server *out)
{
	return false;
}

void control_raft_metrics(struct control_raft *member, struct rp_metrics *m)
{
}

struct control_raft_transport *control_raft_transport_create(struct control_env *env)
{
	return NULL;
}

struct control_raft_backend *control_raft_backend_create(struct control_env *env)
{
	return NULL;
}

const struct rp_api_consensus *control_raft_consensus(const struct control_raft_backend *b)
{
	return NULL;
}

void control_raft_lease_query(struct control_raft_backend *b, uint64_t node, int64_t lease,
	bool renew, rp_api_lease_fn done, void *done_ctx)
{
}

uint32_t control_raft_members(struct control_raft_backend *b, const struct rp_api_member **members)
{
	return 0;
}

void control_raft_amend_status(struct control_raft_backend *b, struct rp_api_status *status)
{
}

struct control_durable *control_durable_create(struct control_env *env)
{
	return NULL;
}

const struct control_durable_report *control_durable_report(const struct control_durable *d)
{
	static const struct control_durable_report none;

	return &none;
}

void control_durable_update(struct control_durable *d)
{
}

int control_durable_admin_register(struct control_durable *d, struct rp_admin *admin)
{
	return 0;
}

int control_force_admin_register(struct control_env *env, struct rp_admin *admin)
{
	return 0;
}

int control_upgrade_admin_register(struct control_env *env, struct rp_admin *admin)
{
	return 0;
}

uint32_t control_durable_shared_racks(struct control_durable *d, struct rp_span *example)
{
	return 0;
}

void control_durable_metrics(struct control_durable *d, struct rp_metrics *m)
{
}

struct control_safety *control_safety_create(
	struct control_env *env, void (*on_refill)(void *ctx), void *ctx)
{
	return NULL;
}

const struct rp_stop_report *control_safety_report(const struct control_safety *safety)
{
	static const struct rp_stop_report none;

	return &none;
}

void control_safety_intend(struct control_safety *safety, enum rp_stop_kind kind, bool is_firm)
{
}

bool control_safety_leave(struct control_safety *safety)
{
	return true;
}

void control_safety_update(struct control_safety *safety)
{
}

uint64_t control_safety_messages_lost(struct control_safety *safety)
{
	return 0;
}

int control_safety_admin_register(struct control_safety *safety, struct rp_admin *admin)
{
	return 0;
}

int rp_control_data_check(const struct rp_conf *conf, char *error, size_t error_size)
{
	snprintf(error, error_size,
		"data_dir: this program was built without libraft; install libraft-dev 0.22.1 and "
		"build again, or remove the option to run in memory only");
	return -EINVAL;
}

struct rp_control_data *rp_control_data_open(const struct rp_conf *conf,
	uint8_t node[RP_UUID_BYTES], uint8_t cluster[RP_UUID_BYTES], char *error, size_t error_size)
{
	errno = -rp_control_data_check(conf, error, error_size);
	return NULL;
}

bool rp_control_data_is_new(const struct rp_control_data *data)
{
	return false;
}

int rp_control_data_wait(struct rp_control_data *data, const struct rp_conf *conf,
	const struct rp_control_wait *options, uint8_t node[RP_UUID_BYTES],
	uint8_t cluster[RP_UUID_BYTES], char *error, size_t error_size)
{
	return rp_control_data_check(conf, error, error_size);
}

void rp_control_data_close(struct rp_control_data *data)
{
}
