/* SPDX-License-Identifier: Apache-2.0 */

/* Encodes and decodes the handshake messages, and computes their MAC (see hello_priv.h). */

#include <mbedtls/constant_time.h>
#include <mbedtls/md.h>

#include <base/tls/hmac.h>
#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/cluster_version.h>

#include "hello_priv.h"

/* A node closes a link at an unknown type, and a link has no gate that could withhold one. */
#define LINK_FRAME(name, number, version, ...) \
	_Static_assert(!RP_IS_GATED(version), "a field of the handshake must announce " #name);
#define LINK_MESSAGE LINK_FRAME
#include <cluster/link/frames.def>
#include <cluster/link/messages.def>
#undef LINK_MESSAGE
#undef LINK_FRAME

static const uint8_t preamble_magic[4] = {'R', 'P', 'L', 'K'};
static const char mac_tag[] = "ringpost link 1";

void link_preamble_write(const struct link_preamble *p, uint8_t out[LINK_PREAMBLE_BYTES])
{
	struct rp_writer w = rp_writer_of(out, LINK_PREAMBLE_BYTES);

	rp_write_bytes(&w, preamble_magic, sizeof(preamble_magic));
	rp_write_u8(&w, p->version);
	rp_write_u8(&w, p->mode);
	rp_write_u8(&w, p->link);
	rp_write_u8(&w, p->k);
	rp_write_le64(&w, p->node);
	RP_ASSERT(!w.bad && w.pos == w.end);
}

bool link_preamble_read(struct link_preamble *p, const uint8_t in[LINK_PREAMBLE_BYTES])
{
	struct rp_reader r = rp_reader_of(in, LINK_PREAMBLE_BYTES);
	const uint8_t *magic = rp_read_bytes(&r, sizeof(preamble_magic));

	p->version = rp_read_u8(&r);
	p->mode = rp_read_u8(&r);
	p->link = rp_read_u8(&r);
	p->k = rp_read_u8(&r);
	p->node = rp_read_le64(&r);
	return memcmp(magic, preamble_magic, sizeof(preamble_magic)) == 0;
}

static const uint16_t fixed_bytes[] = {
#define LINK_MESSAGE(name, number, version, type, ...) [number] = sizeof(struct type),
#include <cluster/link/messages.def>
#undef LINK_MESSAGE
};

bool link_head_is_valid(const struct link_head *head, enum link_message type)
{
	if (head->type != type || head->version != LINK_VERSION)
		return false;
	return head->bytes >= sizeof(*head) && head->bytes <= LINK_MESSAGE_BYTES_MAX;
}

static void message_write(uint8_t *out, enum link_message type, const void *fixed)
{
	const struct link_head head = {type, LINK_VERSION, sizeof(head) + fixed_bytes[type]};

	memcpy(out, &head, sizeof(head));
	memcpy(out + sizeof(head), fixed, fixed_bytes[type]);
	rp_grown_fill(out, head.bytes);
}

/* Reads a complete message into the struct of `type`. Returns false if the head is wrong. */
static bool message_read(const uint8_t *in, enum link_message type, void *fixed)
{
	const struct link_head *head = (const void *)in;

	if (!link_head_is_valid(head, type))
		return false;
	rp_fixed_read(fixed, fixed_bytes[type], head + 1, head->bytes - sizeof(*head));
	return true;
}

/* Computes the digest of a message from `offset` on. */
static void message_digest(const uint8_t *message, size_t offset, uint8_t digest[LINK_DIGEST_BYTES])
{
	const struct link_head *head = (const void *)message;
	int rc;

	RP_ASSERT(offset <= head->bytes);
	rc = mbedtls_md(mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), message + offset,
		head->bytes - offset, digest);
	RP_ASSERT(rc == 0);
}

void link_hello_write(struct link_hello *h, uint8_t out[LINK_HELLO_BYTES])
{
	struct link_message_hello m = {
		.dialer = h->dialer,
		.acceptor = h->acceptor,
		.boot = h->dialer_boot,
		.epoch = h->epoch,
		.k = h->k,
		.link = h->link,
		.mode = h->mode,
		.wants_checksum = h->dialer_wants_checksum,
	};

	memcpy(m.cluster_uuid, h->cluster_uuid, RP_UUID_BYTES);
	memcpy(m.nonce, h->dialer_nonce, LINK_NONCE_BYTES);
	message_write(out, LINK_MESSAGE_HELLO, &m);
	message_digest(out, 0, h->hello_digest);
}

