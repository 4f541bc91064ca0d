/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Derives the memory budgets from the host, and computes the memory of the process. See budget.h.
 */

#include "conf_priv.h"

#include <inttypes.h>

#include <base/util/assert.h>
#include <sdk/c/layout.h>
#include <node/conf/budget.h>

#define MIB (UINT64_C(1) << 20)
/* The code, the stacks and the tables of fixed size. */
#define PROCESS_BYTES (64 * MIB)
/* A shard's cached buffers, and the windows of the shard's streams to other nodes. */
#define SHARD_BYTES (32 * MIB)
/* The entries that the Raft log may have before a snapshot, however small the store is. */
#define RAFT_LOG_BYTES (64 * MIB)
/* A request may exceed max_request_bytes by this much, as in etcd. */
#define REQUEST_FRAMING_BYTES (512u << 10)
/* A budget for connections holds this many of the largest messages, since buffers double. */
#define CONNECTION_MESSAGES_MIN 8
#define QUEUE_MESSAGES_MIN 2
/* The range of the default of limits.message_bytes. The maximum is 8 MiB and an HTTP head. */
#define DEFAULT_MESSAGE_BYTES_MIN (3 * MIB / 2)
#define DEFAULT_MESSAGE_BYTES_MAX (8 * MIB + (128u << 10))
/* No derived budget is smaller. */
#define BUDGET_BYTES_MIN (16 * MIB)
#define STORE_BYTES_MIN (4 * MIB)
#define SHM_CONNECTIONS_MIN 4
/* The defaults of the budgets that the shards divide are meant for up to this many shards. */
#define DEFAULT_SHARDS_MAX 4
/*
 * Without a cgroup's limit, the messages may take this part of the host's memory, up to a maximum.
 */
#define HOST_QUEUE_MEMORY_DIVISOR 4
#define HOST_QUEUE_MEMORY_BYTES_MAX (4096 * MIB)

enum budget_id {
	BUDGET_QUEUES,
	BUDGET_CLIENTS,
	BUDGET_NATS,
	BUDGET_STORE,
	BUDGET_SHM_BACKLOG,
	BUDGET_SHM_CONNECTIONS,
	BUDGET_COUNT,
};

/* A term of the formula. */
struct budget {
	struct conf_at option;
	/* The cost of one unit of the option, in bytes. 0 if the node does not use the budget. */
	double unit_cost;
	/* A derived value is a multiple of `step`, from `value_min` to `value_max`. */
	uint64_t step, value_min, value_max;
	/* The node uses at least this value, even if the option is lower. */
	uint64_t used_min;
	unsigned shares;
	bool is_derived;
};

uint64_t rp_conf_framed_request_bytes(const struct rp_conf *conf)
{
	return conf->max_request_bytes + REQUEST_FRAMING_BYTES;
}

static uint64_t client_memory_bytes_min(const struct rp_conf *conf)
{
	return CONNECTION_MESSAGES_MIN *
	       RP_MAX(rp_conf_framed_request_bytes(conf), conf->limits.message_bytes);
}

uint64_t rp_conf_client_memory_bytes(const struct rp_conf *conf)
{
	return RP_MAX(conf->limits.client_memory_bytes, client_memory_bytes_min(conf));
}

static uint64_t nats_shard_memory_bytes_min(const struct rp_conf *conf)
{
	return CONNECTION_MESSAGES_MIN * conf->limits.message_bytes;
}

uint64_t rp_conf_nats_shard_memory_bytes(const struct rp_conf *conf, unsigned shards)
{
	return RP_MAX(conf->nats.memory_bytes / shards, nats_shard_memory_bytes_min(conf));
}

/* ---- the largest message ---- */

static bool is_message_bytes_set(const struct rp_conf *conf)
{
	const struct conf_at option = {.entry = conf_find("limits", "message_bytes")};

	return conf_origin(conf, option)->kind != CONF_FROM_DEFAULT;
}

