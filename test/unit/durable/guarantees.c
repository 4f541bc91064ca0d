/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks the guarantees of durable queues and of Raft under the same random faults.
 *
 * usage: durable_guarantees FIRST_SEED COUNT
 *
 * No confirmed message is lost, no message returns after its confirmed ack, a repeated put is
 * stored once, no job runs twice, a drain causes no duplicate, and each queue regains its copies.
 * Every copy that a record names has every confirmed change at all times. Other clients use keys
 * meanwhile, with the checks of the Raft simulator.
 *
 * A seed has several rounds of overlapping faults. A round starts in a healthy cluster, and
 * destroys fewer copies than the smallest set has. With a COUNT of 1 the program prints the
 * history.
 */

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/log.h>
#include <model/job_meta.h>

#include "world.h"

#define MESSAGES_MAX 8192
#define ROUNDS 6
#define CONSUMERS 4
/* A dispatcher that is cut off still delivers until that dispatcher notices, or thaws. */
#define STALE_NS (20 * SEC)
/* Cluster sizes cycle over this many seeds: ten with three nodes, ten with five, and one with one.
 */
#define SEED_CYCLE 21
/* A run of at least this many seeds must show every event of EVENTS. */
#define COVERING_SEEDS 100

#define NOTE(format, ...)                                                                  \
	(verbose ? (void)fprintf(stderr, "%8.3f s: " format "\n", (double)c->now_ns / SEC, \
			   ##__VA_ARGS__)                                                  \
		 : (void)0)

/* The events that a run must have exercised, as X(description, count). */
#define EVENTS(X)                                                                \
	X("seeds with one node", counts.seeds[1])                                \
	X("seeds with three nodes", counts.seeds[3])                             \
	X("seeds with five nodes", counts.seeds[5])                              \
	X("seeds with queues on disk", counts.storages[true])                    \
	X("seeds with replicated queues", counts.storages[false])                \
	X("confirmed puts", counts.puts)                                         \
	X("confirmed acks", counts.acks)                                         \
	X("puts with an unknown outcome", counts.puts_unknown)                   \
	X("puts refused by a full disk", counts.puts_disk_full)                  \
	X("jobs started", counts.jobs)                                           \
	X("writes of keys", totals.writes)                                       \
	X("linearizable reads", totals.reads)                                    \
	X("crashes of one node", counts.crashes)                                 \
	X("crashes of all nodes", counts.power_failures)                         \
	X("unsynced writes lost from message logs", world_totals.lost_writes)    \
	X("unsynced writes lost from Raft logs", totals.lost_writes)             \
	X("torn writes in message logs", world_totals.torn_writes)               \
	X("torn writes in Raft logs", totals.torn_writes)                        \
	X("failed writes to message logs", world_totals.failed_writes)           \
	X("bit flips in message logs", counts.bit_flips)                         \
	X("bit flips in Raft's files", totals.damage_found - totals.torn_writes) \
	X("zeroed tails of message logs", counts.zeroed_tails)                   \
	X("old images of message logs", counts.old_images)                       \
	X("damaged message logs found", world_totals.damaged_logs)               \
	X("deleted message logs", counts.deleted_logs)                           \
	X("empty disks refused", totals.empty_disks_refused)                     \
	X("slow disks", counts.slow_disks)                                       \
	X("one-way partitions", counts.partitions[true])                         \
	X("two-way partitions", counts.partitions[false])                        \
	X("freezes", counts.freezes)                                             \
	X("drains", counts.drains)                                               \
	X("members added", counts.members_added)                                 \
	X("learners added", counts.learners_added)                               \
	X("members removed", counts.members_removed)                             \
	X("changes of the Raft leader", totals.leader_changes)                   \
	X("Raft snapshots installed", totals.snapshots_installed)                \
	X("swaps of records", world_totals.swaps)                                \
	X("swaps with an unknown outcome", world_totals.swaps_unknown)           \
	X("changes of a set of copies", counts.set_changes)                      \
	X("failovers", counts.failovers)

enum { PLAIN, JOBS, QUEUES };
enum faults { FAULTS_DRAINS, FAULTS_CRASHES, FAULTS_ALL };

static const char *const names[QUEUES] = {"plain", "jobs"};
static struct cluster *const c = &world.cluster;

static struct message {
	unsigned queue, deliveries;
	uint64_t id, acked_ns;
	bool confirmed, ack_sent;
	/* Two dispatchers can deliver at the same time, so each consumer acks separately.
	 */
	struct delivery {
		struct message *message;
		uint8_t consumer;
	} delivered[CONSUMERS];
} messages[MESSAGES_MAX];

static struct consumer {
	uint64_t handle, revision, incarnation;
	unsigned node;
} consumers[CONSUMERS];

/* The operator's plan for the node in each place of the cluster. */
static enum role { ROLE_VACANT, ROLE_JOINING, ROLE_MEMBER, ROLE_LEAVING } roles[CLUSTER_NODES_MAX];

/* The present round of faults. The masks have a bit for each node. */
static struct round {
	unsigned losses_left; /* The number of copies that the round may still destroy. */
	unsigned damaged;     /* The nodes that have to restart, in order to recover their logs. */
	unsigned lying; /* The nodes whose logs may have lost synced writes without a trace. */
} this_round;

static struct {
	uint64_t seeds[CLUSTER_NODES_MAX + 1], storages[2], partitions[2];
	uint64_t puts, acks, puts_unknown, puts_disk_full, jobs;
	uint64_t crashes, power_failures, bit_flips, zeroed_tails, old_images, deleted_logs;
	uint64_t slow_disks, freezes, drains, members_added, learners_added, members_removed;
	uint64_t set_changes, failovers;
} counts;

static uint64_t last_handle, ack_delay_ns, pause_ns;
static unsigned message_count, wanted_size, joined;
static bool producing, running, on_disk, verbose;
static enum faults faults;

static uint64_t random_below(uint64_t n)
{
	return cluster_random(c, n);
}

static unsigned random_node(void)
{
	for (;;) {
		unsigned node = (unsigned)random_below(c->node_count);

		if (c->nodes[node].id != 0)
			return node;
	}
}

/* ---- Records and copies ---- */

/* Checks that all copies in the record have a confirmed message, and lack an acked message. */
static void check_copies(const struct message *m)
{
	unsigned differ;

	if (m->queue != PLAIN || !m->id || !(m->acked_ns || (m->confirmed && !m->ack_sent)))
		return;
	differ = world_copies_differ(names[PLAIN], m->id, !m->acked_ns) & ~this_round.lying;
	CHECK(!differ, "the copy on node %" PRIu64 " lacks the confirmed %s of message %td",
		c->nodes[__builtin_ctz(differ)].id, m->acked_ns ? "ack" : "put", m - messages);
}

static void check_all_copies(void)
{
	for (unsigned i = 0; i < message_count; i++)
		check_copies(&messages[i]);
}

static const char *record_text(const char *queue)
{
	static char line[160];
	const struct rp_durable_record *r = world_record(queue);
	int at = sprintf(line, "%s has epoch %u, dispatcher %" PRIu64 " and copies", queue,
		r->epoch, r->dispatcher);

	for (unsigned i = 0; i < r->count; i++)
		at += sprintf(line + at, " %" PRIu64 "/%04x", r->members[i].node,
			(uint16_t)r->members[i].incarnation);
	return line;
}

static void on_record(const char *queue, const struct rp_durable_record *old)
{
	const struct rp_durable_record *r = world_record(queue);

	NOTE("%s", record_text(queue));
	if (!old->version || r->uid != old->uid)
		return;
	CHECK(r->epoch > old->epoch || (r->epoch == old->epoch && r->claim == old->claim),
		"an epoch of %s has two dispatchers", queue);
	/* A recovery, which has no claim, starts a set again from one copy. */
	CHECK(r->count >= RP_MIN(old->count, r->storage.min_copies) || (!r->claim && r->count == 1),
		"the set of %s has fallen below min_copies", queue);
	counts.failovers += r->dispatcher != old->dispatcher && faults != FAULTS_DRAINS;
	counts.set_changes += r->epoch == old->epoch && old->count > 0;
	if (strcmp(queue, names[PLAIN]) == 0)
		check_all_copies();
}

static void describe_queues(void)
{
#define X(name, word) word,
	static const char *const states[] = {RP_DURABLE_STATES(X)};
#undef X

	for (unsigned q = 0; q < QUEUES; q++) {
		fprintf(stderr, "%s\n", record_text(names[q]));
		for (unsigned i = 0; i < c->node_count; i++) {
			struct rp_durable_info info;

			if (!c->nodes[i].up)
				continue;
			info = world_info(i, names[q]);
			fprintf(stderr, "  node %" PRIu64 ": %s, epoch %u, %" PRIu64 " messages",
				c->nodes[i].id, states[info.state], info.epoch, info.messages);
			for (unsigned k = 0; k < info.copy_count; k++)
				fprintf(stderr, ", %" PRIu64 " %s", info.copies[k].node,
					info.copies[k].state);
			fprintf(stderr, "\n");
		}
	}
}

/* ---- Clients ---- */

static void set_id(struct message *m, uint64_t id)
{
	CHECK(!m->id || m->id == id, "message %td was stored twice, as %" PRIx64 " and %" PRIx64,
		m - messages, m->id, id);
	m->id = id;
}

static void put(void *ctx);

static void on_put(void *ctx, const struct rp_queue_result *result)
{
	struct message *m = ctx;

	CHECK(result->status != RP_Q_DURABLE_LIMIT, "a put is refused with a wrong reason");
	m->confirmed |= result->status == RP_Q_OK;
	counts.puts += result->status == RP_Q_OK;
	counts.puts_unknown += result->status == RP_Q_UNREACHABLE;
	counts.puts_disk_full += result->status == RP_Q_DISK_FULL;
	/* The result of a duplicate or of a resent command lacks the id of the message. */
	if (running && result->status == RP_Q_OK && result->count == 0 && result->first_id) {
		set_id(m, result->first_id);
		check_copies(m);
	}
	if (running && !m->confirmed && m->queue == PLAIN && random_below(4) > 0)
		cluster_after(c, random_below(SEC), put, m);
}

static void put(void *ctx)
{
	static uint8_t value[4096];
	struct message *m = ctx;
	unsigned number = (unsigned)(m - messages);
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {number + 1, 3600 * 1000000ull, RP_JOB_PRIORITY_DEFAULT};
	struct rp_message out = {.value = {value, number % 7 ? 40 : 3000}};
	char key[16];

	snprintf(key, sizeof(key), "%u", number);
	out.key = text(key);
	memset(value, (int)number, out.value.length);
	if (m->queue == JOBS) {
		job.meta_bytes =
			(uint16_t)rp_meta_write(&(struct rp_meta){0}, headers + sizeof(job));
		memcpy(headers, &job, sizeof(job));
		out.headers = (struct rp_span){headers, sizeof(job) + job.meta_bytes};
		out.flags = RP_MESSAGE_JOB;
	}
	cluster_publish(c, random_node(), names[m->queue], &out, on_put, m);
}

static void put_burst(void)
{
	for (uint64_t i = 1 + random_below(6); i > 0 && message_count < MESSAGES_MAX; i--) {
		messages[message_count].queue = random_below(6) == 0 ? JOBS : PLAIN;
		put(&messages[message_count++]);
	}
}

static void produce(void *ctx)
{
	if (!producing)
		return;
	put_burst();
	cluster_after(c, random_below(random_below(2) ? 4 * MS : pause_ns), produce, NULL);
}

/* Makes a request to the store, as an etcd client does. */
static void use_keys(void *ctx)
{
	struct member *n = &sim.nodes[random_node()];

	if (n->raft && n->paused_ns <= c->now_ns)
		clients_request(n);
	if (producing)
		cluster_after(c, random_below(SEC), use_keys, NULL);
}

static void ack(void *ctx);

static void on_ack(void *ctx, const struct rp_queue_result *result)
{
	struct message *m = ((struct delivery *)ctx)->message;

	if (running && result->status == RP_Q_OK) {
		m->acked_ns = m->acked_ns ?: c->now_ns;
		counts.acks++;
		check_copies(m);
	} else if (running && result->status != RP_Q_NOT_HOLDER) {
		cluster_after(c, random_below(SEC), ack, ctx);
	}
}

static void ack(void *ctx)
{
	struct delivery *d = ctx;
	struct message *m = d->message;

	m->ack_sent = true;
	cluster_ack(c, random_node(), names[m->queue], d->consumer, m->id, 1, on_ack, d);
}

static struct consumer *consumer_of(uint64_t handle)
{
	for (unsigned i = 0; i < CONSUMERS; i++) {
		if (consumers[i].handle == handle)
			return &consumers[i];
	}
	return NULL;
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *in)
{
	struct consumer *k = consumer_of(handle);
	char key[16] = "";
	struct message *m;
	unsigned number;

	if (!k)
		return;
	k->revision = event + 1;
	if (deliveries == 0)
		return;
	memcpy(key, in->key.data, RP_MIN(in->key.length, sizeof(key) - 1));
	m = &messages[number = (unsigned)atoi(key)];
	CHECK(in->value.length == (number % 7 ? 40 : 3000) &&
			in->value.data[in->value.length - 1] == (uint8_t)number,
		"message %u has a wrong value", number);
	CHECK(!m->acked_ns || c->now_ns - m->acked_ns < (faults == FAULTS_ALL ? STALE_NS : 10 * MS),
		"message %u was delivered after its ack had been confirmed", number);
	CHECK(m->deliveries == 0 || m->queue != JOBS, "job %u ran twice", number);
	CHECK(m->deliveries == 0 || faults != FAULTS_DRAINS, "a drain has duplicated message %u",
		number);
	set_id(m, id);
	m->deliveries++;
	counts.jobs += m->queue == JOBS;
	m->delivered[k - consumers] = (struct delivery){m, (uint8_t)(k - consumers + 1)};
	cluster_after(c, random_below(ack_delay_ns), ack, &m->delivered[k - consumers]);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	if (consumer_of(handle))
		consumer_of(handle)->handle = 0;
}

static void reconnect(void *ctx)
{
	for (unsigned i = 0; i < CONSUMERS; i++) {
		struct consumer *k = &consumers[i];
		const struct node *n = &c->nodes[k->node];

		if (k->handle && n->up && n->incarnation == k->incarnation)
			continue;
		n = &c->nodes[k->node = random_node()];
		k->handle = n->up && !n->frozen ? ++last_handle : 0;
		k->incarnation = n->incarnation;
		if (!k->handle)
			continue;
		cluster_subscribe(c, k->node, names[i % QUEUES], (uint8_t)(i + 1), k->handle,
			k->revision, ";prefetch=8");
		/* A consumer resumes even if its first event has not arrived yet. */
		k->revision = RP_MAX(k->revision, 1u);
	}
	if (running)
		cluster_after(c, 200 * MS, reconnect, NULL);
}

/* ---- The operator ---- */

static void start(unsigned node)
{
	NOTE("node %" PRIu64 " starts", c->nodes[node].id);
	cluster_start(c, node);
	check_all_copies();
}

static void crash(unsigned node)
{
	if (!c->nodes[node].up)
		return;
	NOTE("node %" PRIu64 " crashes", c->nodes[node].id);
	cluster_crash(c, node);
	this_round.damaged &= ~(1u << node);
}

static unsigned count_role(enum role role)
{
	unsigned count = 0;

	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++)
		count += roles[i] == role;
	return count;
}

