/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Keeps the records of durable queues in hidden keys of the Raft store; see durable.h. Clients can
 * neither read nor delete those keys. The shards and the control thread talk through mailboxes.
 */

#include <stdlib.h>

#include <base/util/assert.h>
#include <node/control/durable_priv.h>
#include <node/control/raft_priv.h>

#define PREFIX RP_KV_HIDDEN_PREFIX "queue/"
#define PREFIX_END RP_KV_HIDDEN_PREFIX "queue0"
#define PREFIX_BYTES (sizeof(PREFIX) - 1)
#define STARTING_TICK_NS (10 * RP_NS_PER_MS)
#define SLOW_WRITE_NS RP_NS_PER_S
#define SLOW_MEMORY_NS (30 * RP_NS_PER_S)

/* A record on its way to a shard, or a proposal on its way to Raft. */
struct record_mail {
	struct rp_list link;
	uint64_t expected;
	size_t key_bytes, value_bytes;
	uint8_t key[PREFIX_BYTES + RP_NAME_BYTES_MAX];
	/* The extra byte lets the shard see that a longer value is malformed. */
	uint8_t value[sizeof(struct rp_durable_record) + 1];
};

/* The periodic exchange with a shard. */
struct tick_mail {
	struct rp_durable_settings settings;
	uint64_t free_bytes;
	bool becomes_ready;
	struct rp_durable_stats stats;
};

static struct record_mail *record_mail_new(struct rp_span name)
{
	struct record_mail *m = calloc(1, sizeof(*m));

	RP_ASSERT(m != NULL);
	memcpy(m->key, PREFIX, PREFIX_BYTES);
	rp_span_write(m->key + PREFIX_BYTES, name);
	m->key_bytes = PREFIX_BYTES + name.length;
	return m;
}

static struct rp_span name_of(const struct record_mail *m)
{
	return (struct rp_span){m->key + PREFIX_BYTES, m->key_bytes - PREFIX_BYTES};
}

/* ---- Proposals ---- */

static void on_proposed(void *ctx, const struct rp_raft_result *result)
{
	/* The shard watches the record, and repeats a proposal that has had no effect. */
}

static void propose(void *ctx, void *mail)
{
	struct rp_control *ctl = ctx;
	struct record_mail *m = mail;
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_SWAP,
		.key = {m->key, m->key_bytes},
		.value = {m->value, m->value_bytes},
		.user = m->expected};
	const struct rp_kv_txn txn = {.system = &op, .system_count = 1};

	if (ctl->durable.host && ctl->raft.status->leader != 0) {
		rp_raft_propose(ctl->raft.host->raft,
			&(struct rp_raft_command){.type = RP_RAFT_TXN, .txn = &txn}, on_proposed,
			NULL);
		raft_kick(ctl->raft.host);
	}
	free(m);
}

static void shard_swap(
	void *ctx, struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct rp_control *ctl = ((struct durable_shard *)ctx)->host->ctl;
	struct record_mail *m = record_mail_new(name);

	m->expected = expected;
	m->value_bytes = record ? sizeof(*record) : 0;
	rp_span_write(m->value, (struct rp_span){(const uint8_t *)record, m->value_bytes});
	rp_mailbox_post(&ctl->mailbox, propose, ctl, m);
}

static const struct rp_durable_ops durable_ops = {
	.swap = shard_swap,
	.write = durable_files_write,
	.read = durable_files_read,
};

/* ---- Records ---- */

static void shard_on_record(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct record_mail *m = mail;

	if (s->durable)
		rp_durable_set_record(s->durable, name_of(m),
			(struct rp_span){m->value, m->value_bytes}, durable_now(s));
	free(m);
}

