/* SPDX-License-Identifier: Apache-2.0 */

/* The network, the disks and the clock of the simulation; see harness.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "harness.h"

struct harness harness;
struct harness_totals totals;

const char *urls_of(uint64_t id)
{
	static char urls[32];

	snprintf(urls, sizeof(urls), "http://%" PRIu64, id);
	return urls;
}

struct member *member_find(uint64_t id)
{
	for (struct member *n = harness.nodes; id != 0 && n < harness.nodes + HARNESS_NODES; n++)
		if (n->id == id)
			return n;
	return NULL;
}

/* Returns a delay that is usually at most `ms`, and sometimes several election timeouts. */
static uint64_t delay(uint32_t ms)
{
	return 1 + pick(ms > 1 && pick(50) == 0 ? 4 * harness.election_ms * MS : ms * MS);
}

static bool on_send(void *ctx, uint64_t to, struct rp_span message)
{
	struct member *n = ctx, *target = member_find(to);
	struct packet *p;

	if (!target || harness.cut[n - harness.nodes][target - harness.nodes] ||
		pick(100) < harness.loss_percent)
		return pick(2);
	if (harness.packet_count == harness.packet_size) {
		harness.packet_size = 2 * harness.packet_size + 64;
		harness.packets = realloc(harness.packets, harness.packet_size * sizeof(*p));
	}
	p = &harness.packets[harness.packet_count++];
	*p = (struct packet){harness.now_ns + delay(harness.delay_ms), n->id, to, n->disk.id, {0}};
	rp_bytebuf_append(&p->bytes, message.data, message.length);
	return true;
}

static void on_write(void *ctx, const struct rp_raft_write *w)
{
	struct member *n = ctx;

	CHECK(!n->write, "two writes are open");
	n->write = w;
	n->write_ns = harness.now_ns + delay(harness.disk_ms);
}

static void on_save(void *ctx, const struct rp_raft_snapshot *s)
{
	struct member *n = ctx;

	CHECK(!n->save, "two snapshots are being saved");
	n->save = s;
	n->save_ns = harness.now_ns + delay(4 * harness.disk_ms);
}

static bool on_read(void *ctx, uint64_t offset, void *out, size_t length)
{
	struct member *n = ctx;

	CHECK(offset + length <= n->disk.snapshot.length, "a read beyond the snapshot");
	memcpy(out, n->disk.snapshot.data + offset, length);
	if (length > 0 && harness.loss_percent > 0 && pick(100) == 0)
		((uint8_t *)out)[pick(length)] ^= 1;
	return true;
}

static void disk_write(struct member_disk *d, const struct rp_raft_write *w)
{
	CHECK(w->from + w->count <= HARNESS_LOG_MAX, "the log is too long for the simulation");
	d->state.length = 0;
	rp_bytebuf_append(&d->state, w->state.data, w->state.length);
	for (uint64_t i = d->first; i < RP_MIN(w->first, d->end); i++)
		rp_bytebuf_free(&d->entries[i]);
	for (uint64_t i = w->from; i < d->end; i++)
		rp_bytebuf_free(&d->entries[i]);
	for (uint32_t i = 0; i < w->count; i++)
		rp_bytebuf_append(
			&d->entries[w->from + i], w->entries[i]->record, w->entries[i]->length);
	d->first = RP_MIN(w->first, w->from);
	d->end = w->from + w->count;
}

static void disk_save(struct member_disk *d, const struct rp_raft_snapshot *s)
{
	d->snapshot.length = 0;
	rp_raft_snapshot_write(s, rp_raft_put, &d->snapshot);
}

void disk_wipe(struct member_disk *d)
{
	rp_bytebuf_free(&d->state);
	rp_bytebuf_free(&d->snapshot);
	for (uint64_t i = d->first; i < d->end; i++)
		rp_bytebuf_free(&d->entries[i]);
	d->first = d->end = 0;
	d->id = rp_rand_u64(&harness.rand) | 1;
}

bool member_start(struct member *n)
{
	static const struct rp_raft_ops ops = {on_send, on_write, on_save, on_read};
	static struct rp_span entries[HARNESS_LOG_MAX];
	struct rp_raft_stored stored = {
		rp_bytebuf_span(&n->disk.state), rp_bytebuf_span(&n->disk.snapshot), entries, 0};
	char urls[32];
	const char *why;
	struct rp_raft_config config = {.node = n->id,
		.disk = n->disk.id,
		.seed = rp_rand_u64(&harness.rand),
		.election_ms = harness.election_ms,
		.heartbeat_ms = harness.election_ms / 5,
		.snapshot_entries = harness.snapshot_entries,
		.chunk_bytes = harness.chunk_bytes,
		.lost_ms = harness.lost_ms,
		.peer_urls = urls,
		.client_urls = urls,
		/* The quotas differ, because only the leader's quota may have an effect. */
		.settings = {harness.quota_bytes * (1 + n->id % 2), harness.history_ns,
			harness.compaction_min_bytes},
		.founders = harness.founders,
		.founder_count = n->founder ? harness.founder_count : 0,
		.force_new_cluster = n->force_new,
		.is_edge = n->is_edge,
		.ops = &ops,
		.ctx = n};

	snprintf(urls, sizeof(urls), "http://%" PRIu64, n->id);
	snprintf(config.settings.name, sizeof(config.settings.name), HARNESS_NAME,
		(unsigned)(n - harness.nodes));
	for (uint64_t i = n->disk.first; i < n->disk.end; i++)
		if (n->disk.entries[i].length > 0)
			entries[stored.count++] = rp_bytebuf_span(&n->disk.entries[i]);
	n->raft = rp_raft_create(&config, &stored, harness.now_ns, &why);
	CHECK(n->raft || n->lost, "node %" PRIu64 " refuses an intact disk: %s", n->id, why);
	n->run_ns = n->paused_ns = 0;
	n->stutter = (struct rp_stutter){0};
	if (!n->raft)
		return false;
	clients_attach(n);
	if (harness.hooks.started)
		harness.hooks.started(n);
	return true;
}

