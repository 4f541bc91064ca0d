/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Turns a connection string into a list of addresses; see hosts_priv.h. libpq's parameters host,
 * hostaddr and port are parallel lists, except that a single port applies to all hosts.
 */

#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include <api/http/resolve.h>
#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <base/util/assert.h>
#include <modules/sinks/postgres/hosts_priv.h>

/** The addresses share this time, within the limits below. connect_timeout can shorten a share. */
#define ALL_ATTEMPTS_S 20u
#define ATTEMPT_MIN_S 2u
#define ATTEMPT_MAX_S 10u
#define PARAMETERS_MAX 128

/** The parameters of one attempt. libpq uses its default for a string that is NULL or empty. */
struct pg_address {
	const char *host, *port; /**< These point into pg_hosts.options. */
	char *numeric;
};

struct pg_hosts {
	struct rp_loop *loop;
	void (*done)(void *ctx);
	void *ctx;
	PQconninfoOption *options;
	/* The parts of the three lists that the lookup has not reached, or NULL. */
	char *hosts_left, *numerics_left, *ports_left;
	const char *host, *port; /**< The entry that is being looked up. */
	struct http_resolve *resolve;
	struct rp_loop_task task; /**< Runs lookup_next(). */
	struct pg_address *addresses;
	uint32_t count, size, tried;
};

/* Returns the value of a parameter, or NULL if the connection string does not set it. */
static char *option_of(PQconninfoOption *options, const char *keyword)
{
	for (PQconninfoOption *o = options; o->keyword; o++)
		if (strcmp(o->keyword, keyword) == 0 && o->val && o->val[0] != '\0')
			return o->val;
	return NULL;
}

/* ---- Looking up the names ---- */

/* Returns true unless the host is empty, an address, "localhost" or a unix socket's directory. */
static bool needs_lookup(const struct http_target *target)
{
	struct http_addr addresses[HTTP_ADDR_MAX];
	bool is_socket = target->host[0] == '/' || target->host[0] == '@';

	return !is_socket && http_target_addresses(target, addresses) < 0;
}

/* Adds the current host with one address. With NULL, libpq finds the address itself. */
static void address_add(struct pg_hosts *h, const char *numeric)
{
	h->addresses = rp_array_grow(h->addresses, &h->size, h->count + 1, sizeof(*h->addresses));
	h->addresses[h->count++] = (struct pg_address){
		.host = h->host, .port = h->port, .numeric = rp_format("%s", numeric ?: "")};
}

static void on_resolved(void *ctx, const struct http_addr *addresses, int count)
{
	struct pg_hosts *h = ctx;

	h->resolve = NULL;
	for (int i = 0; i < count; i++) {
		char text[NI_MAXHOST];
		int rc = getnameinfo((const struct sockaddr *)&addresses[i].sa, addresses[i].length,
			text, sizeof(text), NULL, 0, NI_NUMERICHOST);

		if (rc == 0)
			address_add(h, text);
	}
	rp_loop_task_post(h->loop, &h->task);
}

static void lookup_next(void *ctx)
{
	struct pg_hosts *h = ctx;

	while (h->hosts_left || h->numerics_left) {
		const char *numeric = strsep(&h->numerics_left, ",");
		struct http_target target = {.port = "0"};

		h->host = strsep(&h->hosts_left, ",");
		if (h->ports_left)
			h->port = strsep(&h->ports_left, ",");
		snprintf(target.host, sizeof(target.host), "%s", h->host ?: "");
		if ((numeric && numeric[0] != '\0') || !needs_lookup(&target)) {
			address_add(h, numeric);
			continue;
		}
		h->resolve = http_resolve_start(h->loop, &target, on_resolved, h);
		if (h->resolve)
			return;
	}
	h->done(h->ctx);
}

static unsigned list_length(const char *list)
{
	unsigned length = list ? 1 : 0;

	for (const char *c = list; c && *c; c++)
		length += *c == ',';
	return length;
}