static void propose(enum rp_raft_command_type type, uint64_t id, bool learner)
{
	struct member *via = &sim.nodes[random_node()];

	if (via->raft && via->paused_ns <= c->now_ns)
		clients_propose(via, (struct rp_raft_command){.type = type,
					     .member = id,
					     .number = learner,
					     .urls = urls_of(id)});
}

/* Takes the next step for one place. A new node has a new id and empty disks. */
static void operate_place(unsigned node, const struct rp_raft_machine *machine)
{
	struct member *n = &sim.nodes[node];
	const struct rp_raft_member *listed = n->id ? rp_raft_member_find(machine, n->id) : NULL;

	if (roles[node] == ROLE_VACANT &&
		count_role(ROLE_MEMBER) + count_role(ROLE_JOINING) < wanted_size) {
		roles[node] = ROLE_JOINING;
		n->id = node_id(node) + CLUSTER_NODES_MAX * ++joined;
		n->founder = n->lost = n->disk_full = false;
		disk_wipe(&n->disk);
		world_wipe(node);
	} else if (roles[node] == ROLE_JOINING && !listed) {
		propose(RP_RAFT_MEMBER_ADD, n->id, random_below(3) == 0);
	} else if (roles[node] == ROLE_JOINING) {
		roles[node] = ROLE_MEMBER;
		counts.members_added++;
		counts.learners_added += listed->learner;
		cluster_replace(c, node, n->id);
		start(node);
	} else if (roles[node] == ROLE_MEMBER && listed && listed->learner) {
		propose(RP_RAFT_MEMBER_PROMOTE, n->id, false);
	} else if (roles[node] == ROLE_LEAVING && !listed && c->nodes[node].up) {
		/* The node usually exits by itself, but may know none of the present members. */
		if (random_below(30) == 0)
			crash(node);
	} else if (roles[node] == ROLE_LEAVING && !listed) {
		NOTE("node %" PRIu64 " has been removed", n->id);
		roles[node] = ROLE_VACANT;
		counts.members_removed++;
		n->id = 0;
		n->lost = false;
		cluster_replace(c, node, 0);
	}
}

