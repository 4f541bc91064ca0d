/* SPDX-License-Identifier: Apache-2.0 */

/* Creates the listener of a shard, and serves its timers and work lists. See nats.h. */

#include <api/nats/jetstream/api_priv.h>
#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/protocol/io_priv.h>
#include <api/nats/jobs/job_priv.h>
#include <api/nats/conn/output_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/jetstream/push_priv.h>
#include <api/nats/mesh/relay_priv.h>
#include <api/nats/conn/request_priv.h>
#include <api/nats/core/route_priv.h>
#include <api/nats/protocol/lifecycle_priv.h>
#include <base/tls/tls.h>

/* The work of one loop iteration. */
#define INPUT_BUDGET (192 << 10)
#define ROUTE_BUDGET (128 << 10)
#define OUTPUT_BUDGET (256 << 10)
#define TIMERS_MAX 256
#define GROUP_STEPS_MAX 256
/* After a turn, a lane pauses for this multiple of the iteration's duration, up to a limit. */
#define LANE_PAUSE_FACTOR 3
#define LANE_PAUSE_NS_MAX (30 * RP_NS_PER_MS)
/* A turn that was quicker than this needs no pause. */
#define LANE_QUICK_NS (200 * RP_NS_PER_US)

static struct rp_nats_conn *conn_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct rp_nats_conn, link);
}

struct rp_nats *rp_nats_create(const struct rp_nats_config *config, uint64_t now_ns)
{
	struct rp_nats *nats = calloc(1, sizeof(*nats));

	RP_ASSERT(nats != NULL);
	nats->config = *config;
	nats->config.shards = RP_MAX(config->shards, 1u);
	nats->now_ns = now_ns;
	nats->rand.state = config->uuid_seed;
	nats->first_conn_id = rp_rand_u64(&nats->rand);
	rp_list_init(&nats->conns);
	rp_list_init(&nats->anonymous);
	rp_list_init(&nats->input_work);
	rp_list_init(&nats->output_work);
	rp_list_init(&nats->group_work);
	rp_list_init(&nats->unbound);
	rp_list_init(&nats->expired);
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++)
		rp_list_init(&nats->lanes[kind].waiting);
	rp_list_init(&nats->requests);
	rp_list_init(&nats->deferred);
	rp_wheel_init(&nats->wheel, now_ns);
	nats_tree_init(&nats->routes, &config->node->hash_key);
	nats_catalog_init(nats);
	nats_route_init(nats);
	return nats;
}

void rp_nats_destroy(struct rp_nats *nats)
{
	struct rp_list *n;

	if (!nats)
		return;
	nats->budget = INT64_MAX;
	nats_relay_stop(nats);
	/* Closing a subscription can cause callbacks for other connections. */
	rp_list_foreach (n, &nats->conns) {
		nats_session_close(conn_of(n));
		nats_groups_free(conn_of(n));
		nats_jobs_free(conn_of(n));
	}
	nats_requests_free(nats);
	while (!rp_list_empty(&nats->conns))
		nats_conn_free(conn_of(nats->conns.next));
	nats_api_expiry_free(nats);
	nats_catalog_free(nats);
	nats_route_free(nats);
	rp_bytebuf_free(&nats->publishes.body);
	rp_bytebuf_free(&nats->publishes.replies);
	rp_bytebuf_free(&nats->acks.body);
	rp_bytebuf_free(&nats->acks.replies);
	rp_bytebuf_free(&nats->header_list);
	rp_bytebuf_free(&nats->header_block);
	rp_bytebuf_free(&nats->chunks.batch);
	rp_bytebuf_free(&nats->delivery_block);
	rp_bytebuf_free(&nats->delivery_headers);
	rp_tls_config_unref(nats->tls);
	free(nats);
}

void rp_nats_configure(struct rp_nats *nats, const struct rp_nats_settings *settings)
{
	const struct rp_nats_settings *old = &nats->settings;
	bool visible = settings->lame_duck != old->lame_duck ||
		       settings->payload_bytes_max != old->payload_bytes_max ||
		       strcmp(settings->local_urls, old->local_urls) != 0;

	nats->settings = *settings;
	nats->must_announce |= visible;
}

