/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A model of a faulty network, similar to Linux's netem: packets are dropped, duplicated, delayed
 * or reordered. The simulator uses the model, and so does the daemon when the option
 * `ports[].impair` or `ringpostctl impair` requests it.
 *
 * The model only makes decisions; the caller delays and releases the packets. The same seed always
 * yields the same decisions. One thread at a time may use a struct rp_impair.
 */

#include <stddef.h>
#include <stdint.h>
#include <stdbool.h>

#include <base/util/rand.h>

/** The faults to inject. A zeroed struct is a perfect network. Probabilities range from 0 to 1. */
struct rp_impair_spec {
	double drop;	  /**< The probability that a packet is dropped. */
	double duplicate; /**< The probability that a packet is sent twice. */
	double reorder;	  /**< The probability that a packet is delayed by `reorder_ns`. */
	uint64_t reorder_ns;
	uint64_t delay_ns;  /**< The delay of every packet. */
	uint64_t jitter_ns; /**< An additional random delay, uniform in [0, jitter_ns). */
	bool cut;	    /**< All packets are dropped. */
};

struct rp_impair {
	struct rp_impair_spec spec;
	struct rp_rand rand;
	uint64_t seen, dropped, duplicated, reordered, delayed; /**< Packet counters. */
};

/** The decision for one packet: deliver 0, 1 or 2 copies, each after its own delay. */
struct rp_impair_verdict {
	unsigned copies;
	uint64_t delay_ns[2];
};

/** Initializes the model with a copy of `spec` and the random `seed`. */
void rp_impair_init(struct rp_impair *im, const struct rp_impair_spec *spec, uint64_t seed);

/** Replaces the specification with a copy of `spec`. The random state and the counters are kept. */
void rp_impair_set(struct rp_impair *im, const struct rp_impair_spec *spec);

/** Decides what happens to the next packet. Call this function once for each packet, in order. */
struct rp_impair_verdict rp_impair_decide(struct rp_impair *im);

/**
 * Parses a specification such as
 * "drop=0.01,dup=0.001,reorder=0.05,reorder_us=50,delay_us=10,jitter_us=5,cut=1".
 * @return 0, or -EINVAL with a message in `error`, which has `error_size` bytes.
 */
int rp_impair_parse(const char *text, struct rp_impair_spec *spec, char *error, size_t error_size);