/* Sends the present values of the records that have changed to their shards. */
static void send_changed(void *ctx)
{
	struct durable_host *h = ctx;
	struct rp_list *n;

	while ((n = rp_list_pop_front(&h->changed))) {
		struct record_mail *m = rp_list_entry(n, struct record_mail, link);
		uint32_t hash = rp_queue_hash(name_of(m).data, name_of(m).length);
		struct durable_shard *s = &h->shards[rp_hash_pick(hash, h->shard_count)];
		struct rp_kv_record r;

		if (rp_kv_record_get(h->ctl->raft.kv, (struct rp_span){m->key, m->key_bytes}, &r) &&
			!r.deleted) {
			m->value_bytes = r.value.length = RP_MIN(r.value.length, sizeof(m->value));
			rp_span_write(m->value, r.value);
		}
		rp_mailbox_post(rp_shard_mailbox(s->shard), shard_on_record, s, m);
	}
}

static void note_key(struct durable_host *h, struct rp_span key)
{
	if (key.length <= PREFIX_BYTES || key.length > PREFIX_BYTES + RP_NAME_BYTES_MAX ||
		memcmp(key.data, PREFIX, PREFIX_BYTES) != 0)
		return;
	rp_list_push_back(&h->changed, &record_mail_new((struct rp_span){key.data + PREFIX_BYTES,
								key.length - PREFIX_BYTES})
						->link);
	rp_loop_task_post(h->ctl->loop, &h->task);
}

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	/* Hidden keys have calls of their own. */
	for (uint32_t i = 0; i < count && rp_kv_is_hidden(rp_kv_version_key(events[i].kv)); i++)
		note_key(ctx, rp_kv_version_key(events[i].kv));
}

static void note_all_keys(struct durable_host *h)
{
	const struct rp_span end = {(const uint8_t *)PREFIX_END, PREFIX_BYTES};
	struct rp_kv_record r = {.key = {(const uint8_t *)PREFIX, PREFIX_BYTES}};

	while (rp_kv_record_page(h->ctl->raft.kv, r.key, true, end, &r, 1) == 1)
		note_key(h, r.key);
}

/* ---- The periodic exchange ---- */

static void on_stats(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct rp_durable_stats *sum = &s->host->ctl->durable.stats;
	struct tick_mail *m = mail;

#define X(name, help) sum->name += m->stats.name - s->stats.name;
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
	s->stats = m->stats;
	free(m);
}

static void shard_on_tick(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct tick_mail *m = mail;

	rp_durable_configure(s->durable, &m->settings);
	rp_durable_set_free_bytes(s->durable, m->free_bytes);
	if (m->becomes_ready)
		rp_durable_set_ready(s->durable, durable_now(s));
	rp_durable_stats(s->durable, durable_now(s), &m->stats);
	rp_mailbox_post(&s->host->ctl->mailbox, on_stats, s, m);
}

static void watch_writes(struct durable_host *h)
{
	uint64_t now_ns = rp_loop_clock_ns(), *slow_ns = &h->ctl->durable.slow_ns;

	if (now_ns >= h->slow_until_ns)
		*slow_ns = 0;
	for (uint32_t i = 0; i < h->shard_count; i++) {
		uint64_t began_ns = atomic_load(&h->shards[i].write_began_ns);
		uint64_t took_ns = atomic_exchange(&h->shards[i].write_longest_ns, 0);

		if (began_ns != 0 && began_ns < now_ns)
			took_ns = RP_MAX(took_ns, now_ns - began_ns);
		if (took_ns >= SLOW_WRITE_NS) {
			*slow_ns = took_ns;
			h->slow_until_ns = now_ns + SLOW_MEMORY_NS;
		}
	}
}

static void on_tick(void *ctx)
{
	struct durable_host *h = ctx;
	struct rp_control *ctl = h->ctl;
	const struct rp_raft_machine *machine = rp_raft_machine(ctl->raft.host->raft);
	struct tick_mail tick;

	rp_loop_timer_in(ctl->loop, &h->timer, ctl->raft.ready ? RP_NS_PER_S : STARTING_TICK_NS);
	if (!ctl->raft.ready)
		return;
	/* The shards compare settings together with their padding. */
	memset(&tick, 0, sizeof(tick));
	tick.settings.queues_max =
		(ctl->conf->queues.durable_max + h->shard_count - 1) / h->shard_count;
	tick.settings.reserve_bytes = h->reserve_bytes;
	for (uint32_t i = 0; i < RP_MIN(machine->member_count, RP_DURABLE_NODES_MAX); i++) {
		if (!machine->members[i].learner)
			tick.settings.nodes[tick.settings.node_count++] = machine->members[i].id;
	}
	tick.free_bytes = durable_files_free_bytes(h);
	tick.becomes_ready = !h->ready;
	h->ready = true;
	send_changed(h);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		struct tick_mail *m = malloc(sizeof(*m));

		RP_ASSERT(m != NULL);
		memcpy(m, &tick, sizeof(tick));
		rp_mailbox_post(
			rp_shard_mailbox(h->shards[i].shard), shard_on_tick, &h->shards[i], m);
	}
	watch_writes(h);
}

