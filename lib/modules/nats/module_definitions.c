/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Writes the definitions of streams and consumers for the shards, on the control thread. See
 * module_definitions_priv.h.
 */

#include <errno.h>

#include <base/util/alloc.h>
#include <model/subject.h>
#include <modules/nats/module_definitions_priv.h>
#include <modules/nats/module_priv.h>
#include <modules/nats/module_shard_priv.h>
#include <node/control/catalog/catalog_write.h>

/*
 * Reports the outcome of a write to its shard, after the definitions that the outcome rests on, and
 * frees the proposal.
 */
static void proposal_finish(struct nats_proposal *p)
{
	const struct rp_span reason = {(const uint8_t *)p->reason, strlen(p->reason) + 1};
	const struct rp_ring_msg m = {.type = RP_RING_MSG_NATS_WRITTEN,
		.bytes = rp_ring_bytes_join(&reason, 1),
		.nats_written = {.write = p->write, .rc = p->rc}};

	control_catalog_publish(p->shard->owner->env->catalog);
	nats_shard_send(p->shard, &m);
	free(p);
}

static void propose(struct nats_proposal *p);

static void on_proposed(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct nats_proposal *p = ctx;
	const struct rp_catalog *catalog = control_catalog_current(p->shard->owner->env->catalog);
	struct rp_list deferred, *link;

	rp_list_init(&deferred);
	rp_list_splice_back(&deferred, &p->shard->owner->deferred);
	if (status == RP_GRPC_INVALID_ARGUMENT && p->write->version < catalog->stream_version) {
		/*
		 * The shard finds the conflict with the newer definitions, and knows its
		 * error code.
		 */
		p->rc = -ESTALE;
	} else if (status != RP_GRPC_OK || r->error) {
		bool is_full = status == RP_GRPC_OK ? r->error == RP_KV_NO_SPACE
						    : status == RP_GRPC_RESOURCE_EXHAUSTED;

		p->rc = is_full || status == RP_GRPC_INVALID_ARGUMENT ? -EPERM : -EIO;
		snprintf(p->reason, sizeof(p->reason), "%s",
			status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
	} else if (!r->txn.succeeded) {
		p->rc = -ESTALE;
	}
	rp_list_remove(&p->link);
	rp_arena_free(&p->arena);
	proposal_finish(p);
	while ((link = rp_list_pop_front(&deferred)))
		propose(rp_list_entry(link, struct nats_proposal, link));
}

static struct rp_span proposal_key(struct nats_proposal *p, struct rp_span path)
{
	return rp_definition_key_format(rp_arena_alloc(&p->arena, RP_DEFINITION_KEY_BYTES), path);
}

static struct rp_kv_op op_of(struct nats_proposal *p, const struct rp_nats_change *change)
{
	struct rp_span key = proposal_key(p, rp_span_of(change->path)), end = {0};

	if (change->value)
		return (struct rp_kv_op){
			.type = RP_KV_OP_PUT, .put = {key, rp_span_of(change->value)}};
	if (key.data[key.length - 1] == '/') {
		end = proposal_key(p, rp_span_of(change->path));
		((uint8_t *)end.data)[end.length - 1]++;
	}
	return (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {key, end}};
}

/*
 * Writes a shard's changes, unless the shard has checked the changes against outdated definitions.
 */
static void propose(struct nats_proposal *p)
{
	struct nats_module *n = p->shard->owner;
	const struct rp_catalog *catalog = control_catalog_current(n->env->catalog);
	const struct rp_nats_write *w = p->write;
	struct rp_span rest = rp_span_of(w->changes[0].path), queue = rp_subject_cut(&rest, '/');
	struct rp_kv_op *ops;

	/* Raft applies a proposal later, and the two proposals may conflict. */
	if (!rp_list_empty(&n->writes) && n->proposed_version == catalog->stream_version) {
		rp_list_push_back(&n->deferred, &p->link);
		return;
	}
	/* The writer checks for conflicts with other queues, whose changes thus do no harm. */
	if (w->version < control_catalog_queue_version(n->env->catalog, queue)) {
		p->rc = -ESTALE;
		proposal_finish(p);
		return;
	}
	if (w->expects_no_record && control_queue_is_durable(n->env->catalog, queue)) {
		p->rc = -EEXIST;
		proposal_finish(p);
		return;
	}
	ops = rp_arena_alloc(&p->arena, w->count * sizeof(*ops));
	for (uint32_t i = 0; i < w->count; i++)
		ops[i] = op_of(p, &w->changes[i]);
	/* The last change is that of the stream itself, or of one consumer. */
	p->compares[0] = control_catalog_unchanged(n->env->catalog, proposal_key(p, queue));
	p->compares[1] = control_catalog_unchanged(
		n->env->catalog, proposal_key(p, rp_span_of(w->changes[w->count - 1].path)));
	p->txn = (struct rp_kv_txn){.compares = p->compares,
		.compare_count = RP_ARRAY_SIZE(p->compares),
		.success = ops,
		.success_count = w->count,
		.unchecked = true,
		.is_confined = control_catalog_quota(n->env->catalog, queue) != NULL};
	rp_list_push_back(&n->writes, &p->link);
	n->proposed_version = catalog->stream_version;
	control_writer_propose_for_shard(n->env->writer, &p->txn, w->author, on_proposed, p);
}

void nats_module_on_write(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_module *n = ctx;
	struct nats_proposal *p = rp_zalloc(sizeof(*p));

	*p = (struct nats_proposal){.shard = &n->shards[from], .write = m->nats_write.write};
	propose(p);
}
