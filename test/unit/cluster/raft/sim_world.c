/* SPDX-License-Identifier: Apache-2.0 */

/* The network, the disks and the clock of the simulation; see sim.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "sim.h"

struct node *node_find(uint64_t id)
{
	for (struct node *n = sim.nodes; id != 0 && n < sim.nodes + SIM_NODES; n++)
		if (n->id == id)
			return n;
	return NULL;
}

/* Returns a delay that is usually at most `ms`, and sometimes several election timeouts. */
static uint64_t delay(uint32_t ms)
{
	return 1 + pick(ms > 1 && pick(50) == 0 ? 4 * SIM_ELECTION_MS * MS : ms * MS);
}

static bool on_send(void *ctx, uint64_t to, struct rp_span message)
{
	struct node *n = ctx, *target = node_find(to);
	struct packet *p;

	if (!target || sim.cut[n - sim.nodes][target - sim.nodes] || pick(100) < sim.loss_percent)
		return pick(2);
	if (sim.packet_count == sim.packet_size) {
		sim.packet_size = 2 * sim.packet_size + 64;
		sim.packets = realloc(sim.packets, sim.packet_size * sizeof(*p));
	}
	p = &sim.packets[sim.packet_count++];
	*p = (struct packet){sim.now_ns + delay(sim.delay_ms), n->id, to, n->disk.id, {0}};
	rp_raft_put(&p->bytes, message.data, message.length);
	return true;
}

static void on_write(void *ctx, const struct rp_raft_write *w)
{
	struct node *n = ctx;

	CHECK(!n->write, "two writes are open");
	n->write = w;
	n->write_ns = sim.now_ns + delay(sim.disk_ms);
}

static void on_save(void *ctx, const struct rp_raft_snapshot *s)
{
	struct node *n = ctx;

	CHECK(!n->save, "two snapshots are being saved");
	n->save = s;
	n->save_ns = sim.now_ns + delay(4 * sim.disk_ms);
}

static bool on_read(void *ctx, uint64_t offset, void *out, size_t length)
{
	struct node *n = ctx;

	CHECK(offset + length <= n->disk.snapshot.length, "a read beyond the snapshot");
	memcpy(out, n->disk.snapshot.data + offset, length);
	if (length > 0 && sim.loss_percent > 0 && pick(100) == 0)
		((uint8_t *)out)[pick(length)] ^= 1;
	return true;
}

static void disk_write(struct disk *d, const struct rp_raft_write *w)
{
	CHECK(w->from + w->count <= SIM_LOG_MAX, "the log is too long for the simulation");
	d->state.length = 0;
	rp_raft_put(&d->state, w->state.data, w->state.length);
	for (uint64_t i = d->first; i < RP_MIN(w->first, d->end); i++)
		rp_raft_buffer_free(&d->entries[i]);
	for (uint64_t i = w->from; i < d->end; i++)
		rp_raft_buffer_free(&d->entries[i]);
	for (uint32_t i = 0; i < w->count; i++)
		rp_raft_put(&d->entries[w->from + i], w->entries[i]->record, w->entries[i]->length);
	d->first = RP_MIN(w->first, w->from);
	d->end = w->from + w->count;
}

static void disk_save(struct disk *d, const struct rp_raft_snapshot *s)
{
	d->snapshot.length = 0;
	rp_raft_snapshot_write(s, rp_raft_put, &d->snapshot);
}

void disk_wipe(struct disk *d)
{
	rp_raft_buffer_free(&d->state);
	rp_raft_buffer_free(&d->snapshot);
	for (uint64_t i = d->first; i < d->end; i++)
		rp_raft_buffer_free(&d->entries[i]);
	d->first = d->end = 0;
	d->id = rp_rand_u64(&sim.rand) | 1;
}

bool node_start(struct node *n)
{
	static const struct rp_raft_ops ops = {on_send, on_write, on_save, on_read};
	static struct rp_span entries[SIM_LOG_MAX];
	struct rp_raft_stored stored = {rp_raft_buffer_span(&n->disk.state),
		rp_raft_buffer_span(&n->disk.snapshot), entries, 0};
	char urls[32];
	const char *why;
	struct rp_raft_config config = {.node = n->id,
		.disk = n->disk.id,
		.seed = rp_rand_u64(&sim.rand),
		.election_ms = SIM_ELECTION_MS,
		.heartbeat_ms = SIM_ELECTION_MS / 5,
		.snapshot_entries = sim.snapshot_entries,
		.chunk_bytes = sim.chunk_bytes,
		.peer_urls = urls,
		.client_urls = urls,
		/* The quotas differ, because only the leader's quota may have an effect. */
		.settings = {sim.quota_bytes * (1 + n->id % 2), sim.history_ns, "node"},
		.founders = sim.founders,
		.founder_count = n->founder ? sim.founder_count : 0,
		.force_new_cluster = n->force_new,
		.ops = &ops,
		.ctx = n};

	snprintf(urls, sizeof(urls), "http://%" PRIu64, n->id);
	for (uint64_t i = n->disk.first; i < n->disk.end; i++)
		if (n->disk.entries[i].length > 0)
			entries[stored.count++] = rp_raft_buffer_span(&n->disk.entries[i]);
	n->raft = rp_raft_create(&config, &stored, sim.now_ns, &why);
	CHECK(n->raft || n->lost, "node %" PRIu64 " refuses an intact disk: %s", n->id, why);
	n->run_ns = n->paused_ns = 0;
	if (n->raft)
		clients_attach(n);
	return n->raft;
}