/* Repeats the commands of `etcdctl member` until the member list matches `roles`. */
static void operate(void *ctx)
{
	struct member *best = most_advanced();
	const struct rp_raft_machine *machine;

	cluster_after(c, random_below(600 * MS), operate, NULL);
	if (!best || best->applied < world.applied)
		return;
	machine = rp_raft_machine(best->raft);
	for (uint32_t i = 0; i < machine->member_count; i++) {
		uint64_t id = machine->members[i].id;

		if (!member_find(id) || roles[id % CLUSTER_NODES_MAX] == ROLE_LEAVING)
			propose(RP_RAFT_MEMBER_REMOVE, id, false);
	}
	/* A step can crash the member that owns `machine`. */
	for (unsigned i = 0; i < CLUSTER_NODES_MAX && best->raft; i++)
		operate_place(i, machine);
}

/* ---- Faults ---- */

/* Returns the dispatcher of a queue, the Raft leader or any node. */
static unsigned choose_victim(void)
{
	uint64_t kind = random_below(3);
	unsigned node = kind == 0   ? world_dispatcher(names[random_below(3) == 0])
			: kind == 1 ? sim.last_leader % CLUSTER_NODES_MAX
				    : random_node();

	return c->nodes[node].id != 0 ? node : random_node();
}

