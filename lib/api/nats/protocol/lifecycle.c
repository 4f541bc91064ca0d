/* SPDX-License-Identifier: Apache-2.0 */

/* Moves a connection through its states. See lifecycle_priv.h. */

#include <api/nats/jetstream/api_queue_priv.h>
#include <api/nats/jobs/job_priv.h>
#include <api/nats/conn/output_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/protocol/lifecycle_priv.h>
#include <base/tls/tls.h>

/* The time for the TLS handshake, CONNECT and the password check together. */
#define LOGIN_NS (10 * RP_NS_PER_S)
/* In lame-duck mode, a client has this long to ack its messages and to pause between publishes. */
#define LEAVING_NS (3 * RP_NS_PER_S)
#define QUIET_NS (20 * RP_NS_PER_MS)
/* A client that never pauses gets refusals for this long, so that no publish stays unanswered. */
#define REFUSING_NS (100 * RP_NS_PER_MS)
#define CLOSING_NS (1 * RP_NS_PER_S)
/* The cost of closing a socket and of releasing a TLS session, in the units of rp_nats.budget. */
#define CLOSE_COST 8192
#define TLS_CLOSE_COST 32768

static void set_state(struct rp_nats_conn *conn, enum conn_state state, uint64_t duration_ns)
{
	conn->state = state;
	conn->deadline_ns = duration_ns ? conn->nats->now_ns + duration_ns : RP_NEVER;
	if (duration_ns)
		nats_conn_check_in(conn, state == CONN_LEAVING ? QUIET_NS : duration_ns);
	nats_resume(conn);
}

static void anonymous_remove(struct rp_nats_conn *conn)
{
	if (rp_list_empty(&conn->anonymous))
		return;
	rp_list_unlink(&conn->anonymous);
	conn->nats->anonymous_count--;
	conn->nats->anonymous_by_source[conn->source]--;
}

/* ---- Closing ---- */

static void leave_lanes(struct rp_nats_conn *conn)
{
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++) {
		rp_list_unlink(&conn->places[kind].link);
		if (conn->nats->lanes[kind].turn == conn)
			conn->nats->lanes[kind].turn = NULL;
	}
}

static void log_out(struct rp_nats_conn *conn)
{
	nats_groups_close(conn, RP_QUEUE_CLOSE_CRASHED);
	nats_jobs_end(conn, RP_QUEUE_CLOSE_LOST);
	nats_api_queue_clear(conn);
	leave_lanes(conn);
	rp_login_end(conn->login);
	conn->login = NULL;
	conn->rights = NULL;
}

void nats_session_close(struct rp_nats_conn *conn)
{
	struct rp_nats_node *node = conn->nats->config.node;

	if (conn->state == CONN_CLOSED)
		return;
	conn->output_ended = true;
	log_out(conn);
	rp_list_unlink(&conn->waiting);
	if (conn->nats->router.fanout.publisher == conn)
		conn->nats->router.fanout.publisher = NULL;
	anonymous_remove(conn);
	if (conn->admitted) {
		node->connections--;
		node->by_source[conn->source]--;
	}
	node->sockets--;
	conn->ops->close(conn->io);
	conn->nats->budget -= CLOSE_COST + (conn->tls ? TLS_CLOSE_COST : 0);
	if (conn == conn->nats->lender)
		conn->nats->lender = NULL;
	if (conn->tls)
		conn->nats->config.release(conn->nats->config.ctx, conn->tls);
	conn->tls = NULL;
	nats_buffer_free(conn, &conn->input);
	nats_large_free(conn);
	if (conn->backlog_bytes == 0)
		nats_buffer_free(conn, &conn->output);
	rp_list_unlink(&conn->input_work);
	nats_timer_set(conn->nats, &conn->timer, RP_NEVER);
	set_state(conn, CONN_CLOSED, 0);
}

void nats_session_fail(struct rp_nats_conn *conn, uint64_t *counter, const char *error)
{
	if (conn->state >= CONN_FAILING)
		return;
	if (counter) {
		++*counter;
		NATS_WARN(conn->nats, "closing the connection from %s: %s", conn->address, error);
	}
	log_out(conn);
	nats_send(conn, SPAN("-ERR '"));
	nats_send(conn, nats_span(error));
	nats_send(conn, SPAN("'\r\n"));
	set_state(conn, CONN_FAILING, CLOSING_NS);
}

