/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the PostgreSQL sink, and its helpers that do no I/O. A sink has entries, and an
 * entry has a connection and a backlog of values.
 *
 * All functions run on the thread of the event loop.
 */

#include <base/util/list.h>
#include <base/loop/loop.h>
#include <modules/sinks/postgres/postgres.h>

struct pg_conn; /* libpq's PGconn */

#define PG_COLUMNS_MAX 16 /* Maximum key columns of an entry. */
#define PG_ERROR_SIZE 256
/** The size of an entry's error, which may have a part for each host. */
#define PG_ENTRY_ERROR_SIZE 512
/** Limits of the group of values in one transaction. The last value may exceed the byte limit. */
#define PG_GROUP_MAX 128
#define PG_GROUP_BYTES (1u << 20)
#define PG_UPDATE_FIELD_SETS 64

/** A parsed entry of the option postgres.upsert. */
struct pg_spec {
	bool is_prefix;
	char *event, *table; /**< The queue name or key prefix, and the quoted "schema"."table". */
	char *parking;	     /**< For a key prefix: the name of the parking queue. */
	char *key[PG_COLUMNS_MAX];
	unsigned key_count;
};

/**
 * The state of a connection. The order matters: states from PG_READY on are connected, and states
 * from PG_WRITING on have an open transaction.
 */
enum pg_state {
	PG_IDLE, /**< Not connected. */
	PG_CONNECTING,
	PG_EVICTING, /**< Running the query of pg_txn_eviction(). */
	PG_READY,
	PG_WRITING,    /**< Running the pipeline of a transaction. */
	PG_CONFIRMING, /**< Waiting for rp_postgres_confirmed(). */
	PG_COMMITTING,
	PG_ROLLING_BACK,
};

enum pg_value_state {
	PG_VALUE_PENDING,
	PG_VALUE_ACKED,	  /**< Committed or dead-lettered; the ack is outstanding. */
	PG_VALUE_REFUSED, /**< The put to the dead-letter or parking queue is outstanding. */
};

/** A queue's message or a key's value that the sink has to write. */
struct pg_value {
	struct rp_list node; /**< In pg_entry.values or .settling. */
	struct pg_entry *e;
	enum pg_value_state state;
	/** Incremented for each consumer, to recognise the values of earlier consumers. */
	uint64_t generation, retry_ns;
	uint64_t message_id; /**< For the value of a key, the revision of rp_postgres_put(). */
	bool in_progress;    /**< A callback from the host is outstanding. */
	bool withdrawn;
	bool is_confined; /**< See rp_postgres_put(). */
	bool is_sent;	  /**< The value is in the open transaction. */
	bool ends_group;  /**< No later value may share the value's transaction. */
	enum rp_sink_suspicion suspicion;
	/* These fields describe the value's last attempt. */
	bool updates_first;    /**< See pg_statements_update_first(). */
	uint32_t field_hash;   /**< A hash of the field names; never 0. */
	uint32_t commands_end; /**< The commands of the pipeline up to the value's last one. */
	uint64_t rows;	       /**< Rows changed. */
	uint32_t attempt;
	char error[PG_ERROR_SIZE];
	size_t name_length, length;
	uint8_t *value; /**< NUL-terminated; stored after `name`. */
	uint8_t name[]; /**< The message key, or the etcd key. */
};

/** The open transaction of an entry, or its last one. */
struct pg_txn {
	struct pg_value *values[PG_GROUP_MAX]; /**< They stay in the backlog, oldest first. */
	unsigned count;
	unsigned values_done, commands_done;	/**< Those that have succeeded. */
	char sqlstate[6], error[PG_ERROR_SIZE]; /**< The first error, or "". */
};

/** One source and its table, with the backlog of values and the connection. */
struct pg_entry {
	struct rp_postgres *p;
	unsigned index;
	struct pg_spec spec;
	/** This node is responsible for the entry's queue. */
	bool on;
	bool exclusive; /**< See rp_postgres_lead(). */
	bool outdated;	/**< The connection was made with an earlier URL. */
	void *consumer;
	uint64_t generation;
	struct rp_list values;	 /**< The backlog, oldest first. */
	struct rp_list settling; /**< Values that wait for their ack or dead letter. */
	uint32_t value_count;
	/** rp_postgres_has_space() returned false, and the owner waits for the callback. */
	bool backpressured;
	enum pg_state state;
	struct pg_hosts *hosts;		       /**< NULL in PG_IDLE. */
	char host_errors[PG_ENTRY_ERROR_SIZE]; /**< Why the earlier addresses were given up. */
	struct pg_conn *conn;
	struct rp_loop_fd watch;
	struct rp_loop_timer watchdog;
	struct pg_txn txn;
	unsigned confirmations; /**< The unanswered calls of rp_postgres_config.confirm. */
	struct rp_loop_task confirmed;
	/** While this is above 0, each transaction is a probe; see enum rp_sink_suspicion. */
	unsigned probes_left;
	char suspect_error[PG_ERROR_SIZE]; /**< The error that has caused the probes. */
	/* The last statement built, cached for objects with the same fields. */
	struct json_t *last_fields;
	bool last_updates_first;
	char *last_sql;
	/** The hashes of the values that update first, each at its remainder. */
	uint32_t update_field_hashes[PG_UPDATE_FIELD_SETS];
	uint32_t failures;
	/** End of the backoff. */
	uint64_t next_ns;
	char error[PG_ENTRY_ERROR_SIZE];
	bool may_blame_value; /**< See rp_postgres_state. */
};