static bool may_lose_copy(void)
{
	if (this_round.losses_left == 0)
		return false;
	this_round.losses_left--;
	return true;
}

static void crash_one(unsigned node)
{
	if (c->nodes[node].up && (on_disk || may_lose_copy())) {
		counts.crashes++;
		crash(node);
		if (random_below(3) == 0 && !sim.nodes[node].lost)
			start(node);
	}
}

static void crash_all(unsigned node)
{
	counts.power_failures += on_disk;
	for (unsigned i = 0; on_disk && i < c->node_count; i++)
		crash(i);
}

/* Cuts the links and the connections of Raft, or sometimes only one of the two kinds. */
static void cut(unsigned node)
{
	uint64_t kind = random_below(6);
	bool any = false, one_way = false;

	partition(&sim.nodes[node]);
	for (unsigned a = 0; a < CLUSTER_NODES_MAX; a++) {
		for (unsigned b = 0; b < CLUSTER_NODES_MAX; b++) {
			bool is_cut = a != b && sim.cut[a][b];

			c->cut[a][b] = is_cut && kind != 0;
			if (!is_cut || !c->nodes[a].id || !c->nodes[b].id)
				continue;
			NOTE("%s from %" PRIu64 " to %" PRIu64 " is cut",
				kind == 0   ? "Raft"
				: kind == 1 ? "the link"
					    : "all traffic",
				c->nodes[a].id, c->nodes[b].id);
			any = true;
			one_way |= !sim.cut[b][a];
		}
	}
	if (kind == 1)
		memset(sim.cut, 0, sizeof(sim.cut));
	counts.partitions[one_way] += any;
}

