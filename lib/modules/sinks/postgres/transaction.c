/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Writes a group of values in one transaction, and decides what follows from an error; see
 * transaction_priv.h.
 *
 * Each transaction first takes the advisory lock of its entry. The lock is exclusive if only the
 * Raft leader may write, and is then a fence: the leader confirms its leadership after it has got
 * the lock, and commits only then. A successor is elected later than that confirmation, so the
 * successor gets the lock only after this transaction has ended, however late the commit arrives.
 * All other entries share their lock, which then only marks the transaction for an eviction.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include <base/util/alloc.h>
#include <base/util/fnv.h>
#include <modules/sinks/postgres/transaction_priv.h>
#include <modules/sinks/postgres/value_priv.h>

/** The first key of the advisory locks, which spells "rpst". */
#define LOCK_CLASS "1919972212"
/**
 * The format takes the suffix of the lock's function, and the second key of the lock. Each value of
 * synchronous_commit but `off` waits for the disk, and stays as it is.
 */
#define SETUP                                                                           \
	"select set_config('statement_timeout', '50s', true), "                         \
	"set_config('lock_timeout', '10s', true), "                                     \
	"set_config('idle_in_transaction_session_timeout', '20s', true), "              \
	"set_config('synchronous_commit', "                                             \
	"coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'on'), true), " \
	"pg_advisory_xact_lock%s(" LOCK_CLASS ", %u)"
/** The commands before the first value: "begin" and SETUP. */
#define SETUP_COMMANDS 2
/**
 * Ends the sessions that hold the entry's lock and make no progress. A session that works is left
 * alone, because a pooler could give that session to an application before the signal arrives.
 * The format takes the second key of the lock.
 */
#define EVICTION                                                                             \
	"select pg_terminate_backend(pid) from pg_locks join pg_stat_activity using (pid) "  \
	"where locktype = 'advisory' and classid = " LOCK_CLASS " and objid = %u and "       \
	"objsubid = 2 and granted and datname = current_database() and "                     \
	"(mode = 'ExclusiveLock' or wait_event = 'ClientRead') and pid <> pg_backend_pid() " \
	"and state_change < now() - interval '2 s'"

static unsigned lock_key(const struct pg_entry *e)
{
	uint64_t hash = rp_fnv1a(RP_FNV1A_BASIS, e->spec.event, strlen(e->spec.event));

	return rp_fnv1a(hash, e->spec.table, strlen(e->spec.table)) & INT32_MAX;
}

char *pg_txn_eviction(const struct pg_entry *e)
{
	return rp_format(EVICTION, lock_key(e));
}

/* ---- Sending ---- */

/** A pipeline that is being queued. */
struct pipeline {
	struct pg_entry *e;
	uint32_t commands;
	bool has_failed;
	char *prepared; /**< The text of the unnamed prepared statement, or NULL. */
};

/* Counts a command. `sent` is the result of the PQsend call. */
static void pipeline_add(struct pipeline *p, int sent)
{
	p->commands++;
	p->has_failed |= !sent;
}

static void pipeline_query(struct pipeline *p, const char *sql)
{
	pipeline_add(p, PQsendQueryParams(p->e->conn, sql, 0, NULL, NULL, NULL, NULL, 0));
}

static void pipeline_open(struct pipeline *p)
{
	char *setup = rp_format(SETUP, p->e->exclusive ? "" : "_shared", lock_key(p->e));

	p->has_failed = !PQenterPipelineMode(p->e->conn);
	pipeline_query(p, "begin");
	/* The server would otherwise show no sign of life until the end of the pipeline. */
	p->has_failed |= !PQsendFlushRequest(p->e->conn);
	pipeline_query(p, setup);
	free(setup);
}

/* Consecutive values with the same fields share a statement, which the server parses once. */
static void on_statement(void *ctx, const char *sql, const char *json)
{
	struct pipeline *p = ctx;

	if (p->commands == 0)
		pipeline_open(p);
	if (!p->prepared || strcmp(p->prepared, sql) != 0) {
		free(p->prepared);
		p->prepared = rp_format("%s", sql);
		pipeline_add(p, PQsendPrepare(p->e->conn, "", sql, 1, NULL));
	}
	pipeline_add(p, PQsendQueryPrepared(p->e->conn, "", 1, &json, NULL, NULL, 0));
}

