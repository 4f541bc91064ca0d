/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The bytes that the userspace TCP stack has received for a client, until the listener reads them.
 *
 * The bytes stay in the port's mbufs, so that the read is their only copy. The listener normally
 * reads them in the next loop iteration. Links share the port's mbufs, so all inputs together keep
 * only a part of them. The excess comes from the input that has received nothing for longest, and
 * is copied to memory for which its connection pays.
 *
 * - The unread bytes of an input are `copied`, followed by `first`.
 * - An input is on nats_tcp_inputs.holders if and only if it has mbufs, none of which is empty.
 */

#include <modules/nats/nats.h>
#include <base/util/bytebuf.h>
#include <base/util/list.h>

struct rte_mbuf;

/** The inputs of all clients of one stack. */
struct nats_tcp_inputs {
	struct rp_list holders; /**< Ordered by their last arrival, the oldest first. */
	uint32_t mbufs;
};

struct nats_tcp_input {
	struct nats_tcp_inputs *all;
	struct rp_nats_conn *conn;
	struct rp_list link;
	struct rp_bytebuf copied; /**< The receive window limits this array. */
	/** A list of single mbufs. Only `next`, `data_off` and `data_len` are valid. */
	struct rte_mbuf *first, *last;
};

/** Prepares the shared state. */
void nats_tcp_inputs_init(struct nats_tcp_inputs *all);

/** Prepares the empty input of a connection. */
void nats_tcp_input_init(
	struct nats_tcp_input *input, struct nats_tcp_inputs *all, struct rp_nats_conn *conn);

/** Appends received bytes, and takes ownership of `chain`, in which no mbuf is empty. */
void nats_tcp_input_add(struct nats_tcp_input *input, struct rte_mbuf *chain);

/** Returns true if an input has no unread bytes. */
static inline bool nats_tcp_input_is_empty(const struct nats_tcp_input *input)
{
	return !input->first && input->copied.length == 0;
}

/** Returns true if some unread bytes of an input have had to leave the port's mbufs. */
static inline bool nats_tcp_input_has_copy(const struct nats_tcp_input *input)
{
	return input->copied.length > 0;
}

/** Moves up to `size` bytes to `out`, and returns their number. */
size_t nats_tcp_input_read(struct nats_tcp_input *input, uint8_t *out, size_t size);

/** Drops the unread bytes, and frees the memory of an input. */
void nats_tcp_input_free(struct nats_tcp_input *input);