/* Stops the whole node, or only the control thread. */
static void freeze(unsigned node)
{
	uint64_t for_ns = random_below(6 * SEC);
	bool whole = random_below(3) > 0;

	if (!c->nodes[node].up || c->nodes[node].frozen)
		return;
	NOTE("%snode %" PRIu64 " freezes for %llu ms", whole ? "" : "the control thread of ",
		c->nodes[node].id, for_ns / MS);
	counts.freezes++;
	if (whole)
		world_freeze(node, for_ns);
	else
		sim.nodes[node].paused_ns = c->now_ns + for_ns;
}

static void slow_down_disk(unsigned node)
{
	NOTE("the disk of node %" PRIu64 " is slow", c->nodes[node].id);
	counts.slow_disks += on_disk;
	world.disk_latency_ns[node] = (random_below(2) ? 1 : 10) * SEC;
}

static void fill_disk(unsigned node)
{
	NOTE("the disk of node %" PRIu64 " is full", c->nodes[node].id);
	sim.nodes[node].disk_full = true;
}

static void drain(unsigned node)
{
	NOTE("node %" PRIu64 " drains", c->nodes[node].id);
	counts.drains++;
	if (sim.nodes[node].raft)
		cluster_set_mode(c, node, RP_QUEUES_DRAINING);
}

