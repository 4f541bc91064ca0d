/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * TLS sessions over memory buffers. A session has no socket, so the same code protects client
 * connections and the links between nodes. The shards use OpenSSL for its speed, and the control
 * plane uses rp_tls_control. Both libraries take the same parameters and make the same checks.
 *
 * 1. Create a configuration with rp_tls_config_new(). One configuration serves many sessions.
 * 2. Create a session for each connection with rp_tls_session_new().
 * 3. Pass received ciphertext to rp_tls_feed(), then call rp_tls_read() until -EAGAIN.
 * 4. Encrypt with rp_tls_write(). Send the bytes of rp_tls_pending() and confirm them with
 *    rp_tls_sent(). Reading drives the handshake, so check for pending bytes after reading too.
 *
 * To reload certificates, create a new configuration for new sessions. Each open session keeps a
 * reference to its own configuration. Pass the new one to rp_tls_session_recheck() for each open
 * session, to find the certificates that have been revoked meanwhile.
 *
 * Sessions use TLS 1.3 where the library and the peer support that version, and TLS
 * 1.2 otherwise. All suites use ECDHE with AES-GCM or CHACHA20-POLY1305, and renegotiation is off
 * (RFC 9113, 9.2). Only one thread at a time may use a configuration and its sessions, apart from
 * the exception of rp_tls_handshake().
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include <base/util/units.h>

struct rp_tls_config;
struct rp_tls_library;
struct rp_tls_session;

/** The library of the shards. */
extern const struct rp_tls_library rp_tls_openssl;
/** The library of the control plane: mbedtls or OpenSSL, by meson's option control_tls. */
extern const struct rp_tls_library *const rp_tls_control;

/** The capacity of a session's input buffer, which exceeds the largest TLS record. */
#define RP_TLS_IN_BYTES (32u << 10)
/** The most plaintext bytes in one TLS record. */
#define RP_TLS_RECORD_BYTES (16u << 10)

/** The input of rp_tls_config_new(), which copies everything. */
struct rp_tls_params {
	const struct rp_tls_library *library; /**< NULL selects rp_tls_control. */
	bool server;
	/** The certificate chain and private key in PEM. Both are optional for a client. */
	struct rp_span cert, key;
	/** The certificate authorities in PEM that must have signed the peer's certificate. */
	struct rp_span ca;
	/** A certificate revocation list in PEM or DER. May be empty. */
	struct rp_span crl;
	/**
	 * Makes a server require a client certificate from `ca`. Otherwise the server asks for
	 * none.
	 */
	bool require_peer_cert;
	/** Makes a client accept any certificate, like etcdctl's --insecure-skip-tls-verify. */
	bool skip_verify;
	/**
	 * The other end is a node. A list in `crl` that `ca` has not signed is then ignored,
	 * because the list may come from the clients' CA of the same name.
	 */
	bool between_nodes;
	/** The ALPN protocol names in order of preference, NULL-terminated. NULL disables ALPN. */
	const char *const *alpn;
	/**
	 * IANA names of the suites to enable, NULL-terminated; NULL enables all suites. A protocol
	 * version is enabled only if the list names one of its suites.
	 */
	const char *const *suites;
};

/**
 * Creates a configuration with one reference.
 * @param error Receives the cause of a failure in at most `error_size` bytes. May be NULL. The
 *   fault of a file begins with "certificate:", "key:", "ca:" or "crl:".
 * @return The configuration, or NULL if a PEM text is invalid, the key does not match the
 *   certificate, or a required CA is missing.
 */
struct rp_tls_config *rp_tls_config_new(
	const struct rp_tls_params *params, char *error, size_t error_size);

/**
 * Takes another reference, which the caller releases with rp_tls_config_unref(). Returns `config`,
 * which must not be NULL.
 */
struct rp_tls_config *rp_tls_config_ref(struct rp_tls_config *config);

/** Drops a reference, and frees the configuration with the last reference. `config` may be NULL. */
void rp_tls_config_unref(struct rp_tls_config *config);

/**
 * Returns true if a client would accept the configuration's own certificate for a host.
 * @param config A configuration of rp_tls_openssl that has a certificate.
 * @param host A DNS name, or an IP address without brackets.
 */
bool rp_tls_config_has_host(const struct rp_tls_config *config, const char *host);

/**
 * Creates a session, which takes a reference to `config`. A server ignores the last two parameters.
 * @param server_name The DNS name that the server's certificate must contain, also sent as SNI. May
 *   be NULL.
 * @param server_address The IP address, 4 or 16 bytes, that the server's certificate must contain.
 *   May be empty.
 * @return The session, or NULL with errno set.
 */
struct rp_tls_session *rp_tls_session_new(
	struct rp_tls_config *config, const char *server_name, struct rp_span server_address);

/**
 * Makes a new client session accept a certificate that has exactly this DNS name
 * in place of `server_address`.
 * @param name A static text, or NULL.
 */
void rp_tls_session_set_address_alias(struct rp_tls_session *session, const char *name);

/** Moves the ciphertext of a session. The functions must not call the session. */
struct rp_tls_io {
	/** Moves up to `size` received bytes to `out`, and returns their number, which may be 0. */
	size_t (*receive)(void *ctx, void *out, size_t size);
	/** Copies all of `data` for sending. False fails the session with -ENOMEM. */
	bool (*send)(void *ctx, const void *data, size_t length);
};

