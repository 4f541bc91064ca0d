/* SPDX-License-Identifier: Apache-2.0 */

/* Prints all samples; see encodings.h. */

#include <stdio.h>

#include <model/job_meta.h>
#include <model/name_hash.h>
#include <node/control/security/proof.h>

#include "encodings.h"

void print_sample(const char *name, const void *data, size_t length)
{
	printf("%s = ", name);
	for (size_t i = 0; i < length; i++)
		printf("%02x", ((const uint8_t *)data)[i]);
	printf("\n");
}

static void print_proof(void)
{
	const struct control_proof_input input = {.cluster_uuid = (uint8_t[RP_UUID_BYTES]){1},
		.client_node = 2,
		.server_node = 3,
		.client_nonce = (uint8_t[CONTROL_NONCE_BYTES]){4},
		.server_nonce = (uint8_t[CONTROL_NONCE_BYTES]){5}};
	uint8_t mac[CONTROL_MAC_BYTES];

	control_proof_mac(SECRET, sizeof(SECRET), &input, CONTROL_PROOF_SERVER, mac);
	print_sample("peer MAC", mac, sizeof(mac));
}

static void print_shard(void)
{
	uint32_t shard = rp_hash_pick(rp_queue_hash("orders", strlen("orders")), 1000000);

	print_sample("shard of a queue", &shard, sizeof(shard));
}

static void print_job_metadata(void)
{
	const struct rp_meta meta = {.max_bytes = 1,
		.wait_max_ms = 2,
		.reply_to = TEXT("replies"),
		.need_count = 1,
		.need = {TEXT("gpu")}};
	uint8_t bytes[256];

	print_sample("job metadata", bytes, rp_meta_write(&meta, bytes));
}

int main(void)
{
	print_proof();
	print_shard();
	print_job_metadata();
	print_link();
	print_broadcast();
	print_raft();
	return 0;
}
