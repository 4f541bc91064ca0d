/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The connection of one entry to PostgreSQL, using libpq's non-blocking interface.
 *
 * The entry tries the addresses of hosts.c in order, until a server accepts the connection and is
 * writable. The connection then runs the transactions of transaction.c, one at a time. An error
 * that makes the entry wait also closes the connection, so each retry finds the current primary.
 * enum pg_state lists the states.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include <libpq-fe.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <modules/sinks/postgres/connection_priv.h>
#include <modules/sinks/postgres/hosts_priv.h>
#include <modules/sinks/postgres/transaction_priv.h>
#include <modules/sinks/postgres/value_priv.h>

/**
 * The connection counts as lost after this long without a response. The value exceeds the
 * statement_timeout of a transaction.
 */
#define RESPONSE_TIMEOUT_NS (60 * RP_NS_PER_S)

static void connect_next(struct pg_entry *e);
static void on_readable(struct pg_entry *e);

static void watch(struct pg_entry *e, uint32_t events)
{
	int fd = PQsocket(e->conn);

	if (e->watch.loop && e->watch.fd != fd)
		rp_loop_fd_remove(&e->watch);
	if (e->watch.loop)
		rp_loop_fd_modify(&e->watch, events);
	else if (fd >= 0)
		RP_ASSERT(rp_loop_fd_add(e->p->loop, &e->watch, fd, events) == 0);
}

bool rp_postgres_url_is_valid(const char *url)
{
	PQconninfoOption *options = PQconninfoParse(url, NULL);
	bool valid = options != NULL;

	/*
	 * If the password contains an unencoded '@' or '/', a part of the password ends up in these
	 * fields.
	 */
	for (const PQconninfoOption *o = options; valid && o->keyword; o++) {
		if (o->val && o->val[0] != '\0' && strcmp(o->keyword, "host") == 0)
			valid = o->val[0] == '/' || strchr(o->val + 1, '@') == NULL;
		else if (o->val && strcmp(o->keyword, "port") == 0)
			valid = o->val[strspn(o->val, "0123456789,")] == '\0';
		else if (o->val && strcmp(o->keyword, "dbname") == 0)
			valid = !strchr(o->val, '@') || !strstr(url, "://") || !strstr(url, o->val);
	}
	PQconninfoFree(options);
	return valid;
}

/* ---- Closing ---- */

/* Closes the connection, and keeps the list of addresses. */
static void disconnect(struct pg_entry *e)
{
	pg_txn_abandon(e);
	rp_loop_fd_remove(&e->watch);
	rp_loop_timer_cancel(&e->watchdog);
	rp_loop_task_cancel(&e->confirmed);
	PQfinish(e->conn);
	e->conn = NULL;
	e->state = PG_IDLE;
}

void pg_conn_drop(struct pg_entry *e)
{
	disconnect(e);
	pg_hosts_free(e->hosts);
	e->hosts = NULL;
	e->outdated = false;
	e->host_errors[0] = '\0';
	pg_statement_forget(e);
}

/* Closes the connection, and starts the entry's backoff. */
static void back_off(struct pg_entry *e, const char *why)
{
	pg_entry_failed(e, why, pg_error_is_missing_column(e->txn.sqlstate));
	e->txn.sqlstate[0] = '\0';
	pg_conn_drop(e);
}

/* Gives up the current address, and tries the next one. */
static void host_failed(struct pg_entry *e, const char *why)
{
	size_t length = strlen(e->host_errors);

	snprintf(e->host_errors + length, sizeof(e->host_errors) - length, "%s%.*s",
		length > 0 ? "; " : "", (int)strcspn(why, "\r\n"), why);
	if (e->outdated || !pg_hosts_has_next(e->hosts)) {
		back_off(e, e->host_errors);
		return;
	}
	disconnect(e);
	connect_next(e);
}

/* Handles a connection that was refused, is lost or has timed out. */
static void connection_failed(struct pg_entry *e, const char *why)
{
	e->p->counters.connects_failed++;
	if (e->state >= PG_WRITING)
		e->p->counters.retries++;
	if (e->state < PG_READY)
		host_failed(e, why);
	else
		back_off(e, why);
}

static void libpq_failed(struct pg_entry *e)
{
	const char *why = PQerrorMessage(e->conn);

	connection_failed(e, why[0] ? why : "the connection was lost");
}

