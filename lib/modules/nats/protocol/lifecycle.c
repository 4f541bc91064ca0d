/* SPDX-License-Identifier: Apache-2.0 */

/* Moves a connection through its states. See lifecycle_priv.h. */

#include <modules/nats/conn/limit_priv.h>
#include <modules/nats/conn/output_priv.h>
#include <modules/nats/conn/user_priv.h>
#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/core/route_priv.h>
#include <modules/nats/jetstream/api_queue_priv.h>
#include <modules/nats/jetstream/pull_priv.h>
#include <modules/nats/jobs/job_priv.h>
#include <modules/nats/protocol/anonymous_priv.h>
#include <modules/nats/protocol/large_priv.h>
#include <modules/nats/protocol/lifecycle_priv.h>
#include <modules/nats/protocol/liveness_priv.h>
#include <base/tls/tls.h>

/* The client's own time for the TLS handshake and CONNECT; see login_clock.h. */
#define LOGIN_NS (10 * RP_NS_PER_S)
/* In lame-duck mode, a client has this long to ack its messages and to pause between publishes. */
#define LEAVING_NS (3 * RP_NS_PER_S)
#define QUIET_NS (20 * RP_NS_PER_MS)
/* A library may answer a PING this long before its other threads stop publishing. */
#define REACTION_NS (100 * RP_NS_PER_MS)
/* A client that never pauses gets refusals for this long, so that no publish stays unanswered. */
#define REFUSING_NS (100 * RP_NS_PER_MS)
#define CLOSING_NS (1 * RP_NS_PER_S)
/* With the default links.dead_after_ms, each open command has a result within this time. */
#define CONFIRMING_NS (7 * RP_NS_PER_S)

static void set_state(struct rp_nats_conn *conn, enum conn_state state)
{
#define TO(name) (1u << CONN_##name)
#define X(name, next) [CONN_##name] = (next),
	static const unsigned successors[] = {
#include <modules/nats/conn/states.def>
	};
#undef X
#undef TO

	RP_ASSERT(successors[conn->state] & (1u << state));
	conn->state = state;
}

/*
 * Makes nats_conn_check() end the present state after `duration_ns` at the latest, or never for 0.
 */
static void set_deadline(struct rp_nats_conn *conn, uint64_t duration_ns)
{
	if (duration_ns == 0) {
		conn->protocol.deadline_ns = RP_NEVER;
		return;
	}
	conn->protocol.deadline_ns = conn->nats->now_ns + duration_ns;
	/* A leaving connection goes as soon as it is quiet. */
	nats_conn_check_in(conn, conn->state == CONN_LEAVING ? QUIET_NS : duration_ns);
}

/* Begins a state that lasts at most `duration_ns`, and lets the parser and the closing continue. */
static void enter(struct rp_nats_conn *conn, enum conn_state state, uint64_t duration_ns)
{
	set_state(conn, state);
	set_deadline(conn, duration_ns);
	nats_resume(conn);
}

/* ---- Closing ---- */

/* A client that has sent nothing, such as the probe of a load balancer, has begun no handshake. */
static bool has_unfinished_handshake(const struct nats_conn_protocol *protocol)
{
	if (protocol->is_lent || protocol->handshake.is_waiting)
		return true;
	return protocol->handshake.steps > 0 && !rp_tls_open(protocol->tls);
}

/* Ends everything that needs the client's rights, and then the login. */
static void log_out(struct rp_nats_conn *conn)
{
	nats_pullers_close(conn, RP_QUEUE_CLOSE_CRASHED);
	/* The node drops the client, whose workers may still be running their jobs. */
	nats_jobs_end(conn, RP_QUEUE_CLOSE_EVICTED);
	nats_api_queue_clear(conn);
	nats_lanes_quit(conn);
	rp_tls_backlog_remove(&conn->nats->protocol.handshakes, &conn->protocol.handshake);
	rp_login_end(conn->protocol.login);
	conn->protocol.login = NULL;
	conn->client.rights = NULL;
}

void nats_conn_release_tls(struct rp_nats_conn *conn)
{
	struct nats_conn_protocol *protocol = &conn->protocol;
	struct rp_nats *nats = conn->nats;

	nats->config.release(nats->config.ctx, protocol->tls);
	protocol->tls = NULL;
	rp_buffer_put(protocol->sealed.buffer);
	protocol->sealed.buffer = NULL;
	nats_charge(conn, -(int64_t)protocol->tls_bytes);
}