/* Returns the size of the messages for which the budgets grow if necessary. */
static uint64_t required_message_bytes(const struct rp_conf *conf)
{
	if (is_message_bytes_set(conf))
		return conf->limits.message_bytes;
	return RP_MIN(DEFAULT_MESSAGE_BYTES_MIN, conf->max_request_bytes);
}

uint64_t rp_conf_shm_ring_message_bytes(const struct rp_conf *conf)
{
	return required_message_bytes(conf);
}

/*
 * Returns true if the operator or the cgroup has limited nats.memory_bytes. Otherwise each shard's
 * part grows to hold the largest messages, so that more shards do not lower their size.
 */
static bool is_nats_memory_limited(const struct rp_conf *conf)
{
	const struct conf_at option = {.entry = conf_find("nats", "memory_bytes")};

	if (conf->memory->fit.limit_bytes > 0)
		return true;
	return conf_origin(conf, option)->kind != CONF_FROM_DEFAULT;
}

void conf_derive_message_bytes(struct rp_conf *conf)
{
	unsigned shards = RP_MAX(conf->memory->fit.shards, 1u);
	uint64_t budget_bytes =
		RP_MIN(conf->limits.queue_memory_bytes, conf->limits.client_memory_bytes);
	uint64_t bytes = DEFAULT_MESSAGE_BYTES_MAX;

	if (is_message_bytes_set(conf))
		return;
	if (conf->nats.listen[0] != '\0' && is_nats_memory_limited(conf))
		budget_bytes = RP_MIN(budget_bytes, conf->nats.memory_bytes / shards);
	bytes = RP_MIN(bytes, budget_bytes / CONNECTION_MESSAGES_MIN);
	bytes = RP_MIN(bytes, conf->limits.queue_bytes / QUEUE_MESSAGES_MIN);
	conf->limits.message_bytes = RP_MAX(bytes, required_message_bytes(conf));
}

void conf_lower_message_bytes(
	struct rp_conf *conf, const char *obstacle, struct rp_conf_report *report)
{
	if (conf->limits.message_bytes <= conf->max_request_bytes)
		return;
	conf_report_add(report, RP_CONF_WARNING, (struct conf_place){"", 0, 0},
		"limits.message_bytes",
		"%" PRIu64 " bytes do not fit, so the node allows only %" PRIu64 "; raise %s",
		conf->limits.message_bytes, conf->max_request_bytes, obstacle);
	conf->limits.message_bytes = conf->max_request_bytes;
}

/* ---- the formula ---- */

static uint64_t value_of(const struct rp_conf *conf, const struct budget *b)
{
	return conf_number_load(b->option.entry, conf_field_to_read(conf, b->option));
}

static struct budget bytes_budget(
	const char *section, const char *name, double unit_cost, unsigned shares)
{
	struct budget b = {
		.option = {.entry = conf_find(section, name)},
		.unit_cost = unit_cost,
		.step = MIB,
		.value_min = BUDGET_BYTES_MIN,
		.shares = shares,
	};

	RP_ASSERT(b.option.entry);
	return b;
}

/* Returns the cost of a byte of nats.memory_bytes. */
static double nats_unit_cost(const struct rp_conf *conf)
{
	const double connections = 1.75, subscriptions = 1.25, backlog = 0.5;
	const double peers = 4, peer_subscriptions = 1;
	double cost = connections + subscriptions + backlog;

	if (conf->nats.listen[0] == '\0')
		return 0;
	if (rp_conf_is_clustered(conf))
		cost += peers * (peer_subscriptions + backlog);
	return cost;
}

/* Returns the cost of a byte of quota_backend_bytes. */
static double store_unit_cost(const struct rp_conf *conf)
{
	const double store_and_snapshot = 2, raft_log_and_second_store = 2;

	if (conf->data_dir[0] == '\0')
		return store_and_snapshot;
	return store_and_snapshot + raft_log_and_second_store;
}

