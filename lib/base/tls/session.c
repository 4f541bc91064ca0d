/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The part of a TLS connection that both libraries share. The library exchanges ciphertext through
 * a struct rp_tls_io. By default that is a pair of buffers, whose bytes the caller moves to and
 * from the network.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include "tls_priv.h"

/* An empty output buffer larger than this is freed. */
#define SESSION_OUT_KEEP_BYTES (8u << 10)
#define SESSION_NO_MEMORY "no memory is left for the TLS records"

int tls_session_fail(struct rp_tls_session *s, int failure, const char *error)
{
	if (s->failure == 0) {
		s->failure = failure;
		snprintf(s->error, sizeof(s->error), "%s", error);
	}
	return s->failure;
}

bool tls_session_send(struct rp_tls_session *s, const void *data, size_t length)
{
	if (s->io->send(s->io_ctx, data, length))
		return true;
	tls_session_fail(s, -ENOMEM, SESSION_NO_MEMORY);
	return false;
}

void tls_session_set_cn(struct rp_tls_session *s, const uint8_t *name, size_t length)
{
	/* A truncated name, or a name with a zero byte, could be mistaken for another user's. */
	if (length > 0 && length < sizeof(s->cn) && !memchr(name, 0, length)) {
		memcpy(s->cn, name, length);
		s->cn[length] = 0;
	}
}

/* ---- The session's own buffers ---- */

static bool buffers_send(void *session, const void *data, size_t length)
{
	struct rp_tls_session *s = session;
	bool is_bypassed = false;

	if (s->bypass && s->bypass->send && rp_bytebuf_used(&s->out) == 0)
		is_bypassed = s->bypass->send(s->bypass_ctx, data, length);
	if (is_bypassed)
		return true;
	return rp_bytebuf_try_append(&s->out, data, length, SIZE_MAX);
}

static size_t buffers_receive(void *session, void *out, size_t size)
{
	struct rp_tls_session *s = session;
	struct rp_bytebuf *in = &s->in;
	size_t n = RP_MIN(size, rp_bytebuf_used(in));

	if (n == 0 && s->bypass && s->bypass->receive)
		return s->bypass->receive(s->bypass_ctx, out, size);
	if (n > 0)
		memcpy(out, in->data + in->consumed, n);
	rp_bytebuf_consume(in, n);
	return n;
}

static const struct rp_tls_io buffers_io = {.receive = buffers_receive, .send = buffers_send};

size_t rp_tls_feed(struct rp_tls_session *s, const void *data, size_t length)
{
	struct rp_bytebuf *in = &s->in;
	size_t n = RP_MIN(length, RP_TLS_IN_BYTES - rp_bytebuf_used(in));

	if (!rp_bytebuf_try_append(in, data, n, RP_TLS_IN_BYTES))
		tls_session_fail(s, -ENOMEM, SESSION_NO_MEMORY);
	return n;
}

struct rp_span rp_tls_pending(const struct rp_tls_session *s)
{
	return rp_bytebuf_used(&s->out) > 0 ? rp_bytebuf_span(&s->out) : (struct rp_span){0};
}

void rp_tls_sent(struct rp_tls_session *s, size_t length)
{
	struct rp_bytebuf *out = &s->out;

	rp_bytebuf_consume(out, RP_MIN(length, rp_bytebuf_used(out)));
	if (rp_bytebuf_used(out) == 0 && out->capacity > SESSION_OUT_KEEP_BYTES)
		rp_bytebuf_free(out);
}

void rp_tls_shrink(struct rp_tls_session *s)
{
	if (rp_bytebuf_used(&s->in) == 0)
		rp_bytebuf_free(&s->in);
	if (rp_bytebuf_used(&s->out) == 0)
		rp_bytebuf_free(&s->out);
}

/* ---- The session ---- */

size_t rp_tls_memory_bytes(const struct rp_tls_session *s)
{
	size_t buffer_bytes = s->in.capacity + s->out.capacity;

	return s->config->library->session_bytes + s->library_bytes + buffer_bytes;
}

struct rp_tls_session *rp_tls_session_new(
	struct rp_tls_config *config, const char *server_name, struct rp_span server_address)
{
	struct rp_tls_session *s;

	if (server_address.length > sizeof(s->address)) {
		errno = EINVAL;
		return NULL;
	}
	s = calloc(1, config->library->session_bytes);
	if (!s)
		return NULL;
	s->config = rp_tls_config_ref(config);
	rp_tls_session_set_io(s, &buffers_io, s);
	if (!config->server && server_address.length > 0) {
		memcpy(s->address, server_address.data, server_address.length);
		s->address_length = server_address.length;
	}
	if (config->library->session_init(s, server_name))
		return s;
	rp_tls_session_destroy(s);
	errno = ENOMEM;
	return NULL;
}

