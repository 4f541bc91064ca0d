/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates the listener of a shard, and drives the listener's parts in each loop iteration. See
 * nats.h.
 */

#include <modules/nats/conn/limit_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/conn/turn_priv.h>
#include <modules/nats/conn/user_priv.h>
#include <modules/nats/core/route_priv.h>
#include <modules/nats/definitions/binding_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/jetstream/api_priv.h>
#include <modules/nats/jetstream/jetstream_priv.h>
#include <modules/nats/jetstream/pull_priv.h>
#include <modules/nats/jetstream/push_priv.h>
#include <modules/nats/jobs/job_priv.h>
#include <modules/nats/mesh/relay_priv.h>
#include <modules/nats/protocol/io_priv.h>
#include <modules/nats/protocol/lifecycle_priv.h>
#include <modules/nats/protocol/yield_priv.h>

/* The work of one loop iteration, in the units of rp_nats.budget. */
#define INPUT_BUDGET (192 << 10)
#define WALK_BUDGET (64 << 10)
#define TIMER_BUDGET (64 << 10)
#define YIELD_BUDGET (192 << 10)
#define OUTPUT_BUDGET (256 << 10)

struct rp_nats *rp_nats_create(const struct rp_nats_config *config, uint64_t now_ns)
{
	struct rp_nats *nats = calloc(1, sizeof(*nats));

	RP_ASSERT(nats != NULL);
	nats->config = *config;
	nats->config.shards = RP_MAX(config->shards, 1u);
	nats->now_ns = now_ns;
	nats->rand.state = config->uuid_seed;
	nats->first_conn_id = rp_rand_u64(&nats->rand);
	nats_users_init(nats);
	nats_work_init(nats);
	nats_requests_init(nats);
	nats_catalog_init(nats);
	nats_route_init(nats);
	nats_jobs_shard_init(nats);
	nats_conns_init(nats);
	return nats;
}

void rp_nats_destroy(struct rp_nats *nats)
{
	struct rp_list *n;

	if (!nats)
		return;
	/* There is no further iteration, so all work must be done at once. */
	nats->budget = INT64_MAX;
	nats_relay_stop(nats);
	/*
	 * Closing a subscription can cause callbacks for other connections, so none is freed yet.
	 */
	rp_list_foreach (n, &nats->protocol.conns) {
		nats_conn_close(nats_conn_of(n));
		nats_pullers_free(nats_conn_of(n));
		nats_jobs_free(nats_conn_of(n));
	}
	nats_requests_free(nats);
	nats_route_stop(nats);
	nats_conns_free(nats);
	nats_jobs_shard_free(nats);
	nats_jetstream_free(nats);
	nats_catalog_free(nats);
	nats_route_free(nats);
	nats_users_free(nats);
	free(nats);
}

/* Returns true if the INFO that clients have got with the settings `old` is now out of date. */
static bool changes_info(const struct rp_nats_settings *old, const struct rp_nats_settings *now)
{
	if (now->lame_duck != old->lame_duck || now->payload_bytes_max != old->payload_bytes_max)
		return true;
	if (now->leader != old->leader ||
		now->has_long_lacked_leader != old->has_long_lacked_leader)
		return true;
	if (strcmp(now->port_urls, old->port_urls) != 0)
		return true;
	return strcmp(now->local_urls, old->local_urls) != 0;
}

void rp_nats_configure(struct rp_nats *nats, const struct rp_nats_settings *settings)
{
	if (changes_info(&nats->settings, settings))
		nats_conns_walk(nats, WALK_SETTINGS);
	nats->settings = *settings;
}

const struct rp_nats_counters *rp_nats_counters(const struct rp_nats *nats)
{
	return &nats->counters;
}

void rp_nats_set_time(struct rp_nats *nats, uint64_t now_ns)
{
	nats->now_ns = RP_MAX(nats->now_ns, now_ns);
}

