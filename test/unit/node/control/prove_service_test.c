/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the server side of Prove. The test plays a peer that authenticates itself. */

#include <node/control/cluster/prove_service.h>

#include "fixture.h"

#define PEER_ID 0x5678

static uint8_t cluster[RP_UUID_BYTES] = {CLUSTER_UUID_BYTE},
	       client_nonce[CONTROL_NONCE_BYTES] = {1}, server_nonce[CONTROL_NONCE_BYTES];
static const struct control_proof_input input = {.cluster_uuid = cluster,
	.client_node = PEER_ID,
	.server_node = NODE_ID,
	.client_nonce = client_nonce,
	.server_nonce = server_nonce};
static struct rp_peer_prove_reply reply;

static enum rp_grpc_code prove(const uint8_t frame[CONTROL_NONCE_BYTES])
{
	const struct rp_peer_prove request = {.node = PEER_ID,
		.cluster = {cluster, sizeof(cluster)},
		.frame = {frame, CONTROL_NONCE_BYTES}};
	size_t length;
	void *data = rp_peer_encode_prove(&request, &length);

	if (call(fixture.client, RP_PEER_PATH_PROVE, data, length) == RP_GRPC_OK)
		assert_int_equal(rp_peer_decode_prove_reply(
					 (struct rp_span){response.data, response.length}, &reply),
			0);
	free(data);
	return response.code;
}

static void start_with_secret(void)
{
	char options[256];

	snprintf(options, sizeof(options), CLUSTER "links: {secret_file: %s}\n",
		write_file("secret", SECRET));
	node_start(options);
}

/* Exchanges the nonces, sends a MAC, and returns the status of the second step. */
static enum rp_grpc_code authenticate(const char *secret, enum control_proof_sender sender)
{
	uint8_t mac[CONTROL_MAC_BYTES];

	assert_int_equal(prove(client_nonce), RP_GRPC_OK);
	assert_false(reply.proved);
	assert_int_equal(reply.frame.length, sizeof(server_nonce));
	memcpy(server_nonce, reply.frame.data, sizeof(server_nonce));
	control_proof_mac(secret, strlen(secret), &input, sender, mac);
	return prove(mac);
}

static void both_sides_prove_the_secret(void **state)
{
	uint8_t expected[CONTROL_MAC_BYTES];

	start_with_secret();
	assert_int_equal(authenticate(SECRET, CONTROL_PROOF_CLIENT), RP_GRPC_OK);
	control_proof_mac(SECRET, strlen(SECRET), &input, CONTROL_PROOF_SERVER, expected);
	assert_true(reply.proved);
	assert_memory_equal(reply.frame.data, expected, sizeof(expected));
	assert_true(control_proof_has_node(ctl->env.proofs, PEER_ID));
}

static void wrong_secret_and_reflected_mac_are_refused(void **state)
{
	start_with_secret();
	assert_int_equal(
		authenticate("another secret", CONTROL_PROOF_CLIENT), RP_GRPC_PERMISSION_DENIED);
	assert_int_equal(authenticate(SECRET, CONTROL_PROOF_SERVER), RP_GRPC_PERMISSION_DENIED);
	assert_false(control_proof_has_node(ctl->env.proofs, PEER_ID));
	assert_int_equal(control_proof_pending(ctl->env.proofs), 0);
}

static void other_cluster_is_refused(void **state)
{
	start_with_secret();
	cluster[0] = 1;
	prove(client_nonce);
	cluster[0] = CLUSTER_UUID_BYTE;
	assert_int_equal(response.code, RP_GRPC_PERMISSION_DENIED);
}

static void without_a_secret_an_unknown_address_is_refused(void **state)
{
	node_start(CLUSTER);
	assert_int_equal(prove(client_nonce), RP_GRPC_PERMISSION_DENIED);
}

static void closing_the_connection_discards_the_exchange(void **state)
{
	start_with_secret();
	assert_int_equal(prove(client_nonce), RP_GRPC_OK);
	assert_int_equal(control_proof_pending(ctl->env.proofs), 1);
	rp_grpc_channel_disconnect(fixture.client);
	run_until(control_proof_pending(ctl->env.proofs) == 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(both_sides_prove_the_secret, node_stop),
		cmocka_unit_test_teardown(wrong_secret_and_reflected_mac_are_refused, node_stop),
		cmocka_unit_test_teardown(other_cluster_is_refused, node_stop),
		cmocka_unit_test_teardown(
			without_a_secret_an_unknown_address_is_refused, node_stop),
		cmocka_unit_test_teardown(closing_the_connection_discards_the_exchange, node_stop),
	};

	return cmocka_run_group_tests(tests, fixture_setup, fixture_teardown);
}
