/* SPDX-License-Identifier: Apache-2.0 */

/* Computes the nonces and the MACs of the Prove method; see proof.h. */

#include <sys/random.h>

#include <base/tls/hmac.h>
#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <node/control/security/proof.h>

void control_proof_nonce(uint8_t nonce[CONTROL_NONCE_BYTES])
{
	uint8_t *out = nonce;
	size_t length = CONTROL_NONCE_BYTES;

	while (length > 0) {
		ssize_t n = getrandom(out, length, 0);

		if (n > 0) {
			out += n;
			length -= (size_t)n;
		}
	}
}

void control_proof_mac(const void *secret, size_t secret_length,
	const struct control_proof_input *in, enum control_proof_sender sender,
	uint8_t mac[CONTROL_MAC_BYTES])
{
	static const char tag[] = "ringpost prove 1";
	uint8_t text[sizeof(tag) + 1 + RP_UUID_BYTES + 16 + 2 * CONTROL_NONCE_BYTES];
	struct rp_writer w = rp_writer_of(text, sizeof(text));

	rp_write_bytes(&w, tag, sizeof(tag));
	rp_write_u8(&w, (uint8_t)sender);
	rp_write_bytes(&w, in->cluster_uuid, RP_UUID_BYTES);
	rp_write_be64(&w, in->client_node);
	rp_write_be64(&w, in->server_node);
	rp_write_bytes(&w, in->client_nonce, CONTROL_NONCE_BYTES);
	rp_write_bytes(&w, in->server_nonce, CONTROL_NONCE_BYTES);
	RP_ASSERT(!w.bad && w.pos == w.end);
	RP_ASSERT(rp_hmac(secret, secret_length, text, sizeof(text), mac));
}

bool control_proof_equal(const uint8_t a[CONTROL_MAC_BYTES], const uint8_t b[CONTROL_MAC_BYTES])
{
	volatile uint8_t differ = 0;

	for (unsigned i = 0; i < CONTROL_MAC_BYTES; i++)
		differ = differ | (a[i] ^ b[i]);
	return differ == 0;
}
