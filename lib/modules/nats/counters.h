/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The counters of one shard's NATS listener: X(name, help text of the metric). */

/* clang-format off */
#define RP_NATS_COUNTERS(X) \
	X(accepts,           "NATS connections accepted") \
	X(handshakes,        "TLS handshakes that the node began with NATS clients") \
	X(handshakes_failed, "NATS connections that sent TLS data, but closed before their handshake was complete") \
	X(refusals,          "NATS connections closed because of a connection limit, a login timeout or lame-duck mode") \
	X(protocol_errors,   "NATS connections closed because of a protocol or TLS error") \
	X(slow_clients,      "NATS connections closed because the client did not read or acknowledge its data, or its user held the most memory when nats.memory_bytes ran out") \
	X(stale_clients,     "NATS connections closed because the client answered no PING for three times keepalive.ping_interval_s") \
	X(received_bytes,    "Bytes read from NATS connections") \
	X(sent_bytes,        "Bytes written to NATS connections") \
	X(publishes,         "Messages that NATS clients published and that a queue confirmed") \
	X(publishes_refused, "Messages from NATS clients that no queue confirmed") \
	X(pulls,             "Pull requests from NATS clients") \
	X(deliveries,        "Messages delivered to NATS clients") \
	X(acks,              "Acks, naks, progress reports and terminations from NATS clients") \
	X(jobs,              "Jobs that NATS clients submitted") \
	X(jobs_failed,       "Jobs of NATS clients that were refused, were cancelled or failed") \
	X(jobs_rejoined,     "Running jobs that an SDK continued after the loss of a node") \
	X(jobs_resubmitted,  "Idempotent jobs that an SDK submitted again after the loss of a node or a worker") \
	X(jobs_lost,         "Jobs that failed for an SDK's caller because a node was lost") \
	X(api_requests,      "JetStream API requests other than pull requests") \
	X(core_publishes,    "Core NATS messages that clients published, other than the messages for streams") \
	X(core_deliveries,   "Core NATS messages delivered to subscriptions") \
	X(core_forwarded,    "Copies of core NATS messages sent to other shards and nodes") \
	X(core_no_subscribers, "Core NATS messages that matched no subscription") \
	X(core_dropped,      "Core NATS messages lost because of a full backlog, a slow client, an unreachable peer, a zone rule or the end of a queue group") \
	X(core_unanswered,   "Requests to queue groups that stopped counting as their member's load without an answer") \
	X(core_interest_dropped, "Subscriptions on other nodes that were ignored for lack of memory") \
	X(denials,           "NATS operations refused because the user lacks a permission")
/* clang-format on */
