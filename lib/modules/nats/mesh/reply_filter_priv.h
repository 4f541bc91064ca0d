/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Tells other nodes where replies have to go, at no cost for each client.
 *
 * Nearly every NATS client has one *reply subscription*, such as _INBOX.abc.*, for as long as the
 * client is connected. Peers get no interest for such a subscription. Instead, each shard has a
 * Bloom filter of its reply subscriptions, and its peers keep a copy of that fixed size. A message
 * goes to every shard of a peer whose filter matches. A filter may match in error, and the shard
 * then drops the message. A filter never misses a subscription.
 *
 * A literal subject such as _INBOX.abc is a reply subscription too, until the subscription serves a
 * push consumer. Other nodes must then know exactly whether the consumer is in use.
 *
 * All bits of a subscription lie in one word, so a change is one record and a test is one load.
 * The subscription's hash is that of its pattern without a final `*`, computed as that of a user,
 * XOR the user. The lowest 11 bits of the hash select the word, and the next three groups of 6 bits
 * each select a bit.
 */

#include <modules/nats/mesh/relay_priv.h>

/** With this size, 10,000 subscriptions on a shard match about 3 % of the other replies. */
#define REPLY_FILTER_WORDS 2048

/** The bits that stand for one pattern of one user. */
struct nats_reply_bits {
	uint32_t index;
	uint64_t mask;
};

/** Returns true for a subject that a reply subscription may match. */
static inline bool nats_is_reply_subject(struct rp_span subject)
{
	return rp_span_has_prefix(subject, SPAN("_INBOX"));
}

/** Returns true for a reply subscription: a reply subject with no wildcard but a final `*`. */
bool nats_is_reply_pattern(struct rp_span pattern, struct rp_span queue);

/** Returns the bits of a subscription to exactly this subject. */
struct nats_reply_bits nats_reply_bits_literal(struct rp_span subject, uint64_t user);

/** Returns the bits of a subscription that has `*` in place of the subject's last token. */
struct nats_reply_bits nats_reply_bits_wildcard(struct rp_span subject, uint64_t user);

/** Returns the bits of a reply subscription. */
struct nats_reply_bits nats_reply_bits_of_pattern(struct rp_span pattern, uint64_t user);

/**
 * Counts a reply subscription of this shard that begins, with a `change` of 1, or ends, with -1.
 */
void nats_reply_filter_count(struct rp_nats *nats, struct nats_reply_bits bits, int change);

/**
 * Returns the RECORD_REPLY_FILTER with a word of this shard's filter, which has been counted in.
 */
struct nats_record nats_reply_filter_record(struct rp_nats *nats, uint32_t index);

/** Executes RECORD_REPLY_FILTER from a shard of a peer. */
void nats_reply_filter_apply(struct nats_origin *shard, const struct nats_record *r);

/** Returns true if a shard of a peer may have a reply subscription with these bits. */
static inline bool nats_reply_filter_matches(
	const struct nats_origin *shard, struct nats_reply_bits bits)
{
	return shard->reply_filter && (shard->reply_filter[bits.index] & bits.mask) == bits.mask;
}