static void reset_streams(unsigned node)
{
	unsigned other = random_node();

	NOTE("node %" PRIu64 " resets its streams to %" PRIu64, c->nodes[node].id,
		c->nodes[other].id);
	if (node != other)
		cluster_reset(c, node, other);
}

/* Damages a message log in a way that the node can detect, and leaves Raft's files intact. */
static void damage_log(unsigned node)
{
	uint64_t kind = random_below(4);

	if (!on_disk || !may_lose_copy())
		return;
	NOTE("the logs of node %" PRIu64 " get damage of kind %" PRIu64, c->nodes[node].id, kind);
	this_round.damaged |= 1u << node;
	if (kind >= 2)
		crash(node);
	if (kind == 0) {
		world.disks[node][random_below(CLUSTER_SHARDS)].fail_next_write = true;
	} else if (kind == 3) {
		counts.deleted_logs++;
		world_wipe(node);
	} else {
		counts.bit_flips += world_flip_bit(node, true);
	}
}

/* Empties the whole data directory or damages Raft's files. The operator replaces the member. */
static void lose_disk(unsigned node)
{
	struct member *n = &sim.nodes[node];

	if (roles[node] != ROLE_MEMBER || count_role(ROLE_JOINING) > 0 || !may_lose(n) ||
		!may_lose_copy())
		return;
	NOTE("node %" PRIu64 " loses its disk", n->id);
	crash(node);
	roles[node] = ROLE_LEAVING;
	sim.shrinking = true;
	if (disk_lose(n)) {
		world_wipe(node);
		start(node);
	}
}

/* Adds a member, removes a running member, or does both. The cluster never shrinks below
 * the initial size. */
static void change_members(unsigned node)
{
	if (sim.founder_count == 1)
		return;
	if (wanted_size < CLUSTER_NODES_MAX && random_below(3) == 0) {
		NOTE("the cluster grows");
		wanted_size++;
	} else if (roles[node] == ROLE_MEMBER && !sim.shrinking && may_lose_copy()) {
		NOTE("node %" PRIu64 " is to be removed", c->nodes[node].id);
		roles[node] = ROLE_LEAVING;
		sim.shrinking = true;
		wanted_size -= wanted_size > sim.founder_count;
	}
}

/* Ends the faults, and starts the nodes that can start. */
static void heal(void)
{
	NOTE("the faults end");
	memset(c->cut, 0, sizeof(c->cut));
	memset(sim.cut, 0, sizeof(sim.cut));
	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++) {
		if (this_round.damaged & 1u << i)
			crash(i);
		world.disk_latency_ns[i] = 4 * MS;
		sim.nodes[i].disk_full = false;
		for (unsigned k = 0; k < CLUSTER_SHARDS; k++)
			world.disks[i][k].fail_next_write = false;
		if (sim.nodes[i].raft)
			cluster_set_mode(c, i, RP_QUEUES_SERVING);
		if (c->nodes[i].id != 0 && !c->nodes[i].up && !sim.nodes[i].lost)
			start(i);
	}
	this_round.damaged = 0;
}

static bool raft_is_healthy(void)
{
	struct member *best = most_advanced();

	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++) {
		if (sim.nodes[i].raft && sim.nodes[i].paused_ns > c->now_ns)
			return false;
	}
	return best && count_role(ROLE_MEMBER) == wanted_size &&
	       count_role(ROLE_VACANT) == CLUSTER_NODES_MAX - wanted_size && has_converged(best) &&
	       rp_raft_machine(best->raft)->member_count == wanted_size &&
	       rp_raft_status(best->raft)->voters == wanted_size;
}

/*
 * Accepts the loss if a queue is offline and waits for a member that has been removed. An intact
 * copy remains, so the checks still allow no loss.
 */
static void recover(const char *queue)
{
	const struct rp_durable_record *r = world_record(queue);
	struct rp_durable *d = world_durable(random_node(), queue);

	for (unsigned i = 0; d && i < r->count; i++) {
		if (!member_find(r->members[i].node) &&
			rp_durable_accept_loss(d, text(queue), c->now_ns) == 0) {
			NOTE("the operator recovers %s", queue);
			return;
		}
	}
}

