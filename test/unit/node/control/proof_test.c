/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the MAC with which nodes prove that they know the cluster secret. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <cmocka.h>

#include <node/control/security/proof.h>

/* Changing the secret, the sender or any part of the input changes the MAC. */
static void mac_covers_everything(void **state)
{
	uint8_t uuid[RP_UUID_BYTES] = {1}, a[CONTROL_NONCE_BYTES] = {2},
		b[CONTROL_NONCE_BYTES] = {3};
	struct control_proof_input in = {.cluster_uuid = uuid,
		.client_node = 4,
		.server_node = 5,
		.client_nonce = a,
		.server_nonce = b};
	uint8_t macs[8][CONTROL_MAC_BYTES];

	control_proof_mac("secret", 6, &in, 1, macs[0]);
	control_proof_mac("Secret", 6, &in, 1, macs[1]);
	control_proof_mac("secret", 6, &in, 2, macs[2]);
	in.client_node = 6;
	control_proof_mac("secret", 6, &in, 1, macs[3]);
	in.client_node = 4;
	in.server_node = 6;
	control_proof_mac("secret", 6, &in, 1, macs[4]);
	in.server_node = 5;
	uuid[15] = 1;
	control_proof_mac("secret", 6, &in, 1, macs[5]);
	uuid[15] = 0;
	a[31] = 1;
	control_proof_mac("secret", 6, &in, 1, macs[6]);
	a[31] = 0;
	b[31] = 1;
	control_proof_mac("secret", 6, &in, 1, macs[7]);
	b[31] = 0;
	for (int i = 0; i < 8; i++)
		for (int j = 0; j < 8; j++)
			assert_int_equal(control_proof_equal(macs[i], macs[j]), i == j);
	control_proof_mac("secret", 6, &in, 1, macs[1]);
	assert_true(control_proof_equal(macs[0], macs[1]));
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(mac_covers_everything)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