void rp_nats_set_tls(struct rp_nats *nats, struct rp_tls_config *tls)
{
	struct rp_list *n, *next;

	rp_tls_config_unref(nats->tls);
	nats->tls = tls;
	rp_list_foreach_safe (n, next, &nats->conns) {
		struct rp_nats_conn *conn = conn_of(n);

		if (!nats_tls_is_here(conn) || rp_tls_session_recheck(conn->tls, tls))
			continue;
		nats->counters.protocol_errors++;
		NATS_WARN(nats, "closing the connection from %s: %s", conn->address,
			rp_tls_error(conn->tls));
		nats_session_close(conn);
	}
}

const struct rp_nats_counters *rp_nats_counters(const struct rp_nats *nats)
{
	return &nats->counters;
}

/* Gives the next turn to the oldest connection of an address with the fewest anonymous ones. */
static void lane_step(struct rp_nats *nats, enum lane_kind kind)
{
	const uint16_t *anonymous = nats->anonymous_by_source;
	struct nats_lane *lane = &nats->lanes[kind];
	struct rp_list *n;

	if (lane->used_ns) {
		uint64_t took_ns = nats->now_ns - lane->used_ns;

		if (took_ns > LANE_QUICK_NS)
			lane->open_ns = nats->now_ns +
					RP_MIN(LANE_PAUSE_FACTOR * took_ns, LANE_PAUSE_NS_MAX);
		lane->used_ns = 0;
	}
	if (rp_list_empty(&lane->waiting) || !nats_lane_is_open(nats, lane))
		return;
	/* A connection that could not use its turn enters the lane again when it is ready. */
	if (lane->turn) {
		rp_list_unlink(&lane->turn->places[kind].link);
		nats_wake_input(lane->turn);
	}
	lane->turn = NULL;
	rp_list_foreach (n, &lane->waiting) {
		struct rp_nats_conn *conn = rp_list_entry(n, struct nats_place, link)->conn;

		if (!lane->turn || anonymous[conn->source] < anonymous[lane->turn->source])
			lane->turn = conn;
		if (kind != LANE_HANDSHAKES)
			break;
	}
	if (lane->turn) {
		rp_list_unlink(&lane->turn->input_work);
		rp_list_push_front(&nats->input_work, &lane->turn->input_work);
	}
}

/*
 * Closes the connection that has the most memory while all connections together have too much. The
 * anonymous connections count as one, so that strangers cannot push out a client that has logged
 * in.
 */
static void enforce_memory(struct rp_nats *nats)
{
	struct rp_nats_conn *victim = NULL;
	uint64_t anonymous_bytes = 0;
	struct rp_list *n;

	if (nats->memory_bytes <= nats->settings.memory_bytes ||
		nats->now_ns < nats->memory_check_ns)
		return;
	rp_list_foreach (n, &nats->conns) {
		if (!victim || conn_of(n)->memory_bytes > victim->memory_bytes)
			victim = conn_of(n);
		if (!rp_list_empty(&conn_of(n)->anonymous))
			anonymous_bytes += conn_of(n)->memory_bytes;
	}
	if (victim && anonymous_bytes > victim->memory_bytes) {
		nats_session_displace(nats);
		return;
	}
	/* A closed connection returns its memory when its commands have their results. */
	if (!victim || victim->state == CONN_CLOSED) {
		nats->memory_check_ns = nats->now_ns + RP_NS_PER_MS;
		return;
	}
	nats->counters.slow_clients++;
	NATS_WARN(nats,
		"nats.memory_bytes is exhausted; closing the connection from %s, which uses the most "
		"(%" PRIu64 " KiB)",
		victim->address, victim->memory_bytes >> 10);
	nats_session_close(victim);
}

/* Moves a work list aside, so that an item that wakes itself waits for the next iteration. */
static void take(struct rp_list *due, struct rp_list *list)
{
	rp_list_init(due);
	rp_list_splice_back(due, list);
}

