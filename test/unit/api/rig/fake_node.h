/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A fake node for the tests of the services: a real key-value store, a real service, and a minimal
 * queue engine that keeps all messages in one list.
 *
 * The node reports results at once, unless a test asks the node to hold them. The behaviour that a
 * client can see is realistic: a message goes to the consumer with the fewest unacked messages,
 * only that consumer can ack the message, and each consumer has its own revisions.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/list.h>
#include <api/services/services.h>
#include <kv/mvcc/lease.h>
#include <queue/service.h>
#include <service/channel.h>

#define FAKE_DEPTH_MAX 16 /* The most messages in one queue. */
#define FAKE_MESSAGE_BYTES_MAX 1048576
#define FAKE_LOG 64

/**
 * A message. `bound` means assigned to the consumer `uuid`, and `sent` means delivered to that
 * consumer's stream.
 */
struct fake_message {
	struct rp_list link;
	uint64_t idx;
	char name[256];
	uint8_t *bytes; /* The encoded message. */
	uint32_t attempt;
	int64_t mod_revision;
	bool bound, sent;
	uint8_t uuid[RP_UUID_BYTES];
};

/** An open consumer. `held` counts its unacked messages. */
struct fake_consumer {
	struct rp_list link;
	uint64_t handle;
	char name[256];
	uint8_t uuid[RP_UUID_BYTES];
	uint32_t held;
};

struct fake_node {
	struct rp_kv *kv;
	struct rp_api *api;
	struct rp_api_backend backend;
	struct rp_peer_backend peer;
	struct rp_channel channel;
	struct rp_list messages, consumers;
	uint64_t idx_last;
	int64_t clock_us; /* The source of the consumers' revisions. */
	struct rp_api_member members[8];
	uint32_t member_count;
	char member_url[8][128];
	const char *member_urls[8][1];
	const char *self_url[1];
	uint64_t wall_us, now_ns;

	/* Settings that a test may change. */
	bool no_tokens; /* Apply backpressure to queue operations. */
	bool hold;	/* Keep the tokens of queue operations in held[] without a result. */
	/* Fail queue operations with this status, unless the status is RP_Q_OK. */
	enum rp_qstatus refuse;
	const char *refuse_message;
	const char *reply_to; /**< The reply_to of every queue, or NULL. */
	uint64_t held[FAKE_LOG];
	uint32_t held_count;
	/** Keep the next write until fake_node_write_held(). */
	bool hold_writes;
	bool hold_expiry; /* Do not revoke expired leases. */
	const struct rp_kv_txn *held_txn;
	rp_api_done_fn held_done;
	void *held_ctx;
	uint64_t leader;
	struct rp_api_lease_time told; /* The response of a lease's owner. */
	bool hold_question;	       /* Delay that response until fake_node_tell(). */
	rp_api_lease_fn question_done;
	void *question_ctx;
	const char *denied; /* Remote callers may not access keys with this prefix. */

	/* Records that a test may inspect. */
	uint64_t asked_node;
	int64_t asked_lease;
	uint32_t asked, asked_renew;
	struct rp_queue_request last_op;
	uint8_t last_body[sizeof(struct rp_queue_retry)]; /* The start of that command's body. */
	struct rp_api_caller last_caller; /* the caller in the latest access check */
	uint32_t ops, closes, records;
	enum rp_queue_close last_close;
	int64_t last_written; /* The latest event that was reported as written. */
};

/**
 * Initialises the node and creates its store. The caller then creates the services with n->backend,
 * and stores the services in n->api.
 */
void fake_node_init(struct fake_node *n, int64_t initial_revision);

/** Frees the messages, the consumers and the store. */
void fake_node_free(struct fake_node *n);

/** Assigns the ready messages to consumers, and delivers the messages. */
void fake_node_dispatch(struct fake_node *n);

/** Sets the monotonic time, and revokes the leases that have expired. */
void fake_node_clock(struct fake_node *n, uint64_t now_ns);
/** Responds to the lease query that `hold_question` delayed. */
void fake_node_tell(struct fake_node *n);

/** Applies the write that `hold_writes` delayed, and clears `hold_writes`. */
void fake_node_write_held(struct fake_node *n);
