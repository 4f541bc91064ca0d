/* SPDX-License-Identifier: Apache-2.0 */

/* Checks the passwords of logins, and caches correct passwords; see password_priv.h. */

#include <stdlib.h>

#include <authpb/auth.pb-c.h>
#include <base/loop/loop.h>
#include <base/tls/hmac.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/fnv.h>
#include <base/util/turns.h>

#include "auth_priv.h"

/* The pace of guesses, which is about that of bcrypt on five CPUs at the default cost. */
#define GUESS_NS (10 * RP_NS_PER_MS)
#define GUESS_BURST 64
#define SUSPECT_BURST 48
/*
 * A source is a suspect for this long after a guess. Sources share the slots, so the sources that
 * are not suspects make at most about 50 wrong guesses a second. The suspects keep half of the
 * pace.
 */
#define SUSPECT_NS (20 * RP_NS_PER_S)
#define SUSPECT_SLOTS 1024
/* The most checks that one loop iteration takes from each queue. */
#define COMPARISONS_MAX 64

/* A check stays in `queue` until the check gets a request. */
struct auth_password_check {
	struct auth_passwords *passwords;
	struct rp_list link;
	struct rp_turns *queue;
	struct rp_turn turn;
	struct auth_hash_request *request;
	struct auth_credentials credentials;
	struct auth_digest digest;
	auth_checked_fn done; /* NULL after the client has left. */
	void *ctx;
	char name[]; /* The copy of the user's name, which outlives the client. */
};

struct auth_passwords {
	struct rp_auth *auth;
	struct rp_hash_key secret[2]; /* The key of the digests, which never leaves the process. */
	struct rp_list checks;
	/*
	 * A check begins in `arrivals`, and changes the queue if the source is a suspect by then.
	 */
	struct rp_turns arrivals, suspected;
	uint64_t suspect_until_ns[SUSPECT_SLOTS];
	uint64_t paid_ns; /* The time by which the past guesses fit the pace. */
};

bool auth_user_has_no_password(const struct auth_user *u)
{
	return u && u->m->options && u->m->options->no_password;
}

static bool has_hash(const struct auth_user *u)
{
	return u && !auth_user_has_no_password(u) && u->m->password.len > 0;
}

/*
 * Returns the bcrypt hash with which to compare the password of a login. For a name that has no
 * password, the result is the hash of another user, or empty if no user has a password.
 */
static struct rp_span hash_for(const struct rp_auth *auth, const char *name)
{
	const struct auth_user *u = auth_user_find(auth, name);
	uint64_t first = rp_fnv1a(RP_FNV1A_BASIS, name, strlen(name)) >> 8;

	/* Stored hashes may have other costs than auth.bcrypt_cost, so a real hash stands in. */
	for (uint32_t i = 0; !has_hash(u) && i < auth->user_count; i++)
		u = auth->users[(first + i) % auth->user_count];
	return has_hash(u) ? rp_rpc_span(u->m->password) : (struct rp_span){0};
}

/* Returns NULL if the comparison with `hash` proves the user `u`, or else the reason. */
static const char *fault_of(const struct auth_user *u, const char *hash, bool matches)
{
	if (!u)
		return "the user does not exist";
	if (!has_hash(u))
		return "the user has no password";
	/* The password may have changed while the check waited. */
	if (!matches || u->m->password.len != strlen(hash) ||
		memcmp(u->m->password.data, hash, u->m->password.len) != 0)
		return "the password is wrong";
	return NULL;
}

/* Computes the HMAC-SHA-256 of the credentials and of the hash that they must match. */
static struct auth_digest digest_of(
	const struct auth_passwords *p, const struct auth_credentials *c, struct rp_span hash)
{
	/* The terminators separate the fields. */
	size_t name_bytes = strlen(c->name) + 1, password_bytes = strlen(c->password) + 1;
	size_t length = name_bytes + password_bytes + hash.length;
	uint8_t *text = rp_malloc(length);
	struct rp_writer w = rp_writer_of(text, length);
	struct auth_digest digest;

	rp_write_bytes(&w, c->name, name_bytes);
	rp_write_bytes(&w, c->password, password_bytes);
	rp_write_bytes(&w, hash.data, hash.length);
	RP_ASSERT(rp_hmac(p->secret, sizeof(p->secret), text, length, digest.bytes));
	explicit_bzero(text, length);
	free(text);
	return digest;
}

/* The comparison need not take constant time, because no client can compute a digest. */
static bool is_remembered(const struct auth_user *u, const struct auth_digest *digest)
{
	return u && memcmp(&u->verified, digest, sizeof(*digest)) == 0;
}

static uint64_t *suspect_until_ns(const struct auth_password_check *check)
{
	return &check->passwords->suspect_until_ns[check->credentials.source % SUSPECT_SLOTS];
}

static void check_enqueue(struct auth_password_check *check, struct rp_turns *queue)
{
	check->queue = queue;
	rp_turns_add(queue, &check->turn, check->credentials.owner, check->credentials.line);
}

static void check_free(struct auth_password_check *check)
{
	rp_list_remove(&check->link);
	free(check);
}