static void await_health(void)
{
	sim.loss_percent = 0;
	sim.delay_ms = sim.disk_ms = 1;
	cluster_run(c, SEC);
	for (unsigned i = 0; !raft_is_healthy() || !world_is_healthy(names[PLAIN]) ||
			     !world_is_healthy(names[JOBS]);
		i++) {
		CHECK(i < 600, raft_is_healthy() ? "a queue has not regained its copies"
						 : "Raft has not recovered");
		if (i >= 200 && i % 10 < QUEUES && raft_is_healthy())
			recover(names[i % 10]);
		cluster_run(c, 100 * MS);
	}
	NOTE("the cluster is healthy");
	sim.shrinking = false;
	this_round = (struct round){world_record(names[PLAIN])->storage.min_copies - 1u};
	check_all_copies();
}

/* Lets time pass. The next fault often strikes while a swap or a write is in progress. */
static void await_next_fault(void)
{
	uint64_t swaps = world_totals.swaps, kind = random_below(3);

	if (kind == 0) {
		for (unsigned i = 0; i < 1000 && world_totals.swaps == swaps; i++)
			cluster_run(c, 4 * MS);
	} else {
		cluster_run(c, random_below(kind == 1 ? 300 * MS : 5 * SEC));
	}
	put_burst();
	cluster_run(c, random_below(6 * MS));
}

static void overlap_faults(void)
{
	/* FAULTS_CRASHES uses the first three. */
	static void (*const kinds[])(unsigned) = {crash_one, crash_one, crash_all, cut, cut, cut,
		freeze, freeze, slow_down_disk, fill_disk, drain, reset_streams, damage_log,
		damage_log, lose_disk, lose_disk, change_members, change_members};

	if (random_below(2)) {
		sim.loss_percent = (uint32_t)(random_below(2) * random_below(15));
		sim.delay_ms = 1 + (uint32_t)random_below(15);
		sim.disk_ms = 1 + (uint32_t)random_below(15);
	}
	for (uint64_t i = 1 + random_below(5); i > 0; i--) {
		uint64_t kind = random_below(faults == FAULTS_CRASHES ? 3 : RP_ARRAY_SIZE(kinds));

		kinds[kind](choose_victim());
		await_next_fault();
		if (random_below(4) == 0)
			heal();
	}
}

/*
 * Loses synced writes without a trace. The node returns with an old image of its message logs, or
 * with damage that looks like a torn write. Only a comparison with another copy reveals that loss,
 * so the round destroys no further copy.
 */
static void lose_synced_writes(unsigned node)
{
	uint64_t kind = random_below(6);
	bool old_image = kind >= 3;

	while (old_image && !world_is_member(names[PLAIN], node))
		node = random_node();
	if (old_image) {
		world_save_image(node);
		for (uint64_t i = 1 + random_below(3); i > 0; i--)
			await_next_fault();
	}
	NOTE("node %" PRIu64 " %s", c->nodes[node].id,
		old_image ? "gets an old image of its logs" : "loses synced writes");
	this_round.lying = 1u << node;
	this_round.losses_left = 0;
	if (random_below(3) > 0)
		crash_all(node);
	crash(node);
	if (old_image) {
		counts.old_images++;
		world_restore_image(node);
	} else if (kind == 0) {
		counts.bit_flips += world_flip_bit(node, false);
	} else {
		counts.zeroed_tails++;
		world_zero_tails(node, 1 + random_below(8192));
	}
	/* The nodes with the other copies often start much later. */
	for (unsigned i = 0; i < c->node_count; i++) {
		if (c->nodes[i].id != 0 && !c->nodes[i].up &&
			(i == node || !world_is_member(names[PLAIN], i) || random_below(5) == 0))
			start(i);
	}
	if (random_below(2))
		cluster_run(c, random_below(20 * SEC));
	else
		overlap_faults();
}

static void run_round(void)
{
	cluster_run(c, random_below(SEC));
	put_burst();
	cluster_run(c, random_below(6 * MS));
	if (faults == FAULTS_DRAINS) {
		drain(world_dispatcher(names[random_below(QUEUES)]));
		cluster_run(c, 4 * SEC);
	} else if (on_disk && this_round.losses_left > 0 && random_below(5) == 0) {
		lose_synced_writes(choose_victim());
	} else {
		overlap_faults();
	}
	heal();
	await_health();
}

/* ---- A run ---- */