static uint64_t queue_memory_bytes_min(const struct rp_conf *conf)
{
	return RP_MAX(BUDGET_BYTES_MIN, QUEUE_MESSAGES_MIN * required_message_bytes(conf));
}

/* Describes the terms of the formula. No term is marked as derived. */
static void list_budgets(const struct rp_conf *conf, struct budget all[BUDGET_COUNT])
{
	const double with_waste = 1.25, with_working_memory = 2;
	uint64_t message_bytes = required_message_bytes(conf);
	size_t shm_client_bytes = shm_file_bytes(shm_request_ring_bytes(message_bytes));
	bool has_shm = conf->shm.socket[0] != '\0';

	all[BUDGET_QUEUES] = bytes_budget("limits", "queue_memory_bytes", with_waste, 8);
	all[BUDGET_QUEUES].value_min = queue_memory_bytes_min(conf);

	all[BUDGET_CLIENTS] = bytes_budget("limits", "client_memory_bytes", with_working_memory, 2);
	all[BUDGET_CLIENTS].used_min = client_memory_bytes_min(conf);

	all[BUDGET_NATS] = bytes_budget("nats", "memory_bytes", nats_unit_cost(conf), 4);
	all[BUDGET_NATS].used_min = conf->memory->fit.shards * nats_shard_memory_bytes_min(conf);

	all[BUDGET_STORE] = bytes_budget("", "quota_backend_bytes", store_unit_cost(conf), 4);
	all[BUDGET_STORE].value_min = STORE_BYTES_MIN;

	all[BUDGET_SHM_BACKLOG] = bytes_budget("shm", "backlog_bytes", has_shm ? with_waste : 0, 1);

	all[BUDGET_SHM_CONNECTIONS] = (struct budget){
		.option = {.entry = conf_find("shm", "connections")},
		.unit_cost = has_shm ? (double)shm_client_bytes : 0,
		.step = 1,
		.value_min = SHM_CONNECTIONS_MIN,
		.shares = 2,
	};
}

static uint64_t cost_of(const struct rp_conf *conf, const struct budget *b)
{
	uint64_t value = RP_MAX(value_of(conf, b), b->used_min);

	return (uint64_t)((double)value * b->unit_cost);
}

static uint64_t bound_of(const struct rp_conf *conf, const struct budget all[BUDGET_COUNT])
{
	uint64_t bytes = conf->memory->fit.fixed_bytes;

	for (const struct budget *b = all; b < all + BUDGET_COUNT; b++)
		bytes += cost_of(conf, b);
	return bytes;
}

uint64_t rp_conf_memory_bound_bytes(const struct rp_conf *conf)
{
	struct budget all[BUDGET_COUNT];

	list_budgets(conf, all);
	return bound_of(conf, all);
}

/* ---- deriving ---- */

static bool is_budget_set(const struct rp_conf *conf, const struct budget *b)
{
	return conf_origin(conf, b->option)->kind != CONF_FROM_DEFAULT;
}

/*
 * Returns the highest default of the message memory under `ulimit -d` and `-v`. These limits also
 * count memory that is not resident, so they are no subject of the formula.
 */
static uint64_t default_queue_memory_bytes_max(const struct rp_conf *conf)
{
	const struct conf_fit *fit = &conf->memory->fit;
	uint64_t left_bytes =
		fit->process_limit_bytes - RP_MIN(fit->process_limit_bytes, fit->fixed_bytes);

	if (fit->process_limit_bytes == 0)
		return UINT64_MAX;
	return RP_MAX(
		left_bytes / HOST_QUEUE_MEMORY_DIVISOR / MIB * MIB, queue_memory_bytes_min(conf));
}

/* Marks the budgets that still have their ordinary defaults as derived. */
static void mark_defaults(struct rp_conf *conf, struct budget all[BUDGET_COUNT])
{
	for (struct budget *b = all; b < all + BUDGET_COUNT; b++) {
		b->is_derived = b->unit_cost > 0 && !is_budget_set(conf, b);
		b->value_max = value_of(conf, b);
		conf_origin(conf, b->option)->derived = b->is_derived;
	}
	all[BUDGET_QUEUES].value_max =
		RP_MIN(all[BUDGET_QUEUES].option.entry->max, default_queue_memory_bytes_max(conf));
}