static void on_watchdog(void *ctx)
{
	struct pg_entry *e = ctx;
	char why[PG_ERROR_SIZE];

	/* libpq also reads while it sends, so a response can have come without an event. */
	if (e->state == PG_WRITING && !PQisBusy(e->conn)) {
		on_readable(e);
		return;
	}
	snprintf(why, sizeof(why), "the server at %s, port %s, has not responded in time",
		PQhost(e->conn), PQport(e->conn));
	connection_failed(e, why);
}

/* ---- Transactions ---- */

/*
 * Enters `state` to wait for a command's results. `sent` is the result of the PQsend call.
 *
 * A pooler keeps its clients waiting while its server is gone. The first response of the eviction
 * and of a transaction, which needs no work, therefore gets only the time of a connection attempt.
 */
static void command_begin(struct pg_entry *e, enum pg_state state, int sent)
{
	bool needs_session = state == PG_EVICTING || state == PG_WRITING;

	e->state = state;
	if (!sent) {
		libpq_failed(e);
		return;
	}
	rp_loop_timer_in(e->p->loop, &e->watchdog,
		needs_session ? pg_hosts_timeout_ns(e->hosts) : RESPONSE_TIMEOUT_NS);
	watch(e, PQflush(e->conn) == 1 ? EPOLLIN | EPOLLOUT : EPOLLIN);
}

/* Begins a transaction with the waiting values, if the entry may write. */
static void send_next(struct pg_entry *e)
{
	int count;

	if (e->outdated) {
		pg_conn_drop(e);
		pg_schedule(e->p);
		return;
	}
	if (!pg_entry_may_write(e) || e->next_ns > pg_now_ns(e->p))
		return;
	count = pg_txn_begin(e);
	if (count != 0)
		command_begin(e, PG_WRITING, count > 0);
}

static void commit(struct pg_entry *e)
{
	command_begin(e, PG_COMMITTING, PQsendQuery(e->conn, "commit"));
}

/* Commits if the node still leads in the term in which it has got the values. */
static void on_confirmed(void *ctx)
{
	struct pg_entry *e = ctx;

	if (pg_entry_may_write(e))
		commit(e);
	else
		pg_conn_drop(e);
}

void rp_postgres_confirmed(struct rp_postgres *p, unsigned entry, const char *error)
{
	struct pg_entry *e = &p->entries[entry];
	char why[PG_ERROR_SIZE];

	/* Only the last request was made after the current transaction had got its lock. */
	e->confirmations--;
	if (e->confirmations > 0 || e->state != PG_CONFIRMING)
		return;
	if (!error) {
		rp_loop_task_post(p->loop, &e->confirmed);
		return;
	}
	snprintf(why, sizeof(why), "cannot confirm that this node is the Raft leader: %s", error);
	back_off(e, why);
}

/* Ends the transaction after the last result of its pipeline. */
static void pipeline_end(struct pg_entry *e)
{
	if (!PQexitPipelineMode(e->conn)) {
		libpq_failed(e);
	} else if (!pg_txn_may_commit(e)) {
		command_begin(e, PG_ROLLING_BACK, PQsendQuery(e->conn, "rollback"));
	} else if (e->exclusive) {
		e->state = PG_CONFIRMING;
		e->confirmations++;
		e->p->confirm(e->p->ctx, e->index);
	} else {
		commit(e);
	}
}

/* Advances the state after the last result of the eviction, a commit or a rollback. */
static void command_end(struct pg_entry *e)
{
	enum pg_state was = e->state;
	enum pg_next next = PG_NEXT_CONTINUE;

	rp_loop_timer_cancel(&e->watchdog);
	e->state = PG_READY;
	if (was != PG_EVICTING)
		next = pg_txn_end(e, was == PG_COMMITTING);
	switch (next) {
	case PG_NEXT_CONTINUE:
		if (was != PG_EVICTING)
			e->host_errors[0] = '\0';
		send_next(e);
		break;
	case PG_NEXT_WAIT:
		back_off(e, e->txn.error);
		break;
	case PG_NEXT_OTHER_HOST:
		host_failed(e, e->txn.error);
		break;
	}
}

static bool awaits_results(const struct pg_entry *e)
{
	return e->state != PG_READY && e->state != PG_CONFIRMING;
}

/*
 * Processes and frees one result; NULL follows the results of each command. Returns true if the
 * state has changed.
 */