bool link_hello_read(struct link_hello *h, const uint8_t *in)
{
	struct link_message_hello m;

	if (!message_read(in, LINK_MESSAGE_HELLO, &m))
		return false;
	memcpy(h->cluster_uuid, m.cluster_uuid, RP_UUID_BYTES);
	h->dialer = m.dialer;
	h->acceptor = m.acceptor;
	h->dialer_boot = m.boot;
	h->epoch = m.epoch;
	memcpy(h->dialer_nonce, m.nonce, LINK_NONCE_BYTES);
	h->k = m.k;
	h->link = m.link;
	h->mode = m.mode;
	h->dialer_wants_checksum = m.wants_checksum;
	message_digest(in, 0, h->hello_digest);
	return m.boot != 0 && m.epoch != 0;
}

void link_challenge_write(struct link_hello *h, uint8_t out[LINK_CHALLENGE_BYTES])
{
	struct link_message_challenge m = {
		.acceptor = h->acceptor,
		.boot = h->acceptor_boot,
		.wants_checksum = h->acceptor_wants_checksum,
	};

	memcpy(m.nonce, h->acceptor_nonce, LINK_NONCE_BYTES);
	message_write(out, LINK_MESSAGE_CHALLENGE, &m);
	message_digest(out, LINK_CHALLENGE_MAC_AT + LINK_MAC_BYTES, h->challenge_digest);
}

bool link_challenge_read(
	struct link_hello *h, uint64_t *acceptor, uint8_t mac[LINK_MAC_BYTES], const uint8_t *in)
{
	struct link_message_challenge m;

	if (!message_read(in, LINK_MESSAGE_CHALLENGE, &m))
		return false;
	/* This also refuses a message that ends within its MAC. */
	if (m.boot == 0)
		return false;
	memcpy(mac, m.mac, LINK_MAC_BYTES);
	*acceptor = m.acceptor;
	h->acceptor_boot = m.boot;
	memcpy(h->acceptor_nonce, m.nonce, LINK_NONCE_BYTES);
	h->acceptor_wants_checksum = m.wants_checksum;
	message_digest(in, LINK_CHALLENGE_MAC_AT + LINK_MAC_BYTES, h->challenge_digest);
	return true;
}

void link_finish_write(const uint8_t mac[LINK_MAC_BYTES], uint8_t out[LINK_FINISH_BYTES])
{
	struct link_message_finish m = {0};

	memcpy(m.mac, mac, LINK_MAC_BYTES);
	message_write(out, LINK_MESSAGE_FINISH, &m);
}

bool link_finish_read(uint8_t mac[LINK_MAC_BYTES], const uint8_t *in)
{
	struct link_message_finish m;

	if (!message_read(in, LINK_MESSAGE_FINISH, &m))
		return false;
	memcpy(mac, m.mac, LINK_MAC_BYTES);
	return true;
}

void link_verdict_write(uint8_t refusal, uint8_t out[LINK_VERDICT_BYTES])
{
	message_write(out, LINK_MESSAGE_VERDICT, &(struct link_message_verdict){refusal});
}

bool link_verdict_read(uint8_t *refusal, const uint8_t *in)
{
	struct link_message_verdict m;

	if (!message_read(in, LINK_MESSAGE_VERDICT, &m))
		return false;
	*refusal = m.refusal;
	return true;
}

bool link_mac(const struct link_hello *h, enum link_direction direction, const void *key,
	size_t key_length, uint8_t mac[LINK_MAC_BYTES])
{
	uint8_t text[256];
	struct rp_writer w = rp_writer_of(text, sizeof(text));

	rp_write_bytes(&w, mac_tag, sizeof(mac_tag));
	rp_write_bytes(&w, h->hello_digest, LINK_DIGEST_BYTES);
	rp_write_bytes(&w, h->challenge_digest, LINK_DIGEST_BYTES);
	rp_write_bytes(&w, h->binding, sizeof(h->binding));
	rp_write_u8(&w, (uint8_t)direction);
	RP_ASSERT(!w.bad);
	return rp_hmac(key, key_length, text, (size_t)(w.pos - text), mac);
}

bool link_mac_equal(const uint8_t a[LINK_MAC_BYTES], const uint8_t b[LINK_MAC_BYTES])
{
	return mbedtls_ct_memcmp(a, b, LINK_MAC_BYTES) == 0;
}