/* Sets the derived budgets to their values at `level`. */
static void set_level(struct rp_conf *conf, const struct budget all[BUDGET_COUNT], uint64_t level)
{
	for (const struct budget *b = all; b < all + BUDGET_COUNT; b++) {
		uint64_t value;

		if (!b->is_derived)
			continue;
		value = (uint64_t)((double)level * b->shares / b->unit_cost);
		value -= value % b->step;
		value = RP_MIN(RP_MAX(value, b->value_min), b->value_max);
		conf_number_store(b->option.entry, value, conf_field(conf, b->option));
	}
}

/*
 * Sets the derived budgets to the highest level up to `level_max` at which all budgets fit, or to
 * their minimums if there is no such level. Returns the level.
 */
static uint64_t derive(
	struct rp_conf *conf, const struct budget all[BUDGET_COUNT], uint64_t level_max)
{
	uint64_t low = 0, high = level_max;

	while (low < high) {
		uint64_t middle = high - (high - low) / 2;

		set_level(conf, all, middle);
		if (bound_of(conf, all) <= conf->memory->fit.limit_bytes)
			low = middle;
		else
			high = middle - 1;
	}
	set_level(conf, all, low);
	return low;
}

/* ---- checking ---- */

static uint64_t mib_of(uint64_t bytes)
{
	return (bytes + MIB - 1) / MIB;
}

/* Returns the costliest budget that the operator has set and can lower, or NULL. */
static const struct budget *largest_set_budget(
	const struct rp_conf *conf, const struct budget all[BUDGET_COUNT])
{
	const struct budget *largest = NULL;

	for (const struct budget *b = all; b < all + BUDGET_COUNT; b++) {
		bool can_be_lower = value_of(conf, b) > RP_MAX(b->value_min, b->used_min);

		if (b->unit_cost == 0 || !is_budget_set(conf, b) || !can_be_lower)
			continue;
		if (!largest || cost_of(conf, b) > cost_of(conf, largest))
			largest = b;
	}
	return largest;
}

/* Returns false, after reporting an error, if the budgets exceed the cgroup's limit. */
static bool check_limit(const struct rp_conf *conf, const struct budget all[BUDGET_COUNT],
	struct rp_conf_report *report)
{
	const struct conf_place nowhere = {"", 0, 0};
	const struct budget *largest = largest_set_budget(conf, all);
	uint64_t limit_bytes = conf->memory->fit.limit_bytes;
	uint64_t bound_bytes = bound_of(conf, all);
	char path[64];

	if (conf->quota_backend_bytes == 0) {
		conf_report_add(report, RP_CONF_ERROR, nowhere, "quota_backend_bytes",
			"0 lets the key store outgrow the cgroup's memory limit of %" PRIu64
			" MiB; remove the option, so that the node derives it from that limit",
			limit_bytes / MIB);
		return false;
	}
	if (bound_bytes <= limit_bytes)
		return true;
	if (!largest) {
		conf_report_add(report, RP_CONF_ERROR, nowhere, "",
			"the node can take %" PRIu64 " MiB even with its smallest budgets, but the "
			"memory limit of its cgroup is %" PRIu64
			" MiB; raise that limit to at least "
			"%" PRIu64
			" MiB, or lower dpdk.memory_mib or the number of shards, or undo "
			"an increase of max_request_bytes or limits.message_bytes",
			mib_of(bound_bytes), limit_bytes / MIB, mib_of(bound_bytes));
		return false;
	}
	conf_path(largest->option, path, sizeof(path));
	conf_report_add(report, RP_CONF_ERROR, nowhere, path,
		"the node can take %" PRIu64 " MiB, of which %" PRIu64
		" MiB for this budget, but the "
		"memory limit of its cgroup is %" PRIu64
		" MiB; lower or remove the option, or raise "
		"that limit and restart the node",
		mib_of(bound_bytes), mib_of(cost_of(conf, largest)), limit_bytes / MIB);
	return false;
}