void nats_session_part(struct rp_nats_conn *conn)
{
	if (conn->state >= CONN_PARTING) {
		nats_wake_output(conn);
	} else if (conn->state < CONN_OPEN) {
		nats_session_close(conn);
	} else {
		nats_groups_close(conn, RP_QUEUE_CLOSE_CRASHED);
		nats_jobs_end(conn, RP_QUEUE_CLOSE_LOST);
		set_state(conn, CONN_PARTING, CLOSING_NS);
	}
}

/* ---- Announcements and lame-duck mode ---- */

/* Clients fail their handshake if an INFO arrives before the first PONG, so the INFO waits. */
static void update_info(struct rp_nats_conn *conn)
{
	if (conn->info_outdated && conn->pong_sent && conn->wants_info) {
		conn->info_outdated = false;
		nats_send_info(conn);
	}
}

void nats_session_ping(struct rp_nats_conn *conn)
{
	nats_send(conn, SPAN("PONG\r\n"));
	conn->pong_sent = true;
	update_info(conn);
}

/* The client will reconnect to another node, and may ack its remaining messages there. */
static void send_away(struct rp_nats_conn *conn)
{
	nats_groups_close(conn, conn->unacked > 0 ? RP_QUEUE_CLOSE_EVICTED : RP_QUEUE_CLOSE_LEFT);
	nats_jobs_end(conn, RP_QUEUE_CLOSE_EVICTED);
	set_state(conn, CONN_PARTING, CLOSING_NS);
}

void nats_session_announce(struct rp_nats_conn *conn)
{
	bool lame_duck = conn->nats->settings.lame_duck;

	conn->info_outdated = true;
	if (conn->state < CONN_OPEN && lame_duck)
		nats_session_close(conn);
	if (conn->state != CONN_OPEN)
		return;
	update_info(conn);
	if (lame_duck) {
		set_state(conn, CONN_LEAVING, LEAVING_NS);
		nats_groups_wake(conn);
		nats_jobs_leave(conn);
	}
}

/* A client may send API requests and hang up without waiting for the responses. */
static bool has_left_api_requests(const struct rp_nats_conn *conn)
{
	bool has_requests = conn->call || conn->api_queue.count > 0;

	return has_requests && conn->state == CONN_PARTING && conn->input_ended;
}

void nats_session_check(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;
	bool late = nats->now_ns >= conn->deadline_ns;
	bool publishing = nats->now_ns - conn->published_ns < QUIET_NS;
	bool has_jobs = conn->state >= CONN_LEAVING && nats_jobs_are_running(conn);

	if (conn->state == CONN_OPEN && conn->jobs.must_move) {
		set_state(conn, CONN_LEAVING, LEAVING_NS);
		nats_groups_wake(conn);
		nats_jobs_leave(conn);
	} else if (conn->state == CONN_LEAVING && !late) {
		if (publishing || has_jobs || conn->unacked > 0 || conn->requests > 0 ||
			conn->call || nats_conn_has_open_replies(conn) ||
			!nats_groups_are_quiet(conn))
			nats_conn_check_in(conn, QUIET_NS);
		else
			send_away(conn);
	} else if (!late) {
		if (conn->deadline_ns != RP_NEVER)
			nats_conn_check_in(conn, conn->deadline_ns - nats->now_ns);
	} else if (conn->state < CONN_OPEN) {
		nats_session_fail(conn, &nats->counters.refusals, "Authentication Timeout");
	} else if ((conn->state == CONN_LEAVING && publishing) || has_jobs) {
		set_state(conn, CONN_REFUSING, REFUSING_NS);
	} else if (conn->state <= CONN_REFUSING) {
		send_away(conn);
	} else if (has_left_api_requests(conn) && !nats->settings.lame_duck) {
		set_state(conn, CONN_PARTING, CLOSING_NS);
	} else {
		nats_session_close(conn);
	}
}

/* ---- The login ---- */

/* Counts a connection that has logged in. Returns NULL, or the limit that forbids the connection.
 */
static const char *admit(struct rp_nats_conn *conn)
{
	const struct rp_nats_settings *s = &conn->nats->settings;
	struct rp_nats_node *node = conn->nats->config.node;
	uint32_t all = node->connections++;
	uint32_t same = node->by_source[conn->source]++;

	if (all < s->connections_max && same < s->connections_per_address_max) {
		conn->admitted = true;
		return NULL;
	}
	node->connections--;
	node->by_source[conn->source]--;
	return all < s->connections_max
		       ? "maximum connections exceeded for this address; raise nats.connections_per_address"
		       : "maximum connections exceeded; raise nats.connections";
}