/* Closes the socket. The TLS session follows, unless the session is lent. */
static void close_socket(struct rp_nats_conn *conn)
{
	struct nats_conn_protocol *protocol = &conn->protocol;

	protocol->ops->close(protocol->io);
	conn->nats->config.node->sockets--;
	conn->nats->budget -= RP_COST_SLOW_ITEM;
	if (protocol->tls && !protocol->is_lent)
		nats_conn_release_tls(conn);
}

void nats_conn_close(struct rp_nats_conn *conn)
{
	struct rp_nats_node *node = conn->nats->config.node;

	if (conn->state == CONN_CLOSED)
		return;
	if (has_unfinished_handshake(&conn->protocol))
		conn->nats->counters.handshakes_failed++;
	nats_output_end(conn);
	log_out(conn);
	nats_route_conn_stop(conn);
	nats_anonymous_remove(conn);
	if (conn->holdings[RP_NATS_LIMIT_CONNECTIONS].amount > 0) {
		nats_limit_give(conn, RP_NATS_LIMIT_CONNECTIONS, 1);
		node->by_source[conn->protocol.source_index]--;
		if (conn->protocol.ops->is_on_port)
			node->port_connections--;
	}
	close_socket(conn);
	nats_bytebuf_free(conn, &conn->protocol.input);
	nats_large_free(conn);
	nats_output_close(conn);
	/* This wakes the output, and nats_conn_write() then frees the struct. */
	enter(conn, CONN_CLOSED, 0);
	nats_work_conn_stop(conn);
}

void nats_conn_fail(struct rp_nats_conn *conn, uint64_t *counter, const char *error)
{
	if (conn->state >= CONN_FAILING)
		return;
	if (counter) {
		*counter += 1;
		NATS_WARN(conn->nats, "closing the connection from %s: %s", conn->client.address,
			error);
	}
	log_out(conn);
	nats_work_demote(conn);
	nats_send(conn, SPAN("-ERR '"));
	nats_send(conn, nats_span(error));
	nats_send(conn, SPAN("'\r\n"));
	enter(conn, CONN_FAILING, CLOSING_NS);
}

/* Ends the sessions of a client that has gone. */
static void end_lost_sessions(struct rp_nats_conn *conn)
{
	/* A client behind a broken network may still be running its jobs. */
	nats_jobs_end(
		conn, conn->protocol.has_timed_out ? RP_QUEUE_CLOSE_EVICTED : RP_QUEUE_CLOSE_LOST);
}

void nats_conn_part(struct rp_nats_conn *conn)
{
	if (conn->state >= CONN_PARTING) {
		/* The closing has begun already, and may have waited for the end of the input. */
		nats_wake_output(conn);
	} else if (conn->state < CONN_OPEN) {
		/* A client that has not logged in awaits no results. */
		nats_conn_close(conn);
	} else {
		/*
		 * The client takes no more messages, but still gets the results of its open
		 * commands.
		 */
		nats_pullers_close(conn, RP_QUEUE_CLOSE_CRASHED);
		end_lost_sessions(conn);
		enter(conn, CONN_PARTING, CLOSING_NS);
	}
}

/* ---- Announcements and lame-duck mode ---- */

/* Clients fail their handshake if an INFO arrives before the first PONG, so the INFO waits. */
static void update_info(struct rp_nats_conn *conn)
{
	if (conn->protocol.info_outdated && conn->protocol.pong_sent && conn->client.wants_info) {
		conn->protocol.info_outdated = false;
		conn->nats->budget -= RP_COST_SLOW_ITEM;
		nats_send_info(conn);
	}
}

void nats_conn_ping(struct rp_nats_conn *conn)
{
	nats_send(conn, SPAN("PONG\r\n"));
	conn->protocol.pong_sent = true;
	update_info(conn);
}

void nats_conn_pong(struct rp_nats_conn *conn)
{
	if (conn->protocol.informed_ns == RP_NEVER)
		conn->protocol.informed_ns = conn->nats->now_ns + REACTION_NS;
}