/*
 * Adds a value to the pipeline. Returns false if the value was empty or invalid, and is finished.
 */
static bool pipeline_value(struct pipeline *p, struct pg_value *v)
{
	struct pg_txn *t = &p->e->txn;
	char why[PG_ERROR_SIZE];

	switch (pg_statements(v, on_statement, p, why)) {
	case PG_SHAPE_EMPTY:
		pg_value_empty(v);
		return false;
	case PG_SHAPE_BAD:
		pg_value_refuse(v, why);
		return false;
	case PG_SHAPE_OK:
		break;
	}
	v->is_sent = true;
	v->rows = 0;
	v->commands_end = p->commands;
	t->values[t->count++] = v;
	return true;
}

static void suspicions_clear(struct pg_entry *e)
{
	struct rp_list *n;

	rp_list_foreach (n, &e->values)
		rp_list_entry(n, struct pg_value, node)->suspicion = RP_SINK_UNSUSPECTED;
}

int pg_txn_begin(struct pg_entry *e)
{
	struct pipeline p = {.e = e};
	struct pg_txn *t = &e->txn;
	struct rp_list *n, *next;
	size_t bytes = 0;

	*t = (struct pg_txn){0};
	rp_list_foreach_safe (n, next, &e->values) {
		struct pg_value *v = rp_list_entry(n, struct pg_value, node);

		if (!pg_value_is_ours(v) ||
			(e->probes_left > 0 && v->suspicion != RP_SINK_UNSUSPECTED))
			continue;
		if (!pipeline_value(&p, v))
			continue;
		bytes += v->length;
		if (e->probes_left > 0 || v->ends_group)
			break;
		if (t->count == PG_GROUP_MAX || bytes >= PG_GROUP_BYTES)
			break;
	}
	free(p.prepared);
	if (t->count == 0 && e->probes_left > 0) {
		/* All values have failed, so the next round of probes begins at the front again. */
		suspicions_clear(e);
		pg_entry_failed(e, e->suspect_error, true);
	}
	if (t->count == 0)
		return 0;
	/* A probe is rolled back, so its deferred constraints and triggers must run now. */
	if (e->probes_left > 0)
		pipeline_query(&p, "set constraints all immediate");
	pipeline_add(&p, PQpipelineSync(e->conn));
	return p.has_failed ? -EIO : (int)t->count;
}

/* ---- Results ---- */

void pg_txn_result(struct pg_entry *e, const PGresult *r)
{
	struct pg_txn *t = &e->txn;
	ExecStatusType status = PQresultStatus(r);

	/* The server skips the commands after an error. */
	if (t->error[0])
		return;
	if (status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK) {
		const char *code = PQresultErrorField(r, PG_DIAG_SQLSTATE);

		snprintf(t->sqlstate, sizeof(t->sqlstate), "%s", code ?: "");
		snprintf(t->error, sizeof(t->error), "%s: %s", code ?: "no response",
			PQresultErrorField(r, PG_DIAG_MESSAGE_PRIMARY) ?: PQresultErrorMessage(r));
		return;
	}
	t->commands_done++;
	if (t->values_done < t->count) {
		struct pg_value *v = t->values[t->values_done];
		char *tag = PQcmdStatus((PGresult *)r);

		/* The tag of an insert does not count the row that its UPDATE has changed. */
		if (strncmp(tag, "INSERT", strlen("INSERT")) == 0)
			v->rows += v->updates_first
					   ? 1
					   : strtoull(PQcmdTuples((PGresult *)r), NULL, 10);
		t->values_done += t->commands_done == v->commands_end;
	}
}

bool pg_txn_may_commit(const struct pg_entry *e)
{
	/* After the end of a consumer, another node may already have written newer values. */
	return !e->txn.error[0] && e->probes_left == 0 && pg_value_has_source(e->txn.values[0]);
}

/* ---- Outcomes ---- */

static void group_split(struct pg_txn *t)
{
	for (unsigned i = 0; i < t->count; i++)
		t->values[i]->ends_group = true;
}

static void group_release(struct pg_txn *t)
{
	for (unsigned i = 0; i < t->count; i++)
		t->values[i]->is_sent = false;
}

