/* SPDX-License-Identifier: Apache-2.0 */

/* Stands in for Raft mode in a build without libraft; see raft.h. */

#include <stdio.h>

#include <node/control/control_priv.h>

const struct control_component control_raft_component = {.name = "raft"};
const struct control_component control_raft_backend_component = {.name = "raft backend"};

const struct control_component control_durable_component = {.name = "durable queues"};

int control_durable_admin_register(struct rp_admin *admin)
{
	return 0;
}

uint32_t control_durable_shared_racks(struct rp_control *ctl, struct rp_span *example)
{
	return 0;
}

void control_durable_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
}

const struct control_component control_safety_component = {.name = "safe stop"};

void control_safety_intend(struct rp_control *ctl, enum rp_stop_kind kind, bool is_firm)
{
}

uint64_t control_safety_messages_lost(struct rp_control *ctl)
{
	return 0;
}

int control_safety_admin_register(struct rp_admin *admin)
{
	return 0;
}

bool control_raft_server(struct rp_control *ctl, uint32_t i, struct rp_raft_server *out)
{
	return false;
}

void control_raft_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
}

struct rp_control_data *rp_control_data_open(const struct rp_conf *conf,
	uint8_t node[RP_UUID_BYTES], uint8_t cluster[RP_UUID_BYTES], char *error, size_t error_size)
{
	snprintf(error, error_size,
		"data_dir: this program was built without libraft; install libraft-dev 0.22.1 and "
		"build again, or remove the option to run in memory only");
	return NULL;
}

void rp_control_data_close(struct rp_control_data *data)
{
}