/**
 * Makes a new session exchange ciphertext directly with the caller's buffers, which saves a copy in
 * each direction. The caller then does not use rp_tls_feed(), rp_tls_pending() and rp_tls_sent().
 * @param io Borrowed while the session exists. rp_tls_read(), rp_tls_write() and rp_tls_close()
 *   call the functions with `ctx`.
 */
void rp_tls_session_set_io(struct rp_tls_session *session, const struct rp_tls_io *io, void *ctx);

/**
 * Lets ciphertext bypass the session's own buffers while they are empty, which saves the copies of
 * large records. The session calls `io->receive` when it has used all that rp_tls_feed() gave. It
 * offers its records to `io->send` while nothing is pending, and a refused record becomes pending.
 * @param io Borrowed until the next call. Either function may be NULL, and NULL ends the bypass.
 */
void rp_tls_session_set_bypass(
	struct rp_tls_session *session, const struct rp_tls_io *io, void *ctx);

/**
 * Frees a session and releases the session's reference to the configuration. Unsent output is
 * discarded, and no close_notify is sent. `session` may be NULL.
 */
void rp_tls_session_destroy(struct rp_tls_session *session);

/**
 * Checks the peer's certificates against the revocation list of a newer configuration of the same
 * library. A session whose handshake is incomplete takes a reference to `config`, and makes the
 * check at the end of the handshake.
 * @return False if a certificate is revoked. The session has then failed with -EACCES, and the
 *   caller closes the connection.
 */
bool rp_tls_session_recheck(struct rp_tls_session *session, struct rp_tls_config *config);

/**
 * Copies received ciphertext into the session.
 * @return The number of bytes accepted. If that is less than `length`, call rp_tls_read() and feed
 *   the rest.
 */
size_t rp_tls_feed(struct rp_tls_session *session, const void *data, size_t length);

/**
 * Advances the handshake as far as the input allows, like rp_tls_read(), but decrypts no data.
 *
 * Any number of other threads may call this function and rp_tls_session_destroy() for different
 * sessions of a server's configuration. The first thread may meanwhile use everything except the
 * sessions of those calls.
 * @return 0 if the handshake is complete, or an error of rp_tls_read().
 */
int rp_tls_handshake(struct rp_tls_session *session);

/**
 * Advances the handshake and decrypts up to `size` bytes into `out`.
 * @return The number of bytes; 0 after the peer's close_notify; -EAGAIN if more ciphertext is
 *   needed; -EACCES for a rejected certificate; -EPROTO or -ENOMEM. After a failure, rp_tls_error()
 *   has the cause, and an alert may be pending.
 */
ssize_t rp_tls_read(struct rp_tls_session *session, void *out, size_t size);

/**
 * Returns true if rp_tls_read() is known to return -EAGAIN until the next rp_tls_feed(). False
 * promises nothing.
 */
bool rp_tls_needs_input(const struct rp_tls_session *session);

/**
 * Encrypts all of `data` and appends the records to the pending output, which has no size limit.
 * @return `length`, -EAGAIN during the handshake, or the -errno of a failed session.
 */
ssize_t rp_tls_write(struct rp_tls_session *session, const void *data, size_t length);

/** Appends a close_notify alert to the pending output of an open session. */
void rp_tls_close(struct rp_tls_session *session);

/**
 * Returns the ciphertext that must be sent. The span is valid until the next call on the session.
 */
struct rp_span rp_tls_pending(const struct rp_tls_session *session);

/** Removes the first `length` bytes from the pending output, after the caller has sent them. */
void rp_tls_sent(struct rp_tls_session *session, size_t length);

/**
 * Returns the memory that a session takes now, including its buffers. The library's part is
 * derived from measurements of each state.
 */
size_t rp_tls_memory_bytes(const struct rp_tls_session *session);

/** Frees the session's buffers for ciphertext if they are empty. They return on demand. */
void rp_tls_shrink(struct rp_tls_session *session);

/** Returns whether the handshake has completed. */
bool rp_tls_open(const struct rp_tls_session *session);

/**
 * Returns the protocol that ALPN (RFC 7301) selected, such as "h2", or NULL if none was selected.
 * The string is borrowed and stays valid while the session exists.
 */
const char *rp_tls_alpn(const struct rp_tls_session *session);

/** Returns the common name of the verified peer certificate, or NULL. The session owns the text. */
const char *rp_tls_peer_cn(const struct rp_tls_session *session);
/** Returns true if the peer's certificate has this IP address (4 or 16 bytes) among its names. */
bool rp_tls_peer_has_address(const struct rp_tls_session *session, struct rp_span address);
/**
 * Returns true if the peer's certificate is valid for a DNS name, by the rules for a server's name.
 * Only rp_tls_openssl can make this check after the handshake; mbedtls returns false.
 */
bool rp_tls_peer_has_name(const struct rp_tls_session *session, const char *name);
#define RP_TLS_BINDING_BYTES 32
/**
 * Copies the channel binding of RFC 9266, a secret that only the two ends of this session share.
 * Signing the binding ties an authentication to this session.
 * @return False if the handshake is incomplete or no binding could be derived.
 */
bool rp_tls_binding(const struct rp_tls_session *session, uint8_t out[RP_TLS_BINDING_BYTES]);

/** Returns the cause of the session's failure, or "" if the session has not failed. */
const char *rp_tls_error(const struct rp_tls_session *session);
