/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between the code that is common to both TLS libraries and the code of one library.
 *
 *   config.c    references, and the choice of cipher suites
 *   session.c   the state and the ciphertext buffers of a session
 *   mbedtls.c   rp_tls_mbedtls
 *   openssl.c   rp_tls_openssl
 *
 * A library's own structs begin with struct rp_tls_config and struct rp_tls_session.
 */

#include <string.h>

#include <base/util/bytebuf.h>
#include <base/tls/expiry.h>
#include <base/tls/tls.h>

#define TLS_SUITES_MAX 9
#define TLS_CN_BYTES 256
/* AES-GCM needs a new key before 2^24.5 full records (RFC 8446, 5.5). */
#define TLS_KEY_RECORDS_MAX (1u << 24)
#define TLS_BINDING_LABEL "EXPORTER-Channel-Binding"
#define TLS_ERROR_REVOKED "the certificate has been revoked"
#define TLS_ERROR_NAMES "the certificate has several common names; issue a certificate with one"
#define TLS_ERROR_MISMATCH "the key does not match the certificate; use the files of one pair"

/** A cipher suite with its number and name in the IANA registry. */
struct tls_suite {
	uint16_t id;
	const char *name;
};

struct rp_tls_config {
	const struct rp_tls_library *library;
	_Atomic unsigned refs;
	bool server, between_nodes;
	bool verify; /* The peer must present a valid certificate. */
	/* The enabled suites in order of preference. Those of TLS 1.3 come first. */
	const struct tls_suite *suites[TLS_SUITES_MAX];
	unsigned suite_count;
	/* NULL, or one allocation that contains the pointers, a NULL, and then the strings. */
	const char **alpn;
	struct rp_tls_expiry expiry;
};

enum tls_state { TLS_HANDSHAKING, TLS_OPEN, TLS_PEER_CLOSED };

struct rp_tls_session {
	struct rp_tls_config *config;
	/* A configuration that has replaced `config` during the handshake, or NULL. */
	struct rp_tls_config *newer;
	enum tls_state state;
	int failure; /* 0, or the -errno that every call returns after a failure. */
	/* The last read has left nothing to decrypt in the library. False if that is unknown. */
	bool library_is_drained;
	uint64_t key_records; /* The records written with the current key. */
	const struct rp_tls_io *io;
	void *io_ctx;
	const struct rp_tls_io *bypass; /* See rp_tls_session_set_bypass(). */
	void *bypass_ctx;
	const char *address_alias; /* See rp_tls_session_set_address_alias(). */
	struct rp_bytebuf in, out; /* Unused after rp_tls_session_set_io(). */
	uint8_t address[16];
	/* The size of the IP address that the peer's certificate must contain, or 0. */
	size_t address_length;
	size_t library_bytes; /* The memory that the library has allocated for the session. */
	char cn[TLS_CN_BYTES];
	char error[160];
};

/** A time in UTC. Months and days count from 1. */
struct tls_time {
	int year, month, day, hour, minute, second;
};

/** The step of rp_tls_config_new() that has failed, and the cause. */
struct tls_config_error {
	const char *what;
	char why[128];
};

/**
 * The operations of a library. An operation that fails a session calls tls_session_fail(). The
 * destructors also receive an object whose creation has failed.
 */
struct rp_tls_library {
	size_t config_bytes, session_bytes;
	bool has_1_3;
	/** Loads the certificates and sets `expiry`. Returns false with `error` filled in. */
	bool (*config_init)(struct rp_tls_config *config, const struct rp_tls_params *params,
		struct tls_config_error *error);
	void (*config_fini)(struct rp_tls_config *config);
	/** Returns false if memory ran out. */
	bool (*session_init)(struct rp_tls_session *s, const char *server_name);
	void (*session_fini)(struct rp_tls_session *s);
	/** Verifies the peer and sets `cn`. Returns as rp_tls_handshake() does. */
	int (*handshake)(struct rp_tls_session *s);
	/** Returns as rp_tls_read() does. */
	ssize_t (*read)(struct rp_tls_session *s, void *out, size_t size);
	/** Encrypts a part of `data`. Returns the size of that part, or the failure. */
	ssize_t (*write)(struct rp_tls_session *s, const void *data, size_t length);
	void (*close)(struct rp_tls_session *s);
	/**
	 * Returns true if a list of `config` names a certificate of the peer's chain. No signature
	 * is verified, because one thread checks all open sessions at once.
	 */
	bool (*is_revoked)(const struct rp_tls_session *s, const struct rp_tls_config *config);
	bool (*has_address)(const struct rp_tls_session *s, struct rp_span address);
	bool (*has_name)(const struct rp_tls_session *s, const char *name); /**< may be NULL */
	bool (*binding)(const struct rp_tls_session *s, uint8_t out[RP_TLS_BINDING_BYTES]);
	const char *(*alpn)(const struct rp_tls_session *s);
	uint16_t (*suite)(const struct rp_tls_session *s);
};

/** Exists only in a build whose control plane uses mbedtls. */
extern const struct rp_tls_library rp_tls_mbedtls;

/** Returns true for a suite of TLS 1.3, whose numbers begin with 0x13 (RFC 8446, B.4). */
static inline bool tls_suite_is_1_3(const struct tls_suite *suite)
{
	return suite->id >> 8 == 0x13;
}

/** Returns true if a file is PEM text and not DER. */
static inline bool tls_is_pem(struct rp_span file)
{
	return file.length > 0 && memmem(file.data, file.length, "-----BEGIN", 10);
}

/**
 * Adds the end of a certificate's validity to the expiry times of a configuration.
 * @param is_ca The certificate is a trusted authority, and not a part of the own chain.
 */
void tls_expiry_add(struct rp_tls_expiry *expiry, bool is_ca, struct tls_time end);

/** Records the first failure of a session, and returns that failure's -errno. */
int tls_session_fail(struct rp_tls_session *s, int failure, const char *error);

/**
 * Passes ciphertext to the session's output. Fails the session and returns false without memory.
 */
bool tls_session_send(struct rp_tls_session *s, const void *data, size_t length);

/** Stores the common name of the verified peer, unless the name could be misread. */
void tls_session_set_cn(struct rp_tls_session *s, const uint8_t *name, size_t length);
