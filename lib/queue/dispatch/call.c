/* SPDX-License-Identifier: Apache-2.0 */

/* The table of open calls. See call.h. */

#include <base/util/assert.h>
#include <queue/dispatch/call.h>
#include <queue/state.h>

#define CALLS_MAX 256
/*
 * The calls of a tenant must not fill the rings between the threads. Each queue may have a few
 * more, because the rest may wait for a dead node.
 */
#define TENANT_CALLS_MAX 512
#define QUEUE_CALLS_MIN 4
/* Dead letters in transit are copies, and must not use up the shard's limit on pending commands. */
#define DEAD_LETTER_BYTES_MAX (8u << 20)
/* If those copies filled a small memory budget, their destination would refuse them. */
#define DEAD_LETTER_BUDGET_DIVISOR 16

/* Returns how many bytes of dead letters a queue may have in transit. */
static uint64_t dead_letter_bytes_limit(const struct rp_queues *qs)
{
	uint64_t budget_bytes =
		__atomic_load_n(&qs->allocator.budget->limit_bytes, __ATOMIC_RELAXED);

	return RP_MIN(budget_bytes / DEAD_LETTER_BUDGET_DIVISOR, (uint64_t)DEAD_LETTER_BYTES_MAX);
}

static size_t call_bytes(const struct rp_queue_request *request)
{
	return sizeof(struct call) + request->body_bytes + request->name.length;
}

/* A check that waits for a dead node must delay neither other calls nor a transfer. */
static bool call_is_counted(const struct call *call)
{
	return call->request.type != RP_QUEUE_JOB_CHECK;
}

/* Allocates a call with space for the request's body and name, and gives the call its token. */
static struct call *call_alloc(
	struct rp_queues *qs, struct memory *memory, struct rp_queue_request request)
{
	struct call *call = memory_alloc(memory, call_bytes(&request));

	*call = (struct call){.request = request};
	/*
	 * Without the serial's zero bits, the token has the size that rp_queue_ops.call() allows.
	 */
	call->request.token = next_serial(qs) / (ATTACH_SERIAL_MASK + 1);
	rp_list_init(&call->due);
	rp_hmap_add(&qs->calls, &call->by_token, call->request.token);
	return call;
}

void call_without_owner(
	struct rp_queues *qs, const struct rp_queue_request *request, const uint8_t *body)
{
	struct call *call = call_alloc(qs, &qs->memory, *request);
	uint8_t *name = rp_span_write(call->body, (struct rp_span){body, request->body_bytes});

	rp_span_write(name, request->name);
	call->request.name.data = name;
	rp_list_init(&call->link);
	rp_list_push_back(&qs->calls_due, &call->due);
}

/* Opens a call of a state. */
static struct call *call_new(struct state *s, struct rp_queue_request request)
{
	struct call *call = call_alloc(s->qs, s->memory, request);

	call->owner = s;
	rp_list_push_back(&s->calls, &call->link);
	if (call_is_counted(call)) {
		s->call_count++;
		call->workload = workload_hold(s->queue->roles->workload);
		call->workload->call_count++;
	}
	work_spend(s->qs, RP_COST_ITEM);
	return call;
}

struct call *call_about_job(struct state *s, enum rp_queue_command type, struct rp_span queue,
	struct rp_span head, struct rp_span key, struct rp_span reason)
{
	const struct rp_queue_request request = {.type = type,
		.name = queue,
		.hash = rp_queue_hash(queue.data, queue.length),
		.body_bytes = (uint32_t)(head.length + key.length + reason.length)};
	struct call *call = call_new(s, request);
	uint8_t *out;

	out = rp_span_write(call->body, head);
	((struct rp_job_name *)call->body)->key_bytes = (uint8_t)key.length;
	out = rp_span_write(out, key);
	out = rp_span_write(out, reason);
	/* The call can outlive the caller's copy of the name. */
	rp_span_write(out, queue);
	call->request.name.data = out;
	rp_list_push_back(&s->qs->calls_due, &call->due);
	return call;
}

struct call *call_for_dead_letter(struct state *s, uint32_t bytes)
{
	struct call *call = call_new(s, (struct rp_queue_request){0});

	call->dead_letter_bytes = bytes;
	s->dead_letter_bytes += bytes;
	work_spend(s->qs, rp_cost_copy(RP_MIN(bytes, (uint32_t)RP_BUFFER_BYTES_MIN)));
	return call;
}

void call_bind(struct call *call, struct entry *e)
{
	call->message_id = e->id;
	entry_await_call(e, call->request.token);
}

void call_retry_later(struct entry *e)
{
	struct rp_queues *qs = e->owner->qs;

	entry_await_call(e, 0);
	queue_timer_set(qs, &e->timer, qs->now_ns + CALL_RETRY_NS);
}

struct call *call_find(const struct rp_queues *qs, uint64_t token)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->calls, token);

	return n ? RP_CONTAINER_OF(n, struct call, by_token) : NULL;
}

/* Takes a call out of the state's list and counts. */
static void call_unlink(struct call *call)
{
	struct state *s = call->owner;

	if (call_is_counted(call)) {
		RP_ASSERT(s->call_count > 0);
		s->call_count--;
		call->workload->call_count--;
		workload_release(s->qs, call->workload);
		call->workload = NULL;
	}
	s->dead_letter_bytes -= call->dead_letter_bytes;
	call->owner = NULL;
	rp_list_unlink(&call->link);
}

void call_orphan(struct call *call)
{
	struct state *s = call->owner;

	/* The call may outlive the queue's roles. */
	memory_move(s->memory, &s->qs->memory, call_bytes(&call->request));
	call_unlink(call);
}

void call_free(struct rp_queues *qs, struct call *call)
{
	struct memory *memory = call->owner ? call->owner->memory : &qs->memory;

	if (call->owner)
		call_unlink(call);
	rp_list_remove(&call->due);
	rp_hmap_remove(&qs->calls, &call->by_token);
	memory_free(memory, call, call_bytes(&call->request));
}

bool calls_may_open(const struct state *s)
{
	const struct workload *w = s->queue->roles->workload;

	if (s->call_count >= QUEUE_CALLS_MIN &&
		workload_is_at_limit(s->qs, w, w->call_count, TENANT_CALLS_MAX))
		return false;
	if (s->dead_letter_bytes > 0 && s->dead_letter_bytes >= dead_letter_bytes_limit(s->qs))
		return false;
	return s->call_count < CALLS_MAX;
}

void calls_fini(struct state *s)
{
	while (!rp_list_empty(&s->calls))
		call_orphan(rp_list_entry(s->calls.next, struct call, link));
}
