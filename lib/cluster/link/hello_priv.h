/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The messages of the link handshake and their MAC. See "Handshake" in
 * proto/wire-protocol.md.
 *
 * The preamble is plaintext and never changes. Each message of messages.def is a head and a struct
 * that can grow (base/util/growth.h). handshake.c runs the exchange.
 *
 * The functions keep no state and run on any thread.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/bytes.h>
#include <base/util/growth.h>
#include <base/util/units.h>

/**
 * The layout of the heads and of the frame header. Nodes with different values cannot connect, so
 * a release keeps this value, and lets the structs grow instead.
 */
#define LINK_VERSION 3
#define LINK_MODE_PLAIN 0
#define LINK_MODE_TLS 1
#define LINK_NONCE_BYTES 32
#define LINK_MAC_BYTES 32
#define LINK_DIGEST_BYTES 32
#define LINK_BINDING_BYTES 32

#define LINK_PREAMBLE_BYTES 16
/* The sizes of the messages that this version sends. */
#define LINK_HELLO_BYTES (sizeof(struct link_head) + sizeof(struct link_message_hello))
#define LINK_CHALLENGE_BYTES (sizeof(struct link_head) + sizeof(struct link_message_challenge))
#define LINK_FINISH_BYTES (sizeof(struct link_head) + sizeof(struct link_message_finish))
#define LINK_VERDICT_BYTES (sizeof(struct link_head) + sizeof(struct link_message_verdict))
/** The limit on the messages of any version. */
#define LINK_MESSAGE_BYTES_MAX 512

enum link_message {
#define LINK_MESSAGE(name, number, ...) LINK_MESSAGE_##name = number,
#include <cluster/link/messages.def>
#undef LINK_MESSAGE
};

struct RP_PACKED link_head {
	uint8_t type, version;
	uint16_t bytes; /**< The size of the message, including this head. */
};

struct RP_PACKED link_message_hello {
	uint8_t cluster_uuid[RP_UUID_BYTES];
	uint64_t dialer, acceptor;
	uint64_t boot, epoch;
	uint8_t nonce[LINK_NONCE_BYTES];
	uint8_t k, link, mode;
	uint8_t wants_checksum;
	RP_GROWN_FIELD;
};

struct RP_PACKED link_message_challenge {
	uint8_t mac[LINK_MAC_BYTES];
	uint64_t acceptor, boot;
	uint8_t nonce[LINK_NONCE_BYTES];
	uint8_t wants_checksum;
	RP_GROWN_FIELD;
};

struct RP_PACKED link_message_finish {
	uint8_t mac[LINK_MAC_BYTES];
	RP_GROWN_FIELD;
};

struct RP_PACKED link_message_verdict {
	uint8_t refusal; /**< An enum rp_link_refusal. 0 accepts the link. */
	RP_GROWN_FIELD;
};

/** The position of the MAC in an encoded challenge. */
#define LINK_CHALLENGE_MAC_AT sizeof(struct link_head)

/**
 * The first bytes on a connection. `link` is the index in a bundle of `k` links, and `node` is the
 * dialer.
 */
struct link_preamble {
	uint8_t version, mode, link, k;
	uint64_t node;
};

/** The transcript of the hello and the challenge. Both MACs cover every field. */
struct link_hello {
	uint8_t cluster_uuid[RP_UUID_BYTES];
	uint64_t dialer, acceptor;
	uint64_t dialer_boot, acceptor_boot;
	uint64_t epoch;
	uint8_t dialer_nonce[LINK_NONCE_BYTES], acceptor_nonce[LINK_NONCE_BYTES];
	uint8_t k, link, mode;
	bool dialer_wants_checksum, acceptor_wants_checksum;
	/** The SHA-256 of each message as it has travelled, with any fields of a later version. */
	uint8_t hello_digest[LINK_DIGEST_BYTES], challenge_digest[LINK_DIGEST_BYTES];
	uint8_t binding[LINK_BINDING_BYTES]; /**< the TLS channel binding; zeros without TLS */
};

/** The sender of a MAC. The MAC covers this value, so an attacker cannot reflect a MAC. */
enum link_direction {
	LINK_FROM_DIALER = 0,
	LINK_FROM_ACCEPTOR = 1,
};

/**
 * Encodes a preamble, including the magic number. The function fills all LINK_PREAMBLE_BYTES bytes
 * of `out`.
 */
void link_preamble_write(const struct link_preamble *p, uint8_t out[LINK_PREAMBLE_BYTES]);

/**
 * Decodes a preamble. Returns false if the magic number is wrong. The caller checks the version.
 */
bool link_preamble_read(struct link_preamble *p, const uint8_t in[LINK_PREAMBLE_BYTES]);

/** Returns true if an untrusted head begins a message of `type` with a possible size. */
bool link_head_is_valid(const struct link_head *head, enum link_message type);

/** Encodes the dialer's fields of `h` as a hello message, and records its digest. */
void link_hello_write(struct link_hello *h, uint8_t out[LINK_HELLO_BYTES]);

/** Decodes a hello into the dialer's fields of `h`. Returns false if the message is malformed. */
bool link_hello_read(struct link_hello *h, const uint8_t *in);

/** Encodes the acceptor's fields of `h` as a challenge without its MAC, and records its digest. */
void link_challenge_write(struct link_hello *h, uint8_t out[LINK_CHALLENGE_BYTES]);

/**
 * Decodes a challenge into the acceptor's boot id and nonce in `h`.
 *
 * @param acceptor Receives the node id in the message, for the caller to compare with h->acceptor.
 * @return False if the message is malformed.
 */
bool link_challenge_read(
	struct link_hello *h, uint64_t *acceptor, uint8_t mac[LINK_MAC_BYTES], const uint8_t *in);

/**
 * Encodes the dialer's MAC as a finish message. The function fills all LINK_FINISH_BYTES bytes of
 * `out`.
 */
void link_finish_write(const uint8_t mac[LINK_MAC_BYTES], uint8_t out[LINK_FINISH_BYTES]);

/** Extracts the dialer's MAC from a finish message. Returns false if the message is malformed. */
bool link_finish_read(uint8_t mac[LINK_MAC_BYTES], const uint8_t *in);

/** Encodes a verdict. `refusal` is an enum rp_link_refusal, and 0 accepts the link. */
void link_verdict_write(uint8_t refusal, uint8_t out[LINK_VERDICT_BYTES]);

/**
 * Extracts the unvalidated refusal code from a verdict. Returns false if the message is malformed.
 */
bool link_verdict_read(uint8_t *refusal, const uint8_t *in);

/**
 * Computes the HMAC-SHA-256 of a protocol tag, the transcript `h` and the direction.
 *
 * @param key The cluster secret, of `key_length` bytes.
 * @return False if memory ran out.
 */
bool link_mac(const struct link_hello *h, enum link_direction direction, const void *key,
	size_t key_length, uint8_t mac[LINK_MAC_BYTES]);

/** Returns true if two MACs are equal. The comparison takes constant time. */
bool link_mac_equal(const uint8_t a[LINK_MAC_BYTES], const uint8_t b[LINK_MAC_BYTES]);