/* The client will reconnect to another node, and may ack its remaining messages there. */
static void evict(struct rp_nats_conn *conn)
{
	/* A planned stop must not leave a producer in doubt about a publish that is merely slow. */
	bool owes_results = conn->nats->settings.lame_duck && conn->commands.count > 0;

	nats_pullers_close(
		conn, conn->jetstream.unacked > 0 ? RP_QUEUE_CLOSE_EVICTED : RP_QUEUE_CLOSE_LEFT);
	nats_jobs_end(conn, RP_QUEUE_CLOSE_EVICTED);
	enter(conn, CONN_PARTING, owes_results ? CONFIRMING_NS : CLOSING_NS);
}

/* Stops the deliveries to a client, which then has some time to finish its work. */
static void start_leaving(struct rp_nats_conn *conn)
{
	enter(conn, CONN_LEAVING, LEAVING_NS);
	nats_pullers_wake(conn);
	nats_jobs_leave(conn);
	/* A slow or distant client looks quiet while its publish crosses the announcement. */
	if (conn->commands.has_used_pub) {
		conn->protocol.informed_ns = RP_NEVER;
		nats_send(conn, SPAN("PING\r\n"));
	}
}

void nats_conn_announce(struct rp_nats_conn *conn)
{
	bool lame_duck = conn->nats->settings.lame_duck;

	conn->protocol.info_outdated = true;
	/* A client that has not logged in has no work to finish. */
	if (conn->state < CONN_OPEN && lame_duck)
		nats_conn_close(conn);
	if (conn->state != CONN_OPEN)
		return;
	update_info(conn);
	nats_jobs_report_leader(conn);
	if (lame_duck)
		start_leaving(conn);
}

/* A client may send API requests and hang up without waiting for the responses. */
static bool has_left_api_requests(const struct rp_nats_conn *conn)
{
	bool has_requests = conn->jetstream.call || conn->commands.queued > 0;

	return has_requests && conn->protocol.input_ended;
}

static bool is_publishing(const struct rp_nats_conn *conn)
{
	return conn->nats->now_ns - conn->commands.published_ns < QUIET_NS;
}

/* Returns true if a leaving client would lose nothing if its connection ended now. */
static bool is_quiet(const struct rp_nats_conn *conn)
{
	if (conn->nats->now_ns < conn->protocol.informed_ns)
		return false;
	if (is_publishing(conn) || conn->commands.count > 0)
		return false;
	if (nats_conn_has_open_replies(conn) || nats_jobs_are_running(conn))
		return false;
	if (conn->jetstream.call || conn->jetstream.unacked > 0)
		return false;
	return nats_pullers_are_quiet(conn);
}

/* Ends or renews a state whose time is up. */
static void on_deadline(struct rp_nats_conn *conn)
{
	switch (conn->state) {
	case CONN_GREETED:
	case CONN_LOGGING_IN:
		nats_conn_fail(conn, &conn->nats->counters.refusals, "Authentication Timeout");
		break;
	case CONN_LEAVING:
		/*
		 * A busy client gets refusals first, so that none of its publishes stays
		 * unanswered.
		 */
		if (is_publishing(conn) || nats_jobs_are_running(conn))
			enter(conn, CONN_REFUSING, REFUSING_NS);
		else
			evict(conn);
		break;
	case CONN_REFUSING:
		/* Closing would fail the running jobs, so the state is renewed until they end. */
		if (nats_jobs_are_running(conn))
			enter(conn, CONN_REFUSING, REFUSING_NS);
		else
			evict(conn);
		break;
	case CONN_PARTING:
		/*
		 * The requests of a client that has hung up are still executed, unless the node is
		 * draining.
		 */
		if (has_left_api_requests(conn) && !conn->nats->settings.lame_duck)
			enter(conn, CONN_PARTING, CLOSING_NS);
		else
			nats_conn_close(conn);
		break;
	case CONN_FAILING:
		nats_conn_close(conn);
		break;
	case CONN_OPEN:
	case CONN_CLOSED:
		/* These states have no deadline. */
		break;
	}
}