/** The sink. */
struct rp_postgres {
	struct rp_loop *loop;
	const struct rp_sink_host *host;
	char *url, *dead_letter;
	void (*on_space)(void *ctx, unsigned entry);
	bool (*leads)(void *ctx);
	void (*confirm)(void *ctx, unsigned entry);
	void *ctx;
	bool paused;
	struct pg_entry entries[RP_POSTGRES_ENTRIES_MAX];
	unsigned entry_count;
	struct rp_loop_timer timer;
	struct rp_loop_task task;
	struct rp_postgres_counters counters;
};

/** Returns true if an entry may connect and start transactions. */
static inline bool pg_entry_may_write(const struct pg_entry *e)
{
	return e->exclusive ? e->p->leads(e->p->ctx) : !e->p->paused;
}

/**
 * Parses the option postgres.upsert, and appends the entries of the parking queues. The caller
 * frees each result with pg_spec_free().
 *
 * @return The number of entries, or -EINVAL with a message in `error`.
 */
int pg_specs_parse(const char *text, const char *dead_letter,
	struct pg_spec specs[RP_POSTGRES_ENTRIES_MAX], char *error, size_t error_size);

/** Frees the strings of a parsed entry and clears the struct. */
void pg_spec_free(struct pg_spec *s);

/**
 * Encloses an SQL identifier in double quotes, and doubles the quotes inside. Returns a
 * NUL-terminated string that the caller frees; never NULL.
 */
char *pg_quote(struct rp_span name);

/** The result of checking the structure of a value. */
enum pg_shape {
	PG_SHAPE_OK,
	PG_SHAPE_EMPTY, /**< An empty array. */
	PG_SHAPE_BAD,	/**< Not an object or an array of objects, or a field cannot be a column. */
};

/** Receives a statement and its parameter, a JSON array. Both are valid only during the call. */
typedef void (*pg_statement_fn)(void *ctx, const char *sql, const char *json);

/**
 * Builds the upserts for a value: one for each run of objects with the same fields, so that no
 * statement names a column that an object omits.
 *
 * @param fn Called for each statement in order, and only if the result is PG_SHAPE_OK.
 * @param error Receives a message on PG_SHAPE_BAD.
 */
enum pg_shape pg_statements(
	struct pg_value *v, pg_statement_fn fn, void *ctx, char error[PG_ERROR_SIZE]);

/**
 * Chooses the statement for all values with the fields of `v`, which has been through
 * pg_statements(). If `on`, each object updates its row, and is inserted only if no row matches.
 */
void pg_statements_update_first(const struct pg_value *v, bool on);

/** Frees the cached text of the last statement. */
void pg_statement_forget(struct pg_entry *e);

/** The cause that an SQLSTATE stands for. */
enum pg_blame {
	PG_BLAME_VALUE,	 /**< A retry cannot succeed, so the value is refused. */
	PG_BLAME_SERVER, /**< The entry waits, and keeps the order. */
	PG_BLAME_EITHER, /**< Probes decide; see enum rp_sink_suspicion. */
};

/** Classifies an SQLSTATE, which is "" for an error of libpq. */
enum pg_blame pg_error_blame(const char *sqlstate);

/** Returns true if a column that the value omits may have violated a constraint or a policy. */
bool pg_error_may_be_omission(const char *sqlstate);

/** Returns true if the server accepts no writes, as a standby does. */
bool pg_error_is_read_only(const char *sqlstate);

/** Returns true if the table lacks a column that the value names. */
bool pg_error_is_missing_column(const char *sqlstate);

/**
 * Formats a dead letter: one line of JSON that describes the error, followed by the value.
 *
 * @param length Receives the length in bytes.
 * @return A buffer that the caller frees.
 */
char *pg_dead_letter_format(const struct pg_value *v, size_t *length);

/**
 * Converts an etcd key into a message key for a dead letter, by percent-encoding '/' and '%' and
 * truncating to 255 bytes.
 */
void pg_message_key_of(struct rp_span key, char message_key[RP_MESSAGE_KEY_BYTES_MAX + 1]);