/* Returns the items that were not served to the front of their list. */
static void put_back(struct rp_list *due, struct rp_list *list)
{
	if (!rp_list_empty(due))
		rp_list_move_front(list, due->next, due->prev);
}

static bool step_groups(struct rp_nats *nats)
{
	bool busy = nats_submit_deferred(nats) || !rp_list_empty(&nats->group_work);
	struct rp_list due, *n;

	take(&due, &nats->group_work);
	for (unsigned i = 0; i < GROUP_STEPS_MAX && (n = rp_list_pop_front(&due)); i++)
		nats_group_step(rp_list_entry(n, struct nats_group, work));
	put_back(&due, &nats->group_work);
	return busy;
}

void rp_nats_set_time(struct rp_nats *nats, uint64_t now_ns)
{
	nats->now_ns = RP_MAX(nats->now_ns, now_ns);
}

bool rp_nats_receive(struct rp_nats *nats, uint64_t now_ns)
{
	struct rp_wheel_node *node;
	struct rp_list due, *n;
	bool busy;

	rp_nats_set_time(nats, now_ns);
	nats->budget = ROUTE_BUDGET;
	busy = nats_route_step(nats);
	nats->budget = INPUT_BUDGET;
	if (nats->must_announce) {
		nats->must_announce = false;
		rp_list_foreach (n, &nats->conns)
			nats_session_announce(conn_of(n));
	}
	rp_wheel_advance(&nats->wheel, nats->now_ns);
	for (unsigned i = 0; i < TIMERS_MAX && (node = rp_wheel_pop(&nats->wheel)); i++) {
		struct nats_timer *timer = RP_CONTAINER_OF(node, struct nats_timer, node);

		timer->fn(timer);
	}
	if (!rp_list_empty(&nats->unbound))
		nats_push_step(nats);
	if (nats_api_may_expire(nats))
		nats_api_expire(nats);
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++)
		lane_step(nats, kind);
	busy |= !rp_list_empty(&nats->input_work);
	take(&due, &nats->input_work);
	while (nats->budget > 0 && (n = rp_list_pop_front(&due)))
		nats_conn_read(rp_list_entry(n, struct rp_nats_conn, input_work));
	put_back(&due, &nats->input_work);
	return step_groups(nats) || busy;
}

bool rp_nats_flush(struct rp_nats *nats, uint64_t now_ns)
{
	bool busy = !rp_list_empty(&nats->output_work) || !rp_list_empty(&nats->input_work);
	struct rp_list due, *n;

	rp_nats_set_time(nats, now_ns);
	/* A step can end a request with a status, which then leaves together with the messages. */
	busy |= step_groups(nats);
	/* The other shards learn of a subscription before a client can react to a later message. */
	busy |= nats_relay_flush(nats);
	nats->budget = OUTPUT_BUDGET;
	take(&due, &nats->output_work);
	while (nats->budget > 0 && (n = rp_list_pop_front(&due)))
		nats_conn_write(rp_list_entry(n, struct rp_nats_conn, output_work));
	put_back(&due, &nats->output_work);
	enforce_memory(nats);
	return busy;
}

static uint64_t lane_deadline(const struct nats_lane *lane)
{
	if (lane->used_ns)
		return 0;
	return rp_list_empty(&lane->waiting) || lane->held ? RP_NEVER : lane->open_ns;
}

uint64_t rp_nats_next_deadline(const struct rp_nats *nats)
{
	uint64_t at_ns = rp_wheel_next(&nats->wheel);

	if (!rp_list_empty(&nats->input_work) || !rp_list_empty(&nats->output_work) ||
		!rp_list_empty(&nats->group_work) || !rp_list_empty(&nats->deferred) ||
		nats->must_announce || nats_route_has_work(nats) ||
		!rp_list_empty(&nats->unbound) || nats_api_may_expire(nats))
		return 0;
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++)
		at_ns = RP_MIN(at_ns, lane_deadline(&nats->lanes[kind]));
	return at_ns;
}