/* ---- The shards' loops ---- */

static bool shard_receive(void *ctx, uint64_t now_ns)
{
	return false;
}

static bool shard_flush(void *ctx, uint64_t now_ns)
{
	struct durable_shard *s = ctx;

	s->flush_ns = rp_durable_flush(s->durable, now_ns);
	return false;
}

static uint64_t shard_sleep_begin(void *ctx, uint64_t now_ns)
{
	return ((struct durable_shard *)ctx)->flush_ns;
}

/* ---- The component ---- */

static int shard_init(
	struct durable_host *h, uint32_t index, uint64_t owner, struct control_error *error)
{
	const struct rp_durable_config config = {.owner = owner, .file_bytes = h->file_bytes};
	struct durable_shard *s = &h->shards[index];
	const struct rp_protocol protocol = {.receive = shard_receive,
		.flush = shard_flush,
		.sleep_begin = shard_sleep_begin,
		.fd = -1,
		.ctx = s};

	s->host = h;
	s->index = index;
	s->shard = h->ctl->config.shards[index];
	s->durable = rp_durable_create(
		rp_engine_queues(rp_shard_engine(s->shard)), &config, &durable_ops, s);
	return durable_files_start(s, error) ?: rp_shard_add_protocol(s->shard, &protocol);
}

static int durable_init(struct rp_control *ctl, struct control_error *error)
{
	struct durable_host *h;
	uint64_t owner;
	int rc;

	if (!ctl->raft.host || !ctl->config.shards)
		return 0;
	h = ctl->durable.host = calloc(1, sizeof(*h));
	RP_ASSERT(h != NULL);
	h->ctl = ctl;
	h->shard_count = ctl->config.self.shards;
	h->hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = h};
	pthread_mutex_init(&h->ballast_lock, NULL);
	rp_list_init(&h->changed);
	rp_loop_task_setup(&h->task, send_changed, h);
	rp_loop_timer_setup(&h->timer, on_tick, h);
	rp_kv_hook_add(ctl->raft.kv, &h->hook);
	owner = rp_storage_identity(ctl->raft.host->data->storage)->disk;
	rc = durable_files_open(h, owner, error);
	for (uint32_t i = 0; rc == 0 && i < h->shard_count; i++)
		rc = shard_init(h, i, owner, error);
	if (rc == 0) {
		note_all_keys(h);
		rp_loop_timer_in(ctl->loop, &h->timer, 0);
	}
	return rc;
}

static void durable_fini(struct rp_control *ctl)
{
	struct durable_host *h = ctl->durable.host;
	struct rp_list *n;

	if (!h)
		return;
	durable_files_close(h);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		if (h->shards[i].durable)
			rp_durable_destroy(h->shards[i].durable);
		h->shards[i].durable = NULL;
	}
	ctl->durable.host = NULL;
	control_components_run_mail(ctl);
	rp_kv_hook_remove(ctl->raft.kv, &h->hook);
	rp_loop_task_cancel(&h->task);
	rp_loop_timer_cancel(&h->timer);
	while ((n = rp_list_pop_front(&h->changed)))
		free(rp_list_entry(n, struct record_mail, link));
	pthread_mutex_destroy(&h->ballast_lock);
	free(h);
}

const struct control_component control_durable_component = {
	.name = "durable queues",
	.init = durable_init,
	.fini = durable_fini,
};

void control_durable_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
	if (!ctl->durable.host)
		return;
#define X(name, help) rp_metrics_add(m, RP_METRIC_durable_##name, "", ctl->durable.stats.name);
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
}