/* Returns true if the string names hosts, and its three lists fit each other. */
static bool has_host_list(const struct pg_hosts *h)
{
	unsigned hosts = list_length(h->hosts_left), numerics = list_length(h->numerics_left);
	unsigned ports = list_length(h->ports_left), length = RP_MAX(hosts, numerics);

	if (hosts > 0 && numerics > 0 && hosts != numerics)
		return false;
	return length > 0 && (ports <= 1 || ports == length);
}

struct pg_hosts *pg_hosts_new(
	struct rp_loop *loop, const char *url, void (*done)(void *ctx), void *ctx)
{
	struct pg_hosts *h = rp_zalloc(sizeof(*h));

	*h = (struct pg_hosts){.loop = loop, .done = done, .ctx = ctx};
	h->options = PQconninfoParse(url, NULL);
	RP_ASSERT(h->options != NULL);
	h->hosts_left = option_of(h->options, "host");
	h->numerics_left = option_of(h->options, "hostaddr");
	h->ports_left = option_of(h->options, "port");
	if (!has_host_list(h)) {
		/* libpq gets the lists as they are, and uses its defaults or names the mistake. */
		h->host = h->hosts_left;
		h->port = h->ports_left;
		address_add(h, h->numerics_left);
		h->hosts_left = h->numerics_left = NULL;
	}
	rp_loop_task_setup(&h->task, lookup_next, h);
	rp_loop_task_post(loop, &h->task);
	return h;
}

void pg_hosts_free(struct pg_hosts *h)
{
	char *password;

	if (!h)
		return;
	http_resolve_cancel(h->resolve);
	rp_loop_task_cancel(&h->task);
	password = option_of(h->options, "password");
	if (password)
		explicit_bzero(password, strlen(password));
	PQconninfoFree(h->options);
	for (uint32_t i = 0; i < h->count; i++)
		free(h->addresses[i].numeric);
	free(h->addresses);
	free(h);
}

/* ---- Connecting ---- */

/** The arguments of PQconnectStartParams(). Of two values for a keyword, the later one counts. */
struct parameters {
	const char *keywords[PARAMETERS_MAX + 1], *values[PARAMETERS_MAX + 1];
	unsigned count;
};

static void parameter_add(struct parameters *p, const char *keyword, const char *value)
{
	RP_ASSERT(p->count < PARAMETERS_MAX);
	p->keywords[p->count] = keyword;
	p->values[p->count++] = value;
}

static bool is_address_keyword(const char *keyword)
{
	return strcmp(keyword, "host") == 0 || strcmp(keyword, "hostaddr") == 0 ||
	       strcmp(keyword, "port") == 0;
}

bool pg_hosts_has_next(const struct pg_hosts *h)
{
	return h->tried < h->count;
}

struct pg_conn *pg_hosts_connect(struct pg_hosts *h)
{
	const struct pg_address *address = &h->addresses[h->tried++];
	struct parameters p = {0};
	PGconn *conn;

	/* The kernel ends a connection whose host has been silent for 10 s, idle or not. */
	parameter_add(&p, "keepalives_idle", "5");
	parameter_add(&p, "keepalives_interval", "2");
	parameter_add(&p, "tcp_user_timeout", "10000");
	for (const PQconninfoOption *o = h->options; o->keyword; o++)
		if (o->val && !is_address_keyword(o->keyword))
			parameter_add(&p, o->keyword, o->val);
	parameter_add(&p, "host", address->host);
	parameter_add(&p, "hostaddr", address->numeric);
	parameter_add(&p, "port", address->port);
	/* A pooler keeps this parameter for each of its clients, unlike the result of SET. */
	parameter_add(&p, "client_encoding", "UTF8");
	conn = PQconnectStartParams(p.keywords, p.values, 0);
	RP_ASSERT(conn != NULL);
	return conn;
}

uint64_t pg_hosts_timeout_ns(const struct pg_hosts *h)
{
	long wanted_s = strtol(option_of(h->options, "connect_timeout") ?: "0", NULL, 10);
	uint32_t seconds = RP_MIN(ALL_ATTEMPTS_S / h->count, ATTEMPT_MAX_S);

	if (wanted_s > 0 && wanted_s < seconds)
		seconds = (uint32_t)wanted_s;
	return RP_MAX(seconds, ATTEMPT_MIN_S) * RP_NS_PER_S;
}
