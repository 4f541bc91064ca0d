/* SPDX-License-Identifier: Apache-2.0 */

/* Checks the permissions for subjects, and signs the grants for replies. See access_priv.h. */

#include <api/nats/core/access_priv.h>
#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/mesh/interest_priv.h>
#include <api/nats/mesh/keyring_priv.h>

const char *nats_check_publish(const struct rp_nats_conn *conn, struct rp_span subject)
{
	uint8_t key[SUBJECT_KEY_BYTES_MAX];

	if (nats_is_private(subject) || rp_rights_is_unrestricted(conn->rights))
		return NULL;
	return rp_rights_check(
		conn->rights, true, nats_subject_key(key, subject), (struct rp_span){0});
}

const char *nats_check_subscribe(const struct rp_nats_conn *conn, struct rp_span pattern)
{
	return rp_rights_check_subject(conn->rights, false, pattern);
}

/* Returns true if the client may publish to a subject, and into the stream that captures it. */
static bool may_reach(const struct rp_nats_conn *conn, struct rp_span subject)
{
	const struct nats_pattern *route;

	if (rp_rights_is_unrestricted(conn->rights))
		return true;
	if (nats_check_publish(conn, subject))
		return false;
	route = nats_catalog_route(conn->nats, subject);
	return !route || !rp_rights_check_publish(conn->rights, route->owner->stream, subject);
}

/* The subjects of JetStream and of jobs have permissions of their own. */
static bool is_command(struct rp_span subject)
{
	return rp_span_has_prefix(subject, SPAN("$JS.")) ||
	       rp_span_has_prefix(subject, SPAN("$RP."));
}

bool nats_may_redirect(const struct rp_nats_conn *conn, struct rp_span reply)
{
	if (reply.length == 0 || nats_is_private(reply))
		return false;
	return is_command(reply) ? rp_rights_is_unrestricted(conn->rights) : may_reach(conn, reply);
}

static uint64_t sign(
	const struct rp_hash_key *key, uint64_t requester, uint64_t responder, struct rp_span reply)
{
	const uint64_t users[] = {requester, responder};

	return rp_hash_more(key, rp_hash(key, users, sizeof(users)), reply.data, reply.length);
}

static uint8_t *put_hex(uint8_t *p, uint64_t value)
{
	for (int shift = 60; shift >= 0; shift -= 4)
		*p++ = (uint8_t) "0123456789abcdef"[value >> shift & 15];
	return p;
}

/* Reads 16 digits. Other characters give some number, which then fails the signature. */
static uint64_t get_hex(const uint8_t *p)
{
	uint64_t value = 0;

	for (unsigned i = 0; i < 16; i++)
		value = value * 16 + p[i] - (p[i] >= 'a' ? 'a' - 10 : '0');
	return value;
}

struct rp_span nats_grant_make(const struct rp_nats_conn *conn, const struct record_message *from,
	struct rp_span reply, uint8_t text[GRANT_BYTES_MAX])
{
	const struct nats_origin *shard = nats_origin_find(conn->nats, from->shard);
	uint8_t *p;

	if ((from->flags & MESSAGE_REDIRECT) && (is_command(reply) || may_reach(conn, reply)))
		return reply;
	/* The requester's shard may have gone while the request was passed on. */
	if (!shard)
		shard = conn->nats->interests.own;
	conn->nats->budget -= 256;
	p = put_hex(put_hex(rp_span_write(text, SPAN(GRANT_PREFIX)), shard->by_id.key), from->user);
	p = put_hex(p, sign(&shard->key, from->user, conn->user, reply));
	*p++ = '.';
	return (struct rp_span){text, (size_t)(rp_span_write(p, reply) - text)};
}

/* Returns true if the 48 digits of a grant carry the signature of a present or a former shard. */
static bool is_signed(
	struct rp_nats *nats, const uint8_t *digits, uint64_t responder, struct rp_span reply)
{
	uint64_t shard_id = get_hex(digits);
	uint64_t requester = get_hex(digits + 16);
	uint64_t signature = get_hex(digits + 32);
	const struct nats_origin *shard = nats_origin_find(nats, shard_id);
	uint32_t position = 0;

	if (shard && sign(&shard->key, requester, responder, reply) == signature)
		return true;
	nats->budget -= nats->keyring.count;
	for (const struct rp_hash_key *key = nats_keyring_next(nats, shard_id, &position); key;
		key = nats_keyring_next(nats, shard_id, &position)) {
		nats->budget -= 256;
		if (sign(key, requester, responder, reply) == signature)
			return true;
	}
	return false;
}

uint64_t nats_grant_redeem(struct rp_nats *nats, uint64_t user, struct rp_span *subject)
{
	struct rp_span rest = *subject;

	/* A responder may pass a grant on as the reply subject of its own request. */
	while (nats_skip(&rest, SPAN(GRANT_PREFIX))) {
		struct rp_span digits = rp_subject_cut(&rest, '.');

		if (digits.length != 48 || rest.length == 0 ||
			!is_signed(nats, digits.data, user, rest))
			break;
		user = get_hex(digits.data + 16);
		*subject = rest;
	}
	return user;
}