void nats_conn_check(struct rp_nats_conn *conn)
{
	uint64_t deadline_ns = conn->protocol.deadline_ns;
	uint64_t now_ns = conn->nats->now_ns;
	bool is_alive = nats_liveness_check(conn);

	if (!is_alive) {
		/* Clients look for this text, and reconnect. */
		nats_conn_fail(conn, &conn->nats->counters.stale_clients, "Stale Connection");
		return;
	}
	/*
	 * The client has gone, but the end of its input lies behind a command that waits. The jobs
	 * of its sessions must not wait for that command.
	 */
	if (conn->state == CONN_OPEN && conn->output.has_ended && conn->work.is_paused)
		end_lost_sessions(conn);
	/* This node cannot serve a job session, so the connection leaves as in lame-duck mode. */
	if (conn->state == CONN_OPEN && conn->jobs.must_move) {
		start_leaving(conn);
		return;
	}
	if (now_ns >= deadline_ns) {
		on_deadline(conn);
		return;
	}
	/* No event reports that a client has become quiet, so the timer polls. */
	if (conn->state == CONN_LEAVING) {
		if (is_quiet(conn))
			evict(conn);
		else
			nats_conn_check_in(conn, QUIET_NS);
		return;
	}
	if (deadline_ns != RP_NEVER)
		nats_conn_check_in(conn, deadline_ns - now_ns);
}

/* ---- The login ---- */

void nats_conn_set_waiting(struct rp_nats_conn *conn, bool is_waiting)
{
	struct nats_conn_protocol *protocol = &conn->protocol;
	uint64_t now_ns = conn->nats->now_ns;

	/* A later state has a deadline of its own. */
	if (conn->state >= CONN_OPEN)
		return;
	if (is_waiting)
		rp_login_clock_stop(&protocol->login_clock, now_ns);
	else
		rp_login_clock_resume(&protocol->login_clock, now_ns);
	protocol->deadline_ns = rp_login_clock_deadline(&protocol->login_clock);
	nats_conn_check_in(conn, RP_MAX(protocol->deadline_ns, now_ns) - now_ns);
}

/*
 * Counts a connection that has logged in. Returns NULL, or the limit that forbids the connection.
 */
static const char *admit(struct rp_nats_conn *conn)
{
	static const char *const full[] = {
		[RP_NATS_BOUND_OPTION] = "maximum connections exceeded; raise nats.connections",
		[RP_NATS_BOUND_MEMORY] = "maximum connections exceeded; raise nats.memory_bytes",
		[RP_NATS_BOUND_FILES] =
			"maximum connections exceeded; raise the limit of the node on open files",
	};
	const struct rp_nats_settings *s = &conn->nats->settings;
	struct rp_nats_node *node = conn->nats->config.node;
	/* The users behind one address must not use up each other's connections. */
	uint64_t hash = rp_hash_u64(&node->hash_key, conn->client.source_id + conn->user->id);
	uint32_t index = hash % RP_NATS_SOURCES;
	/* Counting comes first, because other shards admit connections at the same time. */
	uint32_t same = node->by_source[index]++;

	if (same >= s->connections_per_address_max) {
		node->by_source[index]--;
		return "maximum connections exceeded for this address; raise nats.connections_per_address";
	}
	if (!nats_limit_take(conn, RP_NATS_LIMIT_CONNECTIONS, 1)) {
		node->by_source[index]--;
		return full[s->connections_bound];
	}
	conn->protocol.source_index = index;
	if (conn->protocol.ops->is_on_port)
		node->port_connections++;
	return NULL;
}

/* Opens a connection with valid credentials, unless a connection limit forbids that. */
static void on_logged_in(struct rp_nats_conn *conn)
{
	const char *limit;

	nats_user_log_in(conn);
	nats_work_log_in(conn);
	limit = admit(conn);
	if (limit) {
		nats_conn_fail(conn, &conn->nats->counters.refusals, limit);
		return;
	}
	conn->client.user = nats_public_hash(nats_span(rp_rights_user(conn->client.rights)));
	nats_anonymous_remove(conn);
	if (conn->protocol.ops->set_user)
		conn->protocol.ops->set_user(conn->protocol.io, conn->user->id);
	enter(conn, CONN_OPEN, 0);
	/* The time of the login is not the client's silence. The timer starts the checks. */
	nats_liveness_heard(conn);
	nats_conn_check_in(conn, RP_NS_PER_S);
	if (conn->client.verbose)
		nats_send(conn, SPAN("+OK\r\n"));
}

/* Ends whatever the client's new rights no longer permit. */
static void on_rights_changed(struct rp_nats_conn *conn, const struct rp_rights *earlier)
{
	nats_pullers_check_rights(conn);
	nats_inboxes_recheck(conn);
	nats_jobs_check_rights(conn, earlier);
}