/*
 * Warns if the operator's budgets alone exceed the host's memory. A host may have swap, and budgets
 * are committed only on use, so the node starts.
 */
static void check_host(const struct rp_conf *conf, const struct budget all[BUDGET_COUNT],
	uint64_t host_bytes, struct rp_conf_report *report)
{
	const struct budget *largest = largest_set_budget(conf, all);
	uint64_t set_bytes = conf->memory->fit.fixed_bytes;
	char path[64];

	for (const struct budget *b = all; b < all + BUDGET_COUNT; b++) {
		if (is_budget_set(conf, b))
			set_bytes += cost_of(conf, b);
	}
	if (!largest || host_bytes == 0 || set_bytes <= host_bytes)
		return;
	conf_path(largest->option, path, sizeof(path));
	conf_report_add(report, RP_CONF_WARNING, (struct conf_place){"", 0, 0}, path,
		"the budgets that are set let the node take %" PRIu64
		" MiB, but the host has %" PRIu64
		" MiB; lower the option, or the kernel may kill the node",
		mib_of(set_bytes), host_bytes / MIB);
}

static uint64_t fixed_bytes_of(const struct rp_conf *conf, const struct rp_conf_plan *plan)
{
	uint64_t bytes = PROCESS_BYTES + plan->shards_count * SHARD_BYTES;

	if (conf->data_dir[0] != '\0')
		bytes += RAFT_LOG_BYTES;
	/* Hugepages count neither as resident memory nor against the cgroup's memory limit. */
	if (!plan->hugepages)
		bytes += plan->memory_mib * MIB;
	return bytes;
}

/* Sets limits.message_bytes to the size from which the budgets are derived. */
static void require_message_bytes(struct rp_conf *conf, struct rp_conf_report *report)
{
	struct budget all[BUDGET_COUNT];
	struct rp_conf smallest;

	conf->limits.message_bytes = required_message_bytes(conf);
	if (conf->memory->fit.limit_bytes == 0)
		return;
	smallest = *conf;
	list_budgets(&smallest, all);
	mark_defaults(&smallest, all);
	set_level(&smallest, all, 0);
	if (bound_of(&smallest, all) > conf->memory->fit.limit_bytes)
		conf_lower_message_bytes(conf, "the memory limit of the node's cgroup", report);
}

static void grow_with_shards(
	struct rp_conf *conf, const char *section, const char *name, uint64_t *bytes)
{
	const struct conf_at option = {.entry = conf_find(section, name)};
	unsigned shards = conf->memory->fit.shards;

	if (shards > DEFAULT_SHARDS_MAX && conf_origin(conf, option)->kind == CONF_FROM_DEFAULT)
		*bytes = *bytes / DEFAULT_SHARDS_MAX * shards;
}

/*
 * Raises the defaults of a node whose memory has no limit. A client can use only its own shard's
 * part of these budgets, which many shards would make smaller than one message.
 */
static void grow_divided_budgets(struct rp_conf *conf)
{
	grow_with_shards(conf, "limits", "replay_bytes", &conf->limits.replay_bytes);
	grow_with_shards(conf, "shm", "backlog_bytes", &conf->shm.backlog_bytes);
}

/*
 * Raises the default memory for messages on a large host. Kept outcomes of tasks need that space.
 * The limits of the process may lower that default instead.
 */