static void on_login(
	void *ctx, enum rp_login_status status, struct rp_rights *rights, const char *reason)
{
	struct rp_nats_conn *conn = ctx;

	conn->rights = rights;
	/* The control thread has logged the reason for a denial. Clients look for this text. */
	if (status == RP_LOGIN_DENIED) {
		nats_session_fail(conn, NULL, "Authorization Violation");
	} else if (status == RP_LOGIN_EXPIRED) {
		nats_session_fail(conn, NULL, "User Authentication Expired");
	} else if (status != RP_LOGIN_OK || (!conn->admitted && (reason = admit(conn)))) {
		nats_session_fail(conn, &conn->nats->counters.refusals, reason);
	} else if (conn->state == CONN_LOGGING_IN) {
		struct rp_span user = nats_span(rp_rights_user(rights));

		conn->user = rp_hash(&(struct rp_hash_key){{0}}, user.data, user.length);
		anonymous_remove(conn);
		set_state(conn, CONN_OPEN, 0);
		if (conn->verbose)
			nats_send(conn, SPAN("+OK\r\n"));
	} else {
		nats_groups_check_rights(conn);
		conn->unchecked_inboxes = conn->sids.count;
		nats_wake_output(conn);
		nats_jobs_check_rights(conn);
	}
}

void nats_session_connect(struct rp_nats_conn *conn, struct rp_span text)
{
	json_t *options = json_loadb((const char *)text.data, text.length, 0, NULL);
	struct rp_nats *nats = conn->nats;
	struct rp_login_request request = {
		.user = nats_string(options, "user"),
		.password = nats_string(options, "pass"),
		.token = nats_string(options, "auth_token"),
		.certificate_cn = conn->tls ? rp_tls_peer_cn(conn->tls) : NULL,
		.address = conn->address,
		.source = conn->source,
		.loopback = conn->loopback,
	};

	nats->budget -= 4096 + 16 * (int64_t)text.length;
	conn->verbose = !json_is_false(json_object_get(options, "verbose"));
	conn->pedantic = !json_is_false(json_object_get(options, "pedantic"));
	conn->echo = !json_is_false(json_object_get(options, "echo"));
	conn->wants_headers = json_is_true(json_object_get(options, "headers"));
	conn->wants_no_responders =
		conn->wants_headers && json_is_true(json_object_get(options, "no_responders"));
	conn->wants_info = nats_positive(options, "protocol") > 0;
	if (!json_is_object(options))
		nats_session_fail(conn, &nats->counters.protocol_errors,
			"Parser Error: CONNECT needs a JSON object");
	else if (!(conn->login = rp_login_begin(
			   nats->config.auth, &request, nats->config.login_home, on_login, conn)))
		nats_session_fail(
			conn, &nats->counters.refusals, "too many logins are waiting; retry");
	else
		conn->state = CONN_LOGGING_IN;
	json_decref(options);
}

void nats_session_displace(struct rp_nats *nats)
{
	struct rp_nats_conn *victim = NULL;
	struct rp_list *n;

	rp_list_foreach (n, &nats->anonymous) {
		struct rp_nats_conn *conn = rp_list_entry(n, struct rp_nats_conn, anonymous);

		if (!victim || nats->anonymous_by_source[conn->source] >
				       nats->anonymous_by_source[victim->source])
			victim = conn;
	}
	nats->counters.refusals++;
	NATS_WARN(nats, "too many connections have not logged in; closing the one from %s",
		victim->address);
	nats_session_close(victim);
}

void nats_session_start(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;
	uint64_t random[2] = {rp_rand_u64(&nats->rand), rp_rand_u64(&nats->rand)};

	if (nats->anonymous_count == RP_NATS_ANONYMOUS_MAX)
		nats_session_displace(nats);
	rp_list_push_back(&nats->anonymous, &conn->anonymous);
	nats->anonymous_count++;
	nats->anonymous_by_source[conn->source]++;
	nats->config.node->sockets++;
	memcpy(conn->uuid, random, RP_UUID_BYTES);
	set_state(conn, CONN_GREETED, LOGIN_NS);
	nats_send_info(conn);
}
