/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* HMAC-SHA-256 (RFC 2104), which signs tokens and proves the knowledge of the cluster secret. */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define RP_HMAC_BYTES 32

/**
 * Computes the HMAC-SHA-256 of a text. Any thread may call this function. The first call in a
 * process can take milliseconds; see rp_hmac_warm_up().
 * @param key May be NULL if `key_length` is 0.
 * @return False if memory ran out.
 */
bool rp_hmac(const void *key, size_t key_length, const void *text, size_t length,
	uint8_t mac[RP_HMAC_BYTES]);

/** Loads the algorithm, so that the first rp_hmac() does not pause a shard. */
void rp_hmac_warm_up(void);