static void fit_to_host(struct rp_conf *conf)
{
	const struct conf_at option = {.entry = conf_find("limits", "queue_memory_bytes")};
	const struct conf_origin *origin = conf_origin(conf, option);
	uint64_t bytes = conf->memory->fit.host_bytes / HOST_QUEUE_MEMORY_DIVISOR / MIB * MIB;

	if (origin->kind != CONF_FROM_DEFAULT || origin->has_default_flag)
		return;
	bytes = RP_MIN(bytes, HOST_QUEUE_MEMORY_BYTES_MAX);
	bytes = RP_MAX(bytes, conf->limits.queue_memory_bytes);
	conf->limits.queue_memory_bytes = RP_MIN(bytes, default_queue_memory_bytes_max(conf));
}

bool rp_conf_budgets_fit(struct rp_conf *conf, const struct rp_conf_host *host,
	const struct rp_conf_plan *plan, struct rp_conf_report *report)
{
	struct conf_fit *fit = &conf->memory->fit;
	struct budget all[BUDGET_COUNT];

	*fit = (struct conf_fit){
		.limit_bytes = host->memory_limit_bytes,
		.host_bytes = host->memory_total_bytes,
		.process_limit_bytes = host->process_limit_bytes,
		.fixed_bytes = fixed_bytes_of(conf, plan),
		.shards = plan->shards_count,
	};
	require_message_bytes(conf, report);
	list_budgets(conf, all);
	if (fit->limit_bytes == 0) {
		fit_to_host(conf);
		grow_divided_budgets(conf);
		conf_derive_message_bytes(conf);
		check_host(conf, all, host->memory_total_bytes, report);
		return true;
	}
	mark_defaults(conf, all);
	fit->level = derive(conf, all, fit->limit_bytes);
	conf_derive_message_bytes(conf);
	return check_limit(conf, all, report);
}

void rp_conf_budgets_refit(
	const struct rp_conf *running, struct rp_conf *next, struct rp_conf_report *report)
{
	struct budget all[BUDGET_COUNT];
	uint64_t queue_memory_bytes;
	bool has_limit = running->memory->fit.limit_bytes > 0;

	next->memory->fit = running->memory->fit;
	if (!has_limit)
		fit_to_host(next);
	queue_memory_bytes = next->limits.queue_memory_bytes;
	require_message_bytes(next, report);
	list_budgets(next, all);
	/* The message memory cannot change before a restart, so the running value counts. */
	next->limits.queue_memory_bytes = running->limits.queue_memory_bytes;
	if (has_limit) {
		mark_defaults(next, all);
		all[BUDGET_QUEUES].is_derived = false;
		/*
		 * With a higher level than at the start, an unchanged file would change
		 * the budgets.
		 */
		derive(next, all, running->memory->fit.level);
		check_limit(next, all, report);
	} else {
		grow_divided_budgets(next);
	}
	conf_derive_message_bytes(next);
	if (!has_limit || is_budget_set(next, &all[BUDGET_QUEUES]))
		next->limits.queue_memory_bytes = queue_memory_bytes;
}

void rp_conf_budgets_print(const struct rp_conf *conf, FILE *out)
{
	uint64_t limit_bytes = conf->memory->fit.limit_bytes;
	struct budget all[BUDGET_COUNT];

	list_budgets(conf, all);
	fprintf(out, "resident memory at most %" PRIu64 " MiB", mib_of(bound_of(conf, all)));
	if (limit_bytes > 0)
		fprintf(out, ", and the cgroup allows %" PRIu64 " MiB", limit_bytes / MIB);
	fputc('\n', out);
	for (const struct budget *b = all; b < all + BUDGET_COUNT; b++) {
		bool is_size = b->option.entry->type == CONF_T_BYTES;
		uint64_t value = value_of(conf, b);
		char path[64];

		if (b->unit_cost == 0)
			continue;
		conf_path(b->option, path, sizeof(path));
		fprintf(out, "budget          %s %" PRIu64 "%s, which can take %" PRIu64 " MiB\n",
			path, is_size ? mib_of(value) : value, is_size ? " MiB" : "",
			mib_of(cost_of(conf, b)));
	}
	fprintf(out, "largest message %" PRIu64 " KiB\n", conf->limits.message_bytes >> 10);
}