void pg_txn_abandon(struct pg_entry *e)
{
	/* The group has not committed, and may have been too slow for the timeouts as a whole. */
	if (e->state == PG_WRITING)
		group_split(&e->txn);
	if (e->state >= PG_WRITING)
		group_release(&e->txn);
	e->probes_left = 0;
}

static enum pg_next wait_for_server(struct pg_entry *e)
{
	e->p->counters.retries++;
	return pg_error_is_read_only(e->txn.sqlstate) ? PG_NEXT_OTHER_HOST : PG_NEXT_WAIT;
}

/*
 * An upsert checks the row that it would insert even if the key exists, so a value that omits a
 * NOT NULL column fails. Returns true if the value gets another attempt, which updates first.
 */
static bool retries_as_update(struct pg_value *v, const char *sqlstate)
{
	if (!pg_error_may_be_omission(sqlstate))
		return false;
	pg_statements_update_first(v, !v->updates_first);
	return !v->updates_first;
}

/* Handles the error of a value that was the first of its transaction. */
static enum pg_next value_failed(struct pg_value *v, enum pg_blame blame)
{
	struct pg_entry *e = v->e;

	if (blame == PG_BLAME_SERVER)
		return wait_for_server(e);
	if (blame == PG_BLAME_VALUE || v->suspicion == RP_SINK_ACCUSED) {
		pg_value_refuse(v, e->txn.error);
		return PG_NEXT_CONTINUE;
	}
	e->p->counters.retries++;
	v->suspicion = RP_SINK_SUSPECTED;
	v->ends_group = true;
	e->probes_left = RP_SINK_PROBES_MAX;
	snprintf(e->suspect_error, sizeof(e->suspect_error), "%s", e->txn.error);
	return PG_NEXT_CONTINUE;
}

static enum pg_next probe_failed(struct pg_value *v, enum pg_blame blame)
{
	struct pg_entry *e = v->e;

	v->suspicion = RP_SINK_SUSPECTED;
	if (blame == PG_BLAME_SERVER)
		return wait_for_server(e);
	if (--e->probes_left == 0)
		pg_entry_failed(e, e->suspect_error, true);
	return PG_NEXT_CONTINUE;
}

static void probe_succeeded(struct pg_value *probe)
{
	struct pg_entry *e = probe->e;

	for (struct rp_list *n = e->values.next; n != &probe->node; n = n->next)
		rp_list_entry(n, struct pg_value, node)->suspicion = RP_SINK_ACCUSED;
	e->probes_left = 0;
}

static enum pg_next group_failed(struct pg_entry *e)
{
	struct pg_txn *t = &e->txn;
	enum pg_blame blame = pg_error_blame(t->sqlstate);
	bool is_at_commit = t->values_done == t->count;

	if (t->commands_done < SETUP_COMMANDS || (is_at_commit && blame == PG_BLAME_SERVER))
		return wait_for_server(e);
	if (is_at_commit && t->count > 1) {
		/* A deferred constraint does not say which value has violated it. */
		group_split(t);
		return PG_NEXT_CONTINUE;
	}
	if (!is_at_commit && t->values_done > 0) {
		/* The earlier values commit first, and the failing value then leads a group. */
		t->values[t->values_done - 1]->ends_group = true;
		return PG_NEXT_CONTINUE;
	}
	if (retries_as_update(t->values[0], t->sqlstate))
		return PG_NEXT_CONTINUE;
	if (e->probes_left > 0)
		return probe_failed(t->values[0], blame);
	return value_failed(t->values[0], blame);
}

enum pg_next pg_txn_end(struct pg_entry *e, bool has_tried_commit)
{
	struct pg_txn *t = &e->txn;

	group_release(t);
	if (t->error[0])
		return group_failed(e);
	if (e->probes_left > 0)
		probe_succeeded(t->values[0]);
	if (!has_tried_commit)
		return PG_NEXT_CONTINUE;
	/* The failure was a general one, so it says nothing about the other values. */
	if (t->values[0]->suspicion != RP_SINK_UNSUSPECTED)
		suspicions_clear(e);
	for (unsigned i = 0; i < t->count; i++)
		pg_value_done(t->values[i], t->values[i]->rows);
	return PG_NEXT_CONTINUE;
}