static void on_hashed(void *ctx, const char *hash, bool matches)
{
	struct auth_password_check *check = ctx;
	struct auth_passwords *p = check->passwords;
	struct auth_user *u = auth_user_find(p->auth, check->credentials.name);
	const char *fault = fault_of(u, hash, matches);

	if (!fault && !is_remembered(u, &check->digest)) {
		u->verified = check->digest;
		/* A guess that was right does not count against the pace. */
		p->paid_ns -= RP_MIN(p->paid_ns, GUESS_NS);
		*suspect_until_ns(check) = 0;
	}
	if (check->done)
		check->done(check->ctx, fault);
	check_free(check);
}

/* Gives a check its request. Returns true if the check is a guess. */
static bool request_result(struct auth_passwords *p, struct auth_password_check *check)
{
	const struct auth_credentials *c = &check->credentials;
	const struct auth_requester requester = {c->owner, c->line, on_hashed, check};
	struct auth_hasher *hasher = p->auth->hasher;
	struct rp_span hash = hash_for(p->auth, c->name);

	check->digest = digest_of(p, c, hash);
	if (is_remembered(auth_user_find(p->auth, c->name), &check->digest))
		check->request = auth_hasher_confirm(hasher, hash, &requester);
	else
		check->request = auth_hasher_join(hasher, &check->digest, &requester);
	if (check->request)
		return false;
	check->request = auth_hasher_check(hasher, c->password, hash, &check->digest, &requester);
	return true;
}

/* Returns the check whose turn it is, or NULL if none waits or the guesses have reached `burst`. */
static struct auth_password_check *next_check(
	const struct auth_passwords *p, const struct rp_turns *queue, uint64_t burst)
{
	struct rp_turn *turn = rp_turns_first(queue);

	if (!turn || p->paid_ns >= rp_loop_clock_ns() + burst * GUESS_NS)
		return NULL;
	return RP_CONTAINER_OF(turn, struct auth_password_check, turn);
}

/*
 * Compares a check with the remembered password, and accounts for a guess. Returns true if the
 * check is a guess.
 */
static bool compare(struct auth_passwords *p, struct auth_password_check *check)
{
	uint64_t now_ns = rp_loop_clock_ns();
	bool is_guess = request_result(p, check);

	if (is_guess) {
		p->paid_ns = RP_MAX(p->paid_ns, now_ns) + GUESS_NS;
		*suspect_until_ns(check) = now_ns + SUSPECT_NS;
	}
	return is_guess;
}

static void serve_arrivals(struct auth_passwords *p)
{
	for (unsigned i = 0; i < COMPARISONS_MAX; i++) {
		struct auth_password_check *check = next_check(p, &p->arrivals, GUESS_BURST);

		if (!check)
			return;
		rp_turns_pass(&p->arrivals);
		rp_turns_remove(&p->arrivals, &check->turn);
		if (rp_loop_clock_ns() < *suspect_until_ns(check))
			check_enqueue(check, &p->suspected);
		else
			compare(p, check);
	}
}

static void serve_suspects(struct auth_passwords *p)
{
	for (unsigned i = 0; i < COMPARISONS_MAX; i++) {
		struct auth_password_check *check = next_check(p, &p->suspected, SUSPECT_BURST);
		bool is_guess;

		if (!check)
			return;
		is_guess = compare(p, check);
		if (is_guess)
			rp_turns_pass(&p->suspected);
		rp_turns_remove(&p->suspected, &check->turn);
	}
}

bool auth_passwords_run(struct auth_passwords *p)
{
	serve_arrivals(p);
	serve_suspects(p);
	return rp_turns_first(&p->arrivals) || rp_turns_first(&p->suspected);
}

struct auth_password_check *auth_password_check(struct auth_passwords *p,
	const struct auth_credentials *credentials, auth_checked_fn done, void *ctx)
{
	size_t name_bytes = strlen(credentials->name) + 1;
	struct auth_password_check *check = rp_malloc(sizeof(*check) + name_bytes);

	*check = (struct auth_password_check){
		.passwords = p, .credentials = *credentials, .done = done, .ctx = ctx};
	check->credentials.name = memcpy(check->name, credentials->name, name_bytes);
	rp_list_push_back(&p->checks, &check->link);
	check_enqueue(check, &p->arrivals);
	return check;
}

static void check_drop(struct auth_password_check *check)
{
	struct auth_passwords *p = check->passwords;

	if (check->request)
		auth_hasher_cancel(p->auth->hasher, check->request);
	else
		rp_turns_remove(check->queue, &check->turn);
	check_free(check);
}

void auth_password_cancel(struct auth_password_check *check)
{
	/* The hash cannot be stopped, and its result spares the client's next attempt a hash. */
	if (check->request && auth_hasher_runs_only_for(check->request))
		check->done = NULL;
	else
		check_drop(check);
}

struct auth_passwords *auth_passwords_new(struct rp_auth *auth)
{
	struct auth_passwords *p = rp_zalloc(sizeof(*p));

	p->auth = auth;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(p->secret); i++)
		p->secret[i] = rp_hash_key_random();
	rp_list_init(&p->checks);
	rp_turns_init(&p->arrivals);
	rp_turns_init(&p->suspected);
	p->suspected.favours_newcomers = true;
	return p;
}

void auth_passwords_free(struct auth_passwords *p)
{
	while (!rp_list_empty(&p->checks))
		check_drop(rp_list_entry(p->checks.next, struct auth_password_check, link));
	rp_turns_free(&p->arrivals);
	rp_turns_free(&p->suspected);
	explicit_bzero(p->secret, sizeof(p->secret));
	free(p);
}