void member_crash(struct member *n)
{
	const struct rp_raft_status *s;

	if (!n->raft)
		return;
	if (n->write && !n->disk_full && pick(2))
		disk_write(&n->disk, n->write);
	else if (n->write)
		totals.lost_writes++;
	if (n->save && !n->disk_full && pick(2))
		disk_save(&n->disk, n->save);
	s = rp_raft_status(n->raft);
	totals.snapshots_installed += s->snapshots_installed;
	totals.proposals_repeated += s->proposals_repeated;
	totals.leases_expired += s->leases_expired;
	if (harness.hooks.stopping)
		harness.hooks.stopping(n);
	clients_detach(n);
	rp_raft_destroy(n->raft);
	n->raft = NULL;
	n->write = NULL;
	n->save = NULL;
}

static void deliver(struct packet *p)
{
	struct member *to = member_find(p->to), *from = member_find(p->from);
	enum rp_raft_end refusal;

	if (!to || !to->raft)
		return;
	refusal = rp_raft_receive(to->raft, p->from, rp_bytebuf_span(&p->bytes), harness.now_ns);
	to->run_ns = RP_MIN(to->run_ns, harness.now_ns + pick(MS / 4));
	if (refusal && from && from->raft && from->disk.id == p->from_disk) {
		rp_raft_end(from->raft, refusal);
		from->run_ns = 0;
	}
}

/* A member has no timer for this purpose, so all time without a pause counts as its own work. */
static void measure_stalls(struct member *n)
{
	struct rp_stutter *s = &n->stutter;
	uint64_t work_ns = n->paused_ns > s->tick_ns ? 0 : harness.now_ns - s->tick_ns;

	rp_stutter_tick(s, harness.now_ns, s->cpu_ns + work_ns);
	rp_raft_set_stutter(n->raft, rp_stutter_level(s));
}

static void member_step(struct member *n)
{
	int status = n->disk_full ? -ENOSPC : 0;
	enum rp_raft_end end;

	if (n->write && n->write_ns <= harness.now_ns) {
		if (status == 0)
			disk_write(&n->disk, n->write);
		n->write = NULL;
		rp_raft_written(n->raft, status, harness.now_ns);
	}
	if (n->save && n->save_ns <= harness.now_ns) {
		if (status == 0)
			disk_save(&n->disk, n->save);
		n->save = NULL;
		rp_raft_snapshot_saved(n->raft, status, n->disk.snapshot.length, harness.now_ns);
	}
	measure_stalls(n);
	n->run_ns =
		rp_raft_run(n->raft, harness.now_ns, harness.now_ns / RP_NS_PER_US + n->id * 1000);
	clients_check(n);
	edges_check(n);
	if (harness.hooks.ran)
		harness.hooks.ran(n);
	end = rp_raft_status(n->raft)->end;
	if (end == RP_RAFT_END_NONE)
		return;
	CHECK(end == RP_RAFT_END_REMOVED ||
			((end == RP_RAFT_END_DISK_LOST || end == RP_RAFT_END_OLD_COPY ||
				 end == RP_RAFT_END_TOO_OLD) &&
				n->lost),
		"node %" PRIu64 " has ended with reason %d", n->id, end);
	totals.empty_disks_refused += end == RP_RAFT_END_DISK_LOST;
	member_crash(n);
}

static uint64_t member_due_ns(const struct member *n)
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

uint64_t harness_run(uint64_t duration_ns)
{
	uint64_t end_ns = harness.now_ns + duration_ns;

	for (;;) {
		uint64_t next_ns = RP_NEVER;
		struct packet *packet = NULL, taken;
		struct member *node = NULL, *to;

		for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++)
			if (member_due_ns(n) < next_ns)
				next_ns = member_due_ns(node = n);
		for (size_t i = 0; i < harness.packet_count; i++)
			if (harness.packets[i].due_ns < next_ns)
				next_ns = (packet = &harness.packets[i])->due_ns;
		harness.now_ns = RP_MAX(harness.now_ns + 1, RP_MIN(next_ns, end_ns));
		if (next_ns >= end_ns)
			return next_ns;
		if (packet && (to = member_find(packet->to)) && to->paused_ns > harness.now_ns) {
			packet->due_ns = to->paused_ns + pick(MS);
		} else if (packet) {
			taken = *packet;
			*packet = harness.packets[--harness.packet_count];
			deliver(&taken);
			rp_bytebuf_free(&taken.bytes);
		} else {
			member_step(node);
		}
	}
}

void harness_init(uint64_t seed, uint32_t election_ms)
{
	memset(&harness, 0, sizeof(harness));
	harness.seed = harness.rand.state = seed;
	harness.now_ns = RP_NS_PER_S;
	harness.election_ms = election_ms;
	rp_list_init(&harness.requests);
}

void harness_found(uint32_t count, uint64_t first_id)
{
	harness.founder_count = count;
	harness.next_id = first_id;
	for (uint32_t i = 0; i < count; i++) {
		struct member *n = &harness.nodes[i];

		n->id = harness.founders[i].id = harness.next_id++;
		n->founder = true;
		strcpy(harness.founders[i].peer_urls, urls_of(n->id));
		disk_wipe(&n->disk);
	}
}

void harness_free(void)
{
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++) {
		member_crash(n);
		disk_wipe(&n->disk);
	}
	while (harness.packet_count > 0)
		rp_bytebuf_free(&harness.packets[--harness.packet_count].bytes);
	free(harness.packets);
}