/* Receives the result of the login, and every later change of the client's rights. */
static void on_login(
	void *ctx, enum rp_login_status status, struct rp_rights *rights, const char *reason)
{
	struct rp_nats_conn *conn = ctx;
	const struct rp_rights *earlier = conn->client.rights;

	conn->client.rights = rights;
	/* The control thread has logged the reason for a denial. Clients look for these texts. */
	if (status == RP_LOGIN_DENIED)
		nats_conn_fail(conn, /* counter= */ NULL, "Authorization Violation");
	else if (status == RP_LOGIN_EXPIRED)
		nats_conn_fail(conn, /* counter= */ NULL, "User Authentication Expired");
	else if (status != RP_LOGIN_OK)
		nats_conn_fail(conn, &conn->nats->counters.refusals, reason);
	else if (conn->state == CONN_LOGGING_IN)
		on_logged_in(conn);
	else
		on_rights_changed(conn, earlier);
}

/* Applies the options of CONNECT other than the credentials. The first three are on by default. */
static void read_options(struct nats_client *client, const json_t *options)
{
	client->verbose = !json_is_false(json_object_get(options, "verbose"));
	client->pedantic = !json_is_false(json_object_get(options, "pedantic"));
	client->echo = !json_is_false(json_object_get(options, "echo"));
	client->wants_headers = nats_flag(options, "headers");
	client->wants_no_responders = client->wants_headers && nats_flag(options, "no_responders");
	client->wants_info = nats_positive(options, "protocol") > 0;
}

/* Asks the control thread to check the credentials. */
static void begin_login(struct rp_nats_conn *conn, const json_t *options)
{
	struct rp_nats *nats = conn->nats;
	const struct rp_login_request request = {
		.user = nats_string(options, "user"),
		.password = nats_string(options, "pass"),
		.token = nats_string(options, "auth_token"),
		.certificate_cn = conn->protocol.tls ? rp_tls_peer_cn(conn->protocol.tls) : NULL,
		.address = conn->client.address,
		.source = conn->client.source,
		.loopback = conn->client.loopback,
		.has_lame_duck_mode = true,
	};

	nats_anonymous_begin(conn);
	nats_conn_set_waiting(conn, /* is_waiting= */ true);
	conn->protocol.login = rp_login_begin(
		nats->config.auth, &request, nats->config.login_home, on_login, conn);
	if (conn->protocol.login)
		set_state(conn, CONN_LOGGING_IN);
	else
		nats_conn_fail(
			conn, &nats->counters.refusals, "too many logins are waiting; retry");
}

void nats_conn_log_in(struct rp_nats_conn *conn, struct rp_span text)
{
	json_t *options = nats_json_parse(text, LINE_BYTES_MAX);

	conn->nats->budget -= RP_COST_SLOW_ITEM + rp_cost_parse(text.length);
	read_options(&conn->client, options);
	if (json_is_object(options))
		begin_login(conn, options);
	else
		nats_conn_fail(conn, &conn->nats->counters.protocol_errors,
			"Parser Error: CONNECT needs a JSON object");
	json_decref(options);
}

void nats_displace_anonymous(struct rp_nats *nats, const char *cause)
{
	struct rp_nats_conn *victim = nats_anonymous_victim(nats);

	nats->counters.refusals++;
	NATS_WARN(nats, "%s; closing the connection from %s, which has not logged in", cause,
		victim->client.address);
	nats_conn_close(victim);
}

void nats_conn_start(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;
	uint64_t random[2] = {rp_rand_u64(&nats->rand), rp_rand_u64(&nats->rand)};

	if (nats_anonymous_is_full(nats))
		nats_displace_anonymous(nats, "too many connections have not logged in");
	nats_anonymous_add(conn);
	nats->config.node->sockets++;
	/* The UUIDs under which the client consumes from queues are derived from this one. */
	memcpy(conn->client.uuid, random, RP_UUID_BYTES);
	RP_ASSERT(conn->state == CONN_GREETED);
	rp_login_clock_start(&conn->protocol.login_clock, LOGIN_NS, nats->now_ns);
	set_deadline(conn, LOGIN_NS);
	nats_send_info(conn);
	/* The greeting precedes TLS, so nats-py takes the peers only from a later INFO. */
	conn->protocol.info_outdated = conn->client.uses_tls;
}
