/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The configuration and the statistics of the gRPC services. All services of a node share one
 * instance of each, in struct rp_rpc.
 */

#include <api/rpc/backend.h>

struct rp_grpc_server;

/** The type of token that Auth.Authenticate issues. */
enum rp_api_token {
	/** A random string that is valid on one node and is extended by use. */
	RP_API_TOKEN_SIMPLE,
	RP_API_TOKEN_JWT_HS256,
	RP_API_TOKEN_JWT_RS256,
};

/**
 * The configuration of the services. The objects that the first three fields point to must outlive
 * the services.
 */
struct rp_api_config {
	struct rp_kv *kv;
	struct rp_grpc_server *server; /**< Must not be serving yet. */
	const struct rp_api_backend *backend;
	uint64_t cluster_id, member_id;	 /**< Not 0, and stable across restarts. */
	uint64_t raft_term;		 /**< The term in response headers; not 0. */
	uint32_t request_bytes_max;	 /**< The size limit of a write; 0 means 1.5 MiB. */
	uint32_t watches_per_stream_max; /**< 0 means 65536. */
	/** The limit on pending calls, and separately on waiting locks; 0 means 65536. */
	uint32_t waiting_calls_max;
	/** The interval of watch progress notifications; 0 means 10 minutes. */
	uint64_t progress_interval_ns;

	enum rp_api_token token;
	uint64_t token_ttl_ns; /**< 0 means 300 s. */
	uint32_t bcrypt_cost;  /**< From 4 to 31; 0 means 10. */
	/** Without a token, the common name of a verified client certificate is the user. */
	bool client_cert_auth;
	/**
	 * The paths of the JWT keys. RS256 takes PEM files, and a node without the private key can
	 * only verify tokens. HS256 takes the shared key as the private key.
	 */
	const char *jwt_private_key, *jwt_public_key;
};

/**
 * The counters and gauges of the services. A field is a cumulative count unless the comment says
 * gauge.
 */
struct rp_api_stats {
	/** Gauges. */
	uint64_t watch_streams, watches, consumers;
	uint64_t calls_waiting; /**< Gauge: the pending unary calls. */
	uint64_t lease_streams; /**< Gauge: the open LeaseKeepAlive streams. */
	uint64_t auth_tokens;	/**< Gauge: the tokens in the token table. */
	uint64_t authenticated, auth_failed, auth_denied, auth_bad_tokens;
	uint64_t auth_hashes;	     /**< The bcrypt hashes that have started. */
	uint64_t mutexes;	     /**< Gauge: the Lock and Campaign calls in progress. */
	uint64_t jobs, jobs_refused; /**< Submissions that were accepted and refused. */
	uint64_t queue_refused;	     /**< Queue operations that failed. */
	/** Deliveries that were refused because the client's stream had no space. */
	uint64_t deliveries_no_space;
	uint64_t results_dropped; /**< Results that arrived after their client had gone. */
	uint64_t policy_refused;  /**< Requests and watches that the prefix policy refused. */
	uint64_t malformed;	  /**< Requests that could not be decoded. */
	/** Peer calls, or calls with x-peer, on a connection that had not passed Prove. */
	uint64_t peer_unproved;
};
