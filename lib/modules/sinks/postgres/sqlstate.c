/* SPDX-License-Identifier: Apache-2.0 */

/* Classifies the server's errors; see "PostgreSQL Error Codes" in the PostgreSQL manual. */

#include <string.h>

#include <modules/sinks/postgres/postgres_priv.h>

/*
 * The classes and codes with a clear cause. The others can mean either: errors of triggers and
 * functions (09, 20, 27, 2F, 38, 39, P0), a missing permission or a row policy (42501), the rest of
 * class 42, an unsupported feature (0A), a foreign table (HV), an internal error (XX), the classes
 * that only a trigger's own statements can cause (02, 03, 0B, 0F, 0L, 0P, 0Z, 24, 2B, 2D, 34, 3B),
 * and the codes that users define.
 */
static const struct {
	const char *prefix;
	enum pg_blame blame;
} causes[] = {
	{"2200H", PG_BLAME_SERVER}, /* a sequence is exhausted; the first match counts */
	{"21", PG_BLAME_VALUE},	    /* the same row twice in one statement */
	{"22", PG_BLAME_VALUE},	    /* data exception */
	{"23", PG_BLAME_VALUE},	    /* integrity constraint violation */
	{"42804", PG_BLAME_VALUE},  /* type mismatch */
	{"428C9", PG_BLAME_VALUE},  /* a value for a generated column */
	{"44", PG_BLAME_VALUE},	    /* the check option of a view */
	{"54", PG_BLAME_VALUE},	    /* a limit, such as the size of an index entry */
	{"08", PG_BLAME_SERVER},    /* connection exception, and the errors of PgBouncer */
	{"25", PG_BLAME_SERVER},    /* transaction state, such as read-only */
	{"26", PG_BLAME_SERVER},    /* a pooler has lost the prepared statement */
	{"28", PG_BLAME_SERVER},    /* authorization */
	{"3D", PG_BLAME_SERVER},    /* missing database */
	{"3F", PG_BLAME_SERVER},    /* missing schema */
	{"40", PG_BLAME_SERVER},    /* deadlock or serialization failure */
	{"42703", PG_BLAME_SERVER}, /* missing column */
	{"42704", PG_BLAME_SERVER}, /* another missing object */
	{"42883", PG_BLAME_SERVER}, /* missing function */
	{"42P01", PG_BLAME_SERVER}, /* missing table */
	{"42P10", PG_BLAME_SERVER}, /* missing unique index */
	{"53", PG_BLAME_SERVER},    /* insufficient resources */
	{"55", PG_BLAME_SERVER},    /* an object is locked or not ready */
	{"57", PG_BLAME_SERVER},    /* a timeout, a cancellation or a shutdown */
	{"58", PG_BLAME_SERVER},    /* system error */
	{"72", PG_BLAME_SERVER},    /* snapshot too old */
	{"F0", PG_BLAME_SERVER},    /* configuration file */
};

enum pg_blame pg_error_blame(const char *sqlstate)
{
	if (sqlstate[0] == '\0')
		return PG_BLAME_SERVER;
	for (size_t i = 0; i < RP_ARRAY_SIZE(causes); i++)
		if (strncmp(sqlstate, causes[i].prefix, strlen(causes[i].prefix)) == 0)
			return causes[i].blame;
	return PG_BLAME_EITHER;
}

/*
 * The codes are those of NOT NULL, CHECK and row policies, which the server applies to an update
 * too.
 */
bool pg_error_may_be_omission(const char *sqlstate)
{
	return strcmp(sqlstate, "23502") == 0 || strcmp(sqlstate, "23514") == 0 ||
	       strcmp(sqlstate, "42501") == 0;
}

bool pg_error_is_read_only(const char *sqlstate)
{
	return strcmp(sqlstate, "25006") == 0;
}

bool pg_error_is_missing_column(const char *sqlstate)
{
	return strcmp(sqlstate, "42703") == 0;
}