/* Lets the woken connections of a user read, within the budget. */
static void serve_input(struct rp_nats *nats, struct rp_list *woken)
{
	struct rp_list due;

	nats_work_take(&due, woken);
	while (nats->budget > 0 && !rp_list_empty(&due)) {
		struct rp_list *n = rp_list_pop_front(&due);

		nats_conn_read(rp_list_entry(n, struct rp_nats_conn, work.input));
	}
	nats_work_put_back(&due, woken);
}

/* Lets the woken connections of a user write, within the budget. */
static void serve_output(struct rp_nats *nats, struct rp_list *woken)
{
	struct rp_list due;

	nats_work_take(&due, woken);
	while (nats->budget > 0 && !rp_list_empty(&due)) {
		struct rp_list *n = rp_list_pop_front(&due);

		nats_conn_write(rp_list_entry(n, struct rp_nats_conn, work.output));
	}
	nats_work_put_back(&due, woken);
}

/* Sends the deferred commands, and then the pullers' credit. Returns true if there was work. */
static bool serve_queues(struct rp_nats *nats)
{
	bool had_commands = nats_submit_deferred(nats);
	bool had_pullers = nats_pullers_step(nats);

	return had_commands || had_pullers;
}

bool rp_nats_receive(struct rp_nats *nats, uint64_t now_ns)
{
	bool has_routed, has_walked, has_read, has_submitted;

	rp_nats_set_time(nats, now_ns);
	/*
	 * The messages of other shards have their own budget, so that clients cannot starve them.
	 */
	has_routed = nats_route_step(nats);
	/* So have the events that concern all clients, which in turn cannot starve the input. */
	nats->budget = WALK_BUDGET;
	has_walked = nats_conns_step_walks(nats);
	/*
	 * The receivers of a changed consumer wake up, and push consumers find their subscribers.
	 */
	if (!rp_list_empty(&nats->definitions.changed))
		nats_bindings_step(nats);
	if (nats_push_has_work(nats))
		nats_push_step(nats);
	nats_timers_run(nats, TIMER_BUDGET);
	/* Inactive consumers are deleted. */
	if (nats_api_may_expire(nats))
		nats_api_expire(nats);
	if (nats_writes_are_due(nats))
		nats_writes_step(nats);
	has_read = nats_take_turns(nats, WORK_INPUT, INPUT_BUDGET, serve_input);
	if (nats_handshakes_are_due(nats))
		nats_handshakes_step(nats);
	has_submitted = serve_queues(nats);
	return has_routed || has_walked || has_read || has_submitted;
}

bool rp_nats_flush(struct rp_nats *nats, uint64_t now_ns)
{
	bool has_woken_conns = nats_has_work(nats, WORK_OUTPUT) || nats_has_work(nats, WORK_INPUT);
	bool has_submitted, has_relayed;

	rp_nats_set_time(nats, now_ns);
	/* A step can end a request with a status, which then leaves together with the messages. */
	has_submitted = serve_queues(nats);
	if (nats_limits_need_attention(nats) || nats->protocol.has_claims_left) {
		nats->budget = YIELD_BUDGET;
		nats_yield_to_claims(nats);
	}
	/* The other shards learn of a subscription before a client can react to a later message. */
	has_relayed = nats_relay_flush(nats);
	nats_take_turns(nats, WORK_OUTPUT, OUTPUT_BUDGET, serve_output);
	nats_yield_memory(nats);
	/* Closing connections and delivering messages may have released a user's resources. */
	if (nats->users.changed_limits)
		nats_limits_publish(nats);
	return has_woken_conns || has_submitted || has_relayed;
}

/* Returns true if a part has work that waits for no timer, and in no line. */
static bool has_module_work(const struct rp_nats *nats)
{
	if (nats_conns_are_walked(nats) || nats_route_has_work(nats) ||
		nats_handshakes_are_due(nats))
		return true;
	if (!rp_list_empty(&nats->definitions.changed) || nats_yield_has_work(nats))
		return true;
	return nats_push_has_work(nats) || nats_api_may_expire(nats);
}

uint64_t rp_nats_next_deadline(const struct rp_nats *nats)
{
	return has_module_work(nats) ? 0 : nats_work_deadline(nats);
}