void node_crash(struct node *n)
{
	const struct rp_raft_status *s;

	if (!n->raft)
		return;
	if (n->write && !n->disk_full && pick(2))
		disk_write(&n->disk, n->write);
	if (n->save && !n->disk_full && pick(2))
		disk_save(&n->disk, n->save);
	s = rp_raft_status(n->raft);
	totals.snapshots_installed += s->snapshots_installed;
	totals.proposals_repeated += s->proposals_repeated;
	totals.leases_expired += s->leases_expired;
	clients_detach(n);
	rp_raft_destroy(n->raft);
	n->raft = NULL;
	n->write = NULL;
	n->save = NULL;
}

static void deliver(struct packet *p)
{
	struct node *to = node_find(p->to), *from = node_find(p->from);
	enum rp_raft_end refusal;

	if (!to || !to->raft)
		return;
	refusal = rp_raft_receive(to->raft, p->from, rp_raft_buffer_span(&p->bytes), sim.now_ns);
	to->run_ns = RP_MIN(to->run_ns, sim.now_ns + pick(MS / 4));
	if (refusal && from && from->raft && from->disk.id == p->from_disk) {
		rp_raft_end(from->raft, refusal);
		from->run_ns = 0;
	}
}

static void node_step(struct node *n)
{
	int status = n->disk_full ? -ENOSPC : 0;
	enum rp_raft_end end;

	if (n->write && n->write_ns <= sim.now_ns) {
		if (status == 0)
			disk_write(&n->disk, n->write);
		n->write = NULL;
		rp_raft_written(n->raft, status, sim.now_ns);
	}
	if (n->save && n->save_ns <= sim.now_ns) {
		if (status == 0)
			disk_save(&n->disk, n->save);
		n->save = NULL;
		rp_raft_snapshot_saved(n->raft, status, n->disk.snapshot.length, sim.now_ns);
	}
	n->run_ns = rp_raft_run(n->raft, sim.now_ns, sim.now_ns / RP_NS_PER_US + n->id * 1000);
	clients_check(n);
	end = rp_raft_status(n->raft)->end;
	if (end == RP_RAFT_END_NONE)
		return;
	CHECK(end == RP_RAFT_END_REMOVED || (end == RP_RAFT_END_DISK_LOST && n->lost),
		"node %" PRIu64 " has ended with reason %d", n->id, end);
	totals.empty_disks_refused += end == RP_RAFT_END_DISK_LOST;
	node_crash(n);
}

static uint64_t node_due_ns(const struct node *n)
{
	uint64_t due_ns = n->run_ns;

	if (!n->raft)
		return RP_NEVER;
	if (n->write)
		due_ns = RP_MIN(due_ns, n->write_ns);
	if (n->save)
		due_ns = RP_MIN(due_ns, n->save_ns);
	return RP_MAX(due_ns, n->paused_ns);
}

void world_run(uint64_t duration_ns)
{
	uint64_t end_ns = sim.now_ns + duration_ns;

	for (;;) {
		uint64_t next_ns = end_ns;
		struct packet *packet = NULL, taken;
		struct node *node = NULL, *to;

		for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++)
			if (node_due_ns(n) < next_ns)
				next_ns = node_due_ns(node = n);
		for (size_t i = 0; i < sim.packet_count; i++)
			if (sim.packets[i].due_ns < next_ns)
				next_ns = (packet = &sim.packets[i])->due_ns;
		sim.now_ns = RP_MAX(sim.now_ns + 1, next_ns);
		if (packet && (to = node_find(packet->to)) && to->paused_ns > sim.now_ns) {
			packet->due_ns = to->paused_ns + pick(MS);
		} else if (packet) {
			taken = *packet;
			*packet = sim.packets[--sim.packet_count];
			deliver(&taken);
			rp_raft_buffer_free(&taken.bytes);
		} else if (node) {
			node_step(node);
		} else {
			return;
		}
	}
}

void world_free(void)
{
	for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++) {
		node_crash(n);
		disk_wipe(&n->disk);
	}
	while (sim.packet_count > 0)
		rp_raft_buffer_free(&sim.packets[--sim.packet_count].bytes);
	free(sim.packets);
}