static bool result_take(struct pg_entry *e, PGresult *r)
{
	bool is_pipeline = e->state == PG_WRITING;
	bool is_last = is_pipeline ? r && PQresultStatus(r) == PGRES_PIPELINE_SYNC : !r;

	/* A failed eviction stops nothing: a lock that remains shows as a timeout. */
	if (r && !is_last && (is_pipeline || e->state == PG_COMMITTING))
		pg_txn_result(e, r);
	PQclear(r);
	if (PQstatus(e->conn) != CONNECTION_OK) {
		libpq_failed(e);
		return true;
	}
	if (is_last && is_pipeline)
		pipeline_end(e);
	else if (is_last)
		command_end(e);
	return is_last;
}

static void on_readable(struct pg_entry *e)
{
	if (!PQconsumeInput(e->conn) || PQstatus(e->conn) != CONNECTION_OK) {
		libpq_failed(e);
		return;
	}
	if (e->state == PG_WRITING)
		rp_loop_timer_in(e->p->loop, &e->watchdog, RESPONSE_TIMEOUT_NS);
	while (awaits_results(e) && !PQisBusy(e->conn)) {
		if (result_take(e, PQgetResult(e->conn)))
			return;
	}
}

/* ---- Connecting ---- */

static void connected(struct pg_entry *e)
{
	char *sql;

	/* A former leader must not evict its successor. */
	if (e->exclusive && !pg_entry_may_write(e)) {
		pg_conn_drop(e);
		return;
	}
	e->p->counters.connects++;
	PQsetnonblocking(e->conn, 1);
	sql = pg_txn_eviction(e);
	command_begin(e, PG_EVICTING, PQsendQuery(e->conn, sql));
	free(sql);
}

static void connect_step(struct pg_entry *e)
{
	switch (PQconnectPoll(e->conn)) {
	case PGRES_POLLING_READING:
		watch(e, EPOLLIN);
		return;
	case PGRES_POLLING_WRITING:
		watch(e, EPOLLOUT);
		return;
	case PGRES_POLLING_OK:
		connected(e);
		return;
	case PGRES_POLLING_FAILED:
	case PGRES_POLLING_ACTIVE:
		break;
	}
	libpq_failed(e);
}

static void on_event(void *ctx, uint32_t events)
{
	struct pg_entry *e = ctx;

	if (e->state == PG_CONNECTING) {
		/* libpq may close the socket and open another with the same descriptor number. */
		rp_loop_fd_remove(&e->watch);
		connect_step(e);
		return;
	}
	if (events & EPOLLOUT) {
		int left = PQflush(e->conn);

		if (left < 0) {
			libpq_failed(e);
			return;
		}
		watch(e, left == 1 ? EPOLLIN | EPOLLOUT : EPOLLIN);
	}
	if (events & (EPOLLIN | EPOLLERR | EPOLLHUP))
		on_readable(e);
}

/* Discards the server's notices, which libpq would print on stderr. */
static void on_notice(void *ctx, const PGresult *r)
{
}

static void connect_next(struct pg_entry *e)
{
	e->state = PG_CONNECTING;
	e->conn = pg_hosts_connect(e->hosts);
	if (PQstatus(e->conn) == CONNECTION_BAD) {
		libpq_failed(e);
		return;
	}
	PQsetNoticeReceiver(e->conn, on_notice, NULL);
	rp_loop_timer_in(e->p->loop, &e->watchdog, pg_hosts_timeout_ns(e->hosts));
	watch(e, EPOLLOUT);
}

static void on_looked_up(void *ctx)
{
	struct pg_entry *e = ctx;

	if (pg_hosts_has_next(e->hosts))
		connect_next(e);
	else
		connection_failed(e, "cannot resolve the host name");
}

void pg_conn_init(struct pg_entry *e)
{
	rp_loop_fd_setup(&e->watch, on_event, e);
	rp_loop_timer_setup(&e->watchdog, on_watchdog, e);
	rp_loop_task_setup(&e->confirmed, on_confirmed, e);
}

void pg_conn_run(struct pg_entry *e)
{
	if (e->state == PG_IDLE) {
		e->state = PG_CONNECTING;
		e->hosts = pg_hosts_new(e->p->loop, e->p->url, on_looked_up, e);
	} else if (e->state == PG_READY) {
		send_next(e);
	}
}
