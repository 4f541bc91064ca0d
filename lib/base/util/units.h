/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Definitions that the whole program shares: time units, global limits, small macros and the span
 * type. Internally, every time and duration is a uint64_t in nanoseconds.
 */

#include <stddef.h>
#include <stdint.h>
#include <stdbool.h>

#define RP_NS_PER_US 1000ull
#define RP_NS_PER_MS 1000000ull
#define RP_NS_PER_S 1000000000ull
/** A deadline that never expires. */
#define RP_NEVER UINT64_MAX

/**
 * The longest queue name and the longest message key, in bytes. Each is one segment of an etcd key.
 */
#define RP_NAME_BYTES_MAX 255
#define RP_MESSAGE_KEY_BYTES_MAX 255
#define RP_UUID_BYTES 16
/** The most shards (data-plane lcores) that one node can have. */
#define RP_SHARDS_MAX 32
/** The most peers that one node can have. */
#define RP_PEERS_MAX 256

#define RP_MIN(a, b) ((a) < (b) ? (a) : (b))
#define RP_MAX(a, b) ((a) > (b) ? (a) : (b))
#define RP_ARRAY_SIZE(a) (sizeof(a) / sizeof((a)[0]))
#define RP_CONTAINER_OF(ptr, type, member) ((type *)((char *)(ptr)-offsetof(type, member)))
#define RP_CACHE_LINE 64
#if defined(__OPTIMIZE__) && !defined(__SANITIZE_ADDRESS__)
/** Forces inlining of a function that runs for every packet. */
#define RP_INLINE inline __attribute__((always_inline))
#else
/* Forced inlining multiplies the compile time of instrumented code, and confuses a debugger. */
#define RP_INLINE inline
#endif

/**
 * A read-only view of bytes that the span does not own. A span parameter is valid only during the
 * call.
 */
struct rp_span {
	const uint8_t *data;
	size_t length;
};

/** Gives a struct no padding, as on the wire and on disk. */
#define RP_PACKED __attribute__((packed))