static void prepare(uint64_t seed)
{
	static struct rp_queue_policy policies[QUEUES];

	wanted_size = seed % SEED_CYCLE == SEED_CYCLE - 1 ? 1 : seed % SEED_CYCLE % 2 ? 5 : 3;
	world_init(seed, wanted_size);
	memset(messages, 0, sizeof(messages));
	memset(consumers, 0, sizeof(consumers));
	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++)
		roles[i] = i < wanted_size ? ROLE_MEMBER : ROLE_VACANT;
	last_handle = message_count = joined = 0;
	on_disk = wanted_size == 1 || random_below(3) > 0;
	faults = random_below(12) == 0	? FAULTS_DRAINS
		 : random_below(6) == 0 ? FAULTS_CRASHES
					: FAULTS_ALL;
	ack_delay_ns = random_below(2) ? 20 * MS : 3 * SEC;
	pause_ns = random_below(3) == 0 ? 600 * MS : 3 * SEC;
	policies[PLAIN] = (struct rp_queue_policy){.match = names[PLAIN],
		.dedup_ns = 100 * SEC,
		.storage = {on_disk ? RP_QUEUE_DISK : RP_QUEUE_REPLICATED,
			wanted_size == 5 && random_below(3) == 0 ? 5 : 0}};
	/* Some seeds use a single copy, which only a drain can move to another node. */
	if (on_disk && seed % 11 == 10)
		policies[PLAIN].storage.copies = 1;
	policies[JOBS] =
		(struct rp_queue_policy){.match = names[JOBS], .storage = policies[PLAIN].storage};
	c->policies = policies;
	c->policy_count = QUEUES;
	c->hooks = (struct cluster_hooks){on_event, on_ended};
	c->memory_bytes = on_disk && random_below(2) ? 1u << 20 : 64u << 20;
	world.file_bytes = 16u << 10;
	world.on_record = on_record;
	sim.hooks.failing = describe_queues;
	sim.snapshot_entries = 4 + (uint32_t)random_below(40);
	/* The records must change even while the alarm NOSPACE refuses the keys of clients. */
	sim.quota_bytes = random_below(4) ? 0 : 2000;
	counts.seeds[wanted_size]++;
	counts.storages[on_disk]++;
	NOTE("%u nodes, %s, faults of level %d", wanted_size, on_disk ? "disk" : "replicated",
		faults);
}

/* Consumes the remaining messages, and checks that no confirmed message is missing. */
static void finish(void)
{
	producing = false;
	ack_delay_ns = 5 * MS;
	cluster_run(c, 8 * SEC);
	for (unsigned i = 0; world_info(world_dispatcher(names[PLAIN]), names[PLAIN]).messages > 0;
		i++) {
		CHECK(i < 60, "the queue does not become empty");
		cluster_run(c, SEC);
	}
	for (unsigned i = 0; i < message_count; i++) {
		const struct message *m = &messages[i];

		CHECK(!m->confirmed || m->ack_sent || (m->queue == JOBS && faults != FAULTS_DRAINS),
			"message %u is lost", i);
	}
	CHECK(rp_kv_revision(rp_raft_machine(most_advanced()->raft)->kv) >= sim.acknowledged,
		"an acknowledged write of a key is lost");
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
}

/* Returns a number that depends on every random choice of the run. */
static uint64_t run_seed(uint64_t seed)
{
	prepare(seed);
	running = producing = true;
	heal();
	reconnect(NULL);
	await_health();
	produce(NULL);
	use_keys(NULL);
	operate(NULL);
	for (unsigned i = 0; i < ROUNDS; i++)
		run_round();
	finish();
	running = false;
	world_fini();
	return c->rand.state ^ sim.rand.state ^ c->now_ns;
}

static void on_abort(int number)
{
	fprintf(stderr, "seed %" PRIu64 " has failed an assertion\n", sim.seed);
}

int main(int argc, char **argv)
{
	uint64_t first = argc > 1 ? strtoull(argv[1], NULL, 0) : 0,
		 count = argc > 2 ? strtoull(argv[2], NULL, 0) : 1, digest;
	bool absent = false;

	verbose = count == 1;
	rp_log_set_level(verbose ? RP_LOG_INFO : RP_LOG_CRIT);
	signal(SIGABRT, on_abort);
	digest = run_seed(first);
	for (uint64_t seed = first + 1; seed < first + count; seed++)
		run_seed(seed);
#define X(text, value)                             \
	printf("%10" PRIu64 " %s\n", value, text); \
	absent |= (value) == 0;
	EVENTS(X)
#undef X
	if (absent && count >= COVERING_SEEDS) {
		fprintf(stderr, "the seeds have not exercised the events that have the count 0\n");
		return 1;
	}
	CHECK(verbose || run_seed(first) == digest, "a second run of the seed differs");
	return 0;
}