void rp_tls_session_set_address_alias(struct rp_tls_session *s, const char *name)
{
	s->address_alias = name;
}

void rp_tls_session_set_io(struct rp_tls_session *s, const struct rp_tls_io *io, void *ctx)
{
	s->io = io;
	s->io_ctx = ctx;
}

void rp_tls_session_set_bypass(struct rp_tls_session *s, const struct rp_tls_io *io, void *ctx)
{
	s->bypass = io;
	s->bypass_ctx = ctx;
}

void rp_tls_session_destroy(struct rp_tls_session *s)
{
	if (!s)
		return;
	s->config->library->session_fini(s);
	rp_tls_config_unref(s->config);
	rp_tls_config_unref(s->newer);
	free(s->in.data);
	free(s->out.data);
	free(s);
}

bool rp_tls_session_recheck(struct rp_tls_session *s, struct rp_tls_config *config)
{
	RP_ASSERT(config->library == s->config->library);
	if (config == s->config)
		return true;
	if (s->state == TLS_HANDSHAKING) {
		rp_tls_config_ref(config);
		rp_tls_config_unref(s->newer);
		s->newer = config;
	} else if (config->library->is_revoked(s, config)) {
		tls_session_fail(s, -EACCES, TLS_ERROR_REVOKED);
		return false;
	}
	return true;
}

int rp_tls_handshake(struct rp_tls_session *s)
{
	const struct rp_tls_library *library = s->config->library;
	int rc;

	if (s->failure || s->state != TLS_HANDSHAKING)
		return s->failure;
	rc = library->handshake(s);
	if (rc < 0)
		return rc;
	if (s->newer && library->is_revoked(s, s->newer))
		return tls_session_fail(s, -EACCES, TLS_ERROR_REVOKED);
	s->state = TLS_OPEN;
	return 0;
}

bool rp_tls_needs_input(const struct rp_tls_session *s)
{
	if (s->state != TLS_OPEN || s->failure || s->io != &buffers_io || s->bypass)
		return false;
	return s->library_is_drained && rp_bytebuf_used(&s->in) == 0;
}

ssize_t rp_tls_read(struct rp_tls_session *s, void *out, size_t size)
{
	ssize_t n = rp_tls_handshake(s);

	if (n < 0 || s->state == TLS_PEER_CLOSED)
		return n;
	/* OpenSSL would allocate and free a record buffer only to find that out. */
	if (rp_tls_needs_input(s))
		return -EAGAIN;
	n = s->config->library->read(s, out, RP_MIN(size, (size_t)INT32_MAX));
	if (n == 0)
		s->state = TLS_PEER_CLOSED;
	return n;
}

ssize_t rp_tls_write(struct rp_tls_session *s, const void *data, size_t length)
{
	if (s->failure)
		return s->failure;
	if (!rp_tls_open(s))
		return -EAGAIN;
	for (size_t done = 0; done < length;) {
		ssize_t n = s->config->library->write(s, (const uint8_t *)data + done,
			RP_MIN(length - done, RP_TLS_RECORD_BYTES));

		if (n < 0)
			return n;
		done += (size_t)n;
		s->key_records++;
	}
	return (ssize_t)length;
}

void rp_tls_close(struct rp_tls_session *s)
{
	if (rp_tls_open(s) && !s->failure)
		s->config->library->close(s);
}

bool rp_tls_open(const struct rp_tls_session *s)
{
	return s->state != TLS_HANDSHAKING;
}

const char *rp_tls_alpn(const struct rp_tls_session *s)
{
	return s->config->library->alpn(s);
}

const char *rp_tls_peer_cn(const struct rp_tls_session *s)
{
	return rp_tls_open(s) && s->cn[0] ? s->cn : NULL;
}

bool rp_tls_peer_has_address(const struct rp_tls_session *s, struct rp_span address)
{
	return rp_tls_open(s) && s->config->library->has_address(s, address);
}

bool rp_tls_peer_has_name(const struct rp_tls_session *s, const char *name)
{
	const struct rp_tls_library *library = s->config->library;

	return rp_tls_open(s) && library->has_name && library->has_name(s, name);
}

bool rp_tls_binding(const struct rp_tls_session *s, uint8_t out[RP_TLS_BINDING_BYTES])
{
	return rp_tls_open(s) && s->config->library->binding(s, out);
}

const char *rp_tls_error(const struct rp_tls_session *s)
{
	return s->error;
}
