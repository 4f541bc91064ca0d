/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the messages of logins. The test decides when each of the two threads receives. */

#include <api/auth/login.h>

#include "auth_rig.h"

#define BEGINNING_MAX 4096
#define WAITS_MAX 200000
#define QUEUE_SLOTS (4 * BEGINNING_MAX)

/* The messages in flight in one direction. */
struct queue {
	struct rp_login_msg messages[QUEUE_SLOTS];
	unsigned count;
};

/* What a protocol has learned about its login. */
struct client {
	unsigned calls;
	enum rp_login_status status;
	struct rp_rights *rights;
};

static struct queue to_control, to_home;

static void push(struct queue *queue, struct rp_login_msg msg)
{
	assert_true(queue->count < QUEUE_SLOTS);
	queue->messages[queue->count++] = msg;
}

static void deliver(struct queue *queue)
{
	for (unsigned i = 0; i < queue->count; i++)
		rp_login_on_message(queue->messages[i]);
	queue->count = 0;
}

static void deliver_round_trip(void)
{
	deliver(&to_control);
	deliver(&to_home);
}

static void send_to_control(void *ctx, struct rp_login_msg msg)
{
	push(&to_control, msg);
}

static void send_to_home(void *ctx, struct rp_login_msg msg)
{
	push(&to_home, msg);
}

static void on_login(
	void *ctx, enum rp_login_status status, struct rp_rights *rights, const char *reason)
{
	struct client *client = ctx;

	client->calls++;
	client->status = status;
	client->rights = rights;
}

static struct rp_login *begin(struct rig *r, struct client *client)
{
	static const struct rp_login_home home = {send_to_control, send_to_home};
	const struct rp_login_request request = {.certificate_cn = "alice"};

	return rp_login_begin(rp_api_auth(r->e), &request, &home, on_login, client);
}

static uint64_t hash_count(struct rig *r)
{
	struct rp_api_stats stats;

	rp_api_stats_get(r->e, &stats);
	return stats.auth_hashes;
}

static void wait_and_run(struct rig *r)
{
	usleep(500);
	rp_api_run(r->e, r->now_ns);
}

static bool may_read(const struct client *client, const char *key)
{
	return rp_rights_check(client->rights, false, rp_span_of(key), (struct rp_span){0}) == NULL;
}

static void stalled_home_gets_only_the_latest_rights(void **state)
{
	struct rig *r = *state;
	struct client client = {0};
	struct rp_login *login;

	add_standard_users(r);
	fake_token = authenticate(r, "root", "rootpw");
	login = begin(r, &client);
	deliver_round_trip();
	assert_true(may_read(&client, "x"));

	permit(r, "letters", AUTHPB__PERMISSION__TYPE__READ, "y", B(""));
	rig_run(r);
	forbid(r, "letters", "x", "");
	rig_run(r);
	assert_int_equal(to_home.count, 1);
	deliver(&to_home);
	assert_int_equal(client.calls, 2);
	assert_true(may_read(&client, "y"));
	assert_false(may_read(&client, "x"));

	rp_login_end(login);
	deliver_round_trip();
}

static void a_hash_that_has_begun_serves_the_next_attempt(void **state)
{
	static const struct rp_login_home home = {send_to_control, send_to_home};
	const struct rp_login_request request = {.user = "dora", .password = "dorapw"};
	struct rig *r = *state;
	struct client client = {0};
	struct rp_login *login;
	uint64_t before;

	add_standard_users(r);
	fake_token = authenticate(r, "root", "rootpw");
	user_add(r, "dora", "dorapw");
	before = hash_count(r);
	login = rp_login_begin(rp_api_auth(r->e), &request, &home, on_login, &client);
	deliver(&to_control);
	for (int i = 0; hash_count(r) == before && i < WAITS_MAX; i++)
		wait_and_run(r);
	rp_login_end(login);
	deliver_round_trip();
	for (int i = 0; rp_auth_run(rp_api_auth(r->e)) && i < WAITS_MAX; i++)
		wait_and_run(r);

	assert_non_null(authenticate(r, "dora", "dorapw"));
	assert_int_equal(hash_count(r), before + 1);
	assert_int_equal(client.calls, 0);
}

static void guesses_do_not_delay_another_source(void **state)
{
	enum { GUESSES = 400, SOURCES = 8 };
	static const struct rp_login_home home = {send_to_control, send_to_home};
	const struct rp_login_request right = {.user = "root", .password = "rootpw", .source = 99};
	struct rig *r = *state;
	struct rp_auth *auth = rp_api_auth(r->e);
	struct client guesser = {0}, client = {0};
	struct rp_login *logins[GUESSES + 1];

	add_standard_users(r);
	assert_non_null(authenticate(r, "root", "rootpw"));
	for (unsigned i = 0; i < GUESSES; i++) {
		char password[16];
		const struct rp_login_request guess = {
			.user = "root", .password = password, .source = i % SOURCES};

		snprintf(password, sizeof(password), "%u", i);
		logins[i] = rp_login_begin(auth, &guess, &home, on_login, &guesser);
	}
	deliver(&to_control);
	for (unsigned i = 0; i < GUESSES; i++)
		rp_auth_run(auth);

	/* Each run reports a result of at least one source, and no run waits for the pace. */
	logins[GUESSES] = rp_login_begin(auth, &right, &home, on_login, &client);
	deliver(&to_control);
	for (unsigned i = 0; i <= SOURCES; i++)
		rp_auth_run(auth);
	deliver(&to_home);
	assert_non_null(client.rights);

	for (unsigned i = 0; i <= GUESSES; i++)
		rp_login_end(logins[i]);
	deliver_round_trip();
}

static void failure_follows_the_unread_rights(void **state)
{
	struct rig *r = *state;
	struct client client = {0};
	struct rp_login *login;

	add_standard_users(r);
	fake_token = authenticate(r, "root", "rootpw");
	login = begin(r, &client);
	deliver(&to_control);
	user_delete(r, "alice");
	rig_run(r);
	deliver(&to_home);
	assert_int_equal(client.calls, 2);
	assert_int_equal(client.status, RP_LOGIN_DENIED);

	rp_login_end(login);
	deliver_round_trip();
}

static void stalled_control_thread_limits_the_logins(void **state)
{
	struct rig *r = *state;
	struct client client = {0};
	struct rp_login *login;

	/* A client that hangs up does not make space for another. */
	for (unsigned i = 0; i < BEGINNING_MAX; i++) {
		login = begin(r, &client);
		assert_non_null(login);
		rp_login_end(login);
	}
	assert_null(begin(r, &client));
	deliver_round_trip();
	assert_int_equal(client.calls, 0);

	login = begin(r, &client);
	assert_non_null(login);
	rp_login_end(login);
	deliver_round_trip();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(stalled_home_gets_only_the_latest_rights),
		T(a_hash_that_has_begun_serves_the_next_attempt),
		T(guesses_do_not_delay_another_source),
		T(failure_follows_the_unread_rights),
		T(stalled_control_thread_limits_the_logins),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
