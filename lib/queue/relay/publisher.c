/* SPDX-License-Identifier: Apache-2.0 */

/* The publisher's sessions, resends and timeouts. See publisher.h. */

#include <queue/journal.h>
#include <queue/relay/ownership.h>
#include <queue/relay/publisher.h>

#define IDLE_NS RP_NS_PER_S
#define BACKOFF_NS_MIN (100 * RP_NS_PER_US)
#define BACKOFF_NS_MAX (50 * RP_NS_PER_MS)
/* A command that returns messages waits while this many commands are unanswered. */
#define READ_WINDOW 4
/* A probe's result releases this many waiting results even if the work budget is used up. */
#define RELEASES_MIN 16

/* The result of accepted chunks, which waits until their requester catches up. */
struct waiter {
	struct rp_list link;
	publisher_done *done;
	uint64_t token;
};

/*
 * A job whose requester is behind. The job has one probe, however many chunks its worker sends. The
 * waiters are not pending commands, and the worker's protocol bounds their number.
 */
struct throttled_job {
	struct rp_hmap_node by_key;
	struct rp_list waiters;
};

struct command {
	struct rp_list link;
	publisher_done *done;
	uint64_t token;
	struct throttled_job *job; /* The job that a probe asks about, or NULL. */
	uint64_t submitted_ns;	   /* The time of the submission, and later of the first send. */
	uint64_t age_ns;	   /* The age at that time. */
	uint32_t body_bytes;
	uint8_t type;
	uint8_t claim; /* An enum claim. */
	bool was_sent;
	bool is_shared; /* `body` is a struct shared_body. */
	uint8_t body[];
};

/* The body of a large command, which stays in its buffer. */
struct shared_body {
	struct rp_buffer *buffer;
	const uint8_t *data;
};

_Static_assert(offsetof(struct command, body) % _Alignof(struct shared_body) == 0, "aligned");

struct publisher {
	/* The commands in order. The first command has the sequence number `answered`. */
	struct rp_list commands;
	struct rp_list *unsent; /* The first command that has to be sent, or the list's head. */
	uint32_t count;
	uint32_t sent; /* The number of commands before `unsent`. */
	uint32_t
		doubtful; /* The number of commands, from the first, that may have been executed. */
	uint32_t claims[CLAIM_ALWAYS + 1]; /* The number of commands with each need. */
	uint64_t bytes;			   /* The size of the bodies of `commands`. */
	uint64_t session, answered;
	uint64_t node;	    /* The node that the session is sent to, or 0 without a session. */
	uint64_t remote_id; /* That node's id for the queue, or 0. */
	uint32_t session_epoch;
	uint64_t backoff_ns, send_after_ns;
	uint64_t used_ns;
	uint64_t check_ns; /* No probe, timeout or idle close is due before this time. */
	/* The probes that wait for `probe_ns`. */
	struct rp_list throttled;
	uint64_t probe_backoff_ns, probe_ns;
	struct rp_hmap throttled_jobs; /* The table's key is a hash of the job's key. */
};

static struct command *command_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct command, link);
}

static struct shared_body *shared_of(const struct command *c)
{
	return (struct shared_body *)(uintptr_t)c->body;
}

static struct rp_span body_of(const struct command *c)
{
	return (struct rp_span){c->is_shared ? shared_of(c)->data : c->body, c->body_bytes};
}

static enum claim claim_of(uint8_t type)
{
	if (type == RP_QUEUE_MERGE)
		return CLAIM_ALWAYS;
	if (type == RP_QUEUE_STAT || type == RP_QUEUE_PURGE || type == RP_QUEUE_RESPOND ||
		type == RP_QUEUE_SEARCH || type == RP_QUEUE_REMOVE || type == RP_QUEUE_EXPORT)
		return CLAIM_IF_LOST;
	return type == RP_QUEUE_PUBLISH || type == RP_QUEUE_ATTACH || type == RP_QUEUE_JOB_OPEN ||
			       type == RP_QUEUE_PIN || type == RP_QUEUE_PUBLISH_ONCE ||
			       type == RP_QUEUE_IMPORT
		       ? CLAIM_IF_SERVING
		       : CLAIM_NEVER;
}

static struct command *command_new(struct rp_queues *qs, enum rp_queue_command type,
	uint32_t body_bytes, publisher_done *done, uint64_t token)
{
	struct command *c = memory_alloc(&qs->memory, sizeof(*c) + body_bytes);

	c->done = done;
	c->token = token;
	c->job = NULL;
	c->age_ns = 0;
	c->body_bytes = body_bytes;
	c->type = (uint8_t)type;
	c->claim = (uint8_t)claim_of(type);
	c->was_sent = false;
	c->is_shared = false;
	qs->pending_count++;
	qs->pending_bytes += sizeof(*c) + body_bytes;
	return c;
}

static void command_free(struct rp_queues *qs, struct command *c)
{
	qs->pending_count--;
	qs->pending_bytes -= sizeof(*c) + c->body_bytes;
	if (__builtin_expect(c->is_shared, 0)) {
		memory_unshare(&qs->memory, shared_of(c)->buffer);
		c->body_bytes = sizeof(struct shared_body);
	}
	memory_free(&qs->memory, c, sizeof(*c) + c->body_bytes);
}

static void push(struct rp_queues *qs, struct publisher *p, struct command *c)
{
	c->submitted_ns = qs->now_ns;
	rp_list_push_back(&p->commands, &c->link);
	if (p->unsent == &p->commands)
		p->unsent = &c->link;
	p->count++;
	p->bytes += c->body_bytes;
	p->claims[c->claim]++;
}

static struct command *pop(struct rp_queues *qs, struct publisher *p)
{
	struct command *c = command_of(p->commands.next);

	if (p->unsent == &c->link)
		p->unsent = c->link.next;
	rp_list_remove(&c->link);
	p->count--;
	p->bytes -= c->body_bytes;
	p->sent -= p->sent > 0;
	p->doubtful -= p->doubtful > 0;
	p->claims[c->claim]--;
	p->answered++;
	p->used_ns = qs->now_ns;
	return c;
}

void *publisher_submit(struct rp_queues *qs, struct queue *q, enum rp_queue_command type,
	uint32_t body_bytes, uint64_t age_ns, publisher_done *done, uint64_t token)
{
	struct command *c = command_new(qs, type, body_bytes, done, token);
	struct publisher *p;

	queue_schedule(qs, q);
	p = q->roles->publisher;
	if (!p) {
		p = q->roles->publisher = memory_alloc(&qs->memory, sizeof(*p));
		*p = (struct publisher){.unsent = &p->commands};
		rp_list_init(&p->commands);
		rp_list_init(&p->throttled);
	}
	c->age_ns = age_ns;
	push(qs, p, c);
	return c->body;
}

RP_NOINLINE void publisher_submit_shared(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span body, publisher_done *done)
{
	struct shared_body *shared = publisher_submit(
		qs, q, request->type, sizeof(*shared), request->age_ns, done, request->token);
	struct command *c = RP_CONTAINER_OF(shared, struct command, body);

	*shared = (struct shared_body){memory_hold(&qs->memory, qs->memory.input), body.data};
	c->is_shared = true;
	c->body_bytes = (uint32_t)body.length;
	q->roles->publisher->bytes += body.length - sizeof(*shared);
	qs->pending_bytes += body.length - sizeof(*shared);
}

void publisher_warm(const struct publisher *p)
{
	if (p)
		memory_prefetch(p, offsetof(struct publisher, probe_backoff_ns));
}

uint32_t publisher_pending(const struct queue *q)
{
	return q->roles->publisher ? q->roles->publisher->count : 0;
}

uint64_t publisher_pending_bytes(const struct queue *q)
{
	return q->roles->publisher ? q->roles->publisher->bytes : 0;
}

/* Frees the oldest waiter of a job. With `report`, the waiter's chunks get their result. */
static void release_waiter(
	struct rp_queues *qs, struct queue *q, struct throttled_job *job, bool report)
{
	struct waiter *w = rp_list_entry(rp_list_pop_front(&job->waiters), struct waiter, link);

	/* The chunks have been accepted, regardless of the probe's result. */
	if (report && w->done)
		w->done(qs, q, w->token, &(struct rp_queue_result){.status = RP_Q_OK});
	memory_free(&qs->memory, w, sizeof(*w));
	work_spend(qs, 2);
}

static RP_COLD void throttled_job_free(
	struct rp_queues *qs, struct queue *q, struct throttled_job *job, bool report)
{
	while (!rp_list_empty(&job->waiters))
		release_waiter(qs, q, job, report);
	rp_hmap_remove(&q->roles->publisher->throttled_jobs, &job->by_key);
	memory_free(&qs->memory, job, sizeof(*job));
}

static void complete(struct rp_queues *qs, struct queue *q, struct command *c,
	const struct rp_queue_result *result)
{
	if (c->job)
		throttled_job_free(qs, q, c->job, true);
	else if (c->done)
		c->done(qs, q, c->token, result);
	command_free(qs, c);
}

/* The result of such a command can be far larger than the command, so credit does not bound it. */
static bool returns_messages(const struct command *c)
{
	return c->type == RP_QUEUE_EXPORT ||
	       (c->type == RP_QUEUE_GET && c->body_bytes >= sizeof(struct rp_queue_message_ref) &&
		       !(((const struct rp_queue_message_ref *)body_of(c).data)->flags &
			       RP_QUEUE_WITHOUT_VALUE)) ||
	       (c->type == RP_QUEUE_ACK && c->body_bytes >= sizeof(struct rp_queue_ack) &&
		       (((const struct rp_queue_ack *)body_of(c).data)->flags &
			       RP_QUEUE_WANT_MESSAGE));
}

/* Fails the first `count` commands, and ends the session. */
static RP_COLD void fail(
	struct rp_queues *qs, struct queue *q, uint32_t count, enum rp_qstatus status)
{
	struct publisher *p = q->roles->publisher;
	uint32_t unknown = RP_MAX(p->sent, p->doubtful);

	p->node = 0;
	for (uint32_t i = 0; i < RP_MAX(count, unknown); i++) {
		struct command *c = pop(qs, p);
		struct rp_queue_result result = {.status = i < unknown ? RP_Q_UNREACHABLE : status};

		if (result.status == RP_Q_NOT_FOUND && c->claim >= CLAIM_IF_SERVING)
			result.status =
				qs->mode == RP_QUEUES_SERVING ? RP_Q_NO_DISPATCHER : RP_Q_STOPPING;
		/* The arbiter may not know the dispatcher yet, so a consumer must try again. */
		if (result.status == RP_Q_NOT_FOUND && qs->peer_count > 0 &&
			(c->type == RP_QUEUE_ACK || c->type == RP_QUEUE_REJECT ||
				c->type == RP_QUEUE_RETRY || c->type == RP_QUEUE_RESPOND ||
				(c->type == RP_QUEUE_GET && !returns_messages(c))))
			result.status = RP_Q_NO_DISPATCHER;
		COUNT(qs, q, commands_unavailable, result.status != RP_Q_NOT_FOUND);
		complete(qs, q, c, &result);
	}
}

static void rewind_unsent(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;

	COUNT(qs, q, commands_resent, p->sent);
	p->unsent = p->commands.next;
	p->sent = 0;
	p->remote_id = 0;
}

void publisher_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct publisher *p = q->roles->publisher;

	if (!p || p->node != node)
		return;
	p->doubtful = RP_MAX(p->doubtful, p->sent);
	rewind_unsent(qs, q);
}

/* ---- Results ---- */

/* Returns the key of the job that a command has a chunk for, or an empty span. */
static RP_COLD struct rp_span chunk_key(const struct command *c)
{
	struct rp_span body = body_of(c);
	const struct rp_queue_publish *publish;
	const struct rp_queue_respond *respond;
	struct rp_batch_summary summary;

	if (c->type == RP_QUEUE_RESPOND && (respond = span_take(&body, sizeof(*respond))))
		return (struct rp_span){body.data, RP_MIN(body.length, (size_t)respond->key_bytes)};
	if (c->type == RP_QUEUE_PUBLISH && (publish = span_take(&body, sizeof(*publish))) &&
		publish->count > 0 && rp_batch_check(body, publish->count, &summary))
		return rp_message_read(body.data).key;
	return (struct rp_span){0};
}

static void probe_later(struct rp_queues *qs, struct publisher *p, struct command *c)
{
	if (rp_list_empty(&p->throttled) || p->probe_backoff_ns == 0) {
		p->probe_backoff_ns =
			RP_MIN(RP_MAX(2 * p->probe_backoff_ns, BACKOFF_NS_MIN), BACKOFF_NS_MAX);
		p->probe_ns = qs->now_ns + p->probe_backoff_ns;
	}
	rp_list_push_back(&p->throttled, &c->link);
	p->check_ns = RP_MIN(p->check_ns, p->probe_ns);
}

/* Replaces accepted chunks by a waiter, and makes sure that their job has a probe. */
static RP_COLD void throttle(struct rp_queues *qs, struct publisher *p, struct command *c)
{
	const struct rp_span key = chunk_key(c);
	const struct rp_queue_job_ref ref = {.key_bytes = (uint8_t)key.length};
	uint64_t hash = rp_hash(&qs->config.hash_key, key.data, key.length);
	struct rp_hmap_node *n = rp_hmap_find(&p->throttled_jobs, hash);
	struct throttled_job *job = n ? RP_CONTAINER_OF(n, struct throttled_job, by_key) : NULL;
	struct waiter *w = memory_alloc(&qs->memory, sizeof(*w));

	if (!job) {
		struct command *probe = command_new(
			qs, RP_QUEUE_JOB_PROBE, (uint32_t)(sizeof(ref) + key.length), NULL, 0);

		job = probe->job = memory_alloc(&qs->memory, sizeof(*job));
		rp_list_init(&job->waiters);
		rp_hmap_add(&p->throttled_jobs, &job->by_key, hash);
		memcpy(probe->body, &ref, sizeof(ref));
		rp_span_write(probe->body + sizeof(ref), key);
		p->probe_backoff_ns = 0;
		probe_later(qs, p, probe);
	}
	*w = (struct waiter){.done = c->done, .token = c->token};
	rp_list_push_back(&job->waiters, &w->link);
	command_free(qs, c);
}

/* Repeats a probe if the requester is still behind, or if the budget leaves waiters unreleased. */
static RP_COLD void on_probed(struct rp_queues *qs, struct queue *q, struct command *c, bool behind)
{
	const struct rp_list *waiters = &c->job->waiters;

	if (behind) {
		probe_later(qs, q->roles->publisher, c);
		return;
	}
	for (unsigned i = 0; !rp_list_empty(waiters) && (i < RELEASES_MIN || work_is_left(qs)); i++)
		release_waiter(qs, q, c->job, true);
	if (rp_list_empty(waiters))
		complete(qs, q, c, NULL);
	else
		push(qs, q->roles->publisher, c);
}

static void on_result(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_result *in = f->fixed;
	struct publisher *p = q->roles->publisher;
	struct rp_queue_result result = {
		.status = in->status < RP_QSTATUS_COUNT ? in->status : RP_Q_INVALID,
		.count = in->count,
		.node = f->node,
		.first_id = in->first_id,
		.data = f->rest,
	};
	struct command *c = pop(qs, p);

	p->backoff_ns = 0;
	if (f->node == p->node)
		p->remote_id = in->from;
	if (c->type == RP_QUEUE_PUBLISH && result.status == RP_Q_OK &&
		c->body_bytes >= sizeof(struct rp_queue_publish))
		result.published = ((const struct rp_queue_publish *)body_of(c).data)->count;
	if (c->type == RP_QUEUE_PUBLISH_ONCE && result.status == RP_Q_OK)
		result.published = 1;
	if (c->job)
		on_probed(qs, q, c, in->flags & FRAME_RESULT_THROTTLED);
	else if ((in->flags & FRAME_RESULT_THROTTLED) && chunk_key(c).length > 0)
		throttle(qs, p, c);
	else
		complete(qs, q, c, &result);
	/* The step of a durable queue depends on the number of pending commands. */
	if (p->count > p->sent || !rp_list_empty(&p->throttled) || q->durable)
		queue_wake(qs, q);
}

static RP_COLD void on_redirect(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_redirect *in = f->fixed;
	struct publisher *p = q->roles->publisher;

	if (f->node != p->node || p->sent == 0)
		return;
	/* A node may execute a later copy of a resent command after refusing an earlier copy. */
	if (p->doubtful > 0)
		p->doubtful = RP_MAX(p->doubtful, p->sent);
	else
		p->node = 0;
	rewind_unsent(qs, q);
	if (in->reason == REDIRECT_MOVED && in->epoch <= RP_EPOCH_MAX)
		ownership_learn(qs, q, in->epoch, in->node);
	else if (in->reason == REDIRECT_VACANT && in->epoch <= RP_EPOCH_MAX)
		ownership_vacate(qs, q, in->epoch, f->node);
	else if (in->reason == REDIRECT_NO_SESSION)
		fail(qs, q, 0, RP_Q_UNREACHABLE);
	else if (in->reason == REDIRECT_ISOLATED)
		fail(qs, q, p->count, RP_Q_APART);
	else if (in->reason == REDIRECT_FEW_COPIES)
		fail(qs, q, p->count, RP_Q_FEW_COPIES);
	/* The first redirect is followed at once. */
	p->send_after_ns = qs->now_ns + p->backoff_ns;
	p->backoff_ns = RP_MIN(RP_MAX(2 * p->backoff_ns, BACKOFF_NS_MIN), BACKOFF_NS_MAX);
}

void publisher_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	/* Both frames start with the session and the sequence number. */
	const struct frame_redirect *in = f->fixed;
	struct publisher *p = q->roles->publisher;

	if (!p || !p->node || in->session != p->session || in->sequence != p->answered ||
		RP_MAX(p->sent, p->doubtful) == 0)
		return;
	if (f->type == FRAME_RESULT)
		on_result(qs, q, f);
	else
		on_redirect(qs, q, f);
}

/* ---- Sending ---- */

static void retarget(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct publisher *p = q->roles->publisher;

	p->node = node;
	p->remote_id = 0;
	p->session_epoch = p->doubtful > 0 ? 0 : q->epoch;
	if (p->doubtful == 0) {
		p->session = next_serial(qs);
		p->answered = 1;
	}
}

static bool may_send(struct rp_queues *qs, struct queue *q)
{
	const struct publisher *p = q->roles->publisher;

	return p->unsent != &p->commands &&
	       (p->sent < READ_WINDOW || !returns_messages(command_of(p->unsent))) &&
	       !(command_of(p->unsent)->is_shared ? queue_congested_large(qs, q, p->node)
						  : queue_congested(qs, q, p->node));
}

static void send_commands(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;
	struct rp_span name = p->remote_id ? (struct rp_span){0} : queue_name(q);

	for (; may_send(qs, q); p->unsent = p->unsent->next, p->sent++) {
		struct command *c = command_of(p->unsent);
		struct frame_command *out =
			c->is_shared ? frame_send_shared(qs, p->node, queue_hash(q), c->type,
					       p->remote_id, name, sizeof(*out),
					       shared_of(c)->buffer, body_of(c))
				     : frame_send_raw(qs, p->node, queue_hash(q), c->type,
					       p->remote_id, name, sizeof(*out) + c->body_bytes);

		/* A long wait for a congested stream must not leave the outcome unknown. */
		if (!c->was_sent) {
			c->was_sent = true;
			c->age_ns += qs->now_ns - c->submitted_ns;
			c->submitted_ns = qs->now_ns;
		}
		*out = (struct frame_command){
			.from = q->id,
			.session = p->session,
			.sequence = p->answered + p->sent,
			.answered = p->answered,
			.age_ns = c->age_ns + qs->now_ns - c->submitted_ns,
			.hash = queue_hash(q),
			.epoch = q->epoch,
			.session_epoch = p->session_epoch,
			.flags = (p->sent < p->doubtful ? FRAME_COMMAND_DOUBTFUL : 0) |
				 (q->durable ? FRAME_COMMAND_DURABLE : 0),
		};
		if (!c->is_shared)
			memcpy(out + 1, c->body, c->body_bytes);
	}
}

/* Returns true if the queue may be durable, so that the journal has to choose the route. */
static bool journal_routes(const struct rp_queues *qs, const struct queue *q)
{
	return qs->journal && (q->durable || q->roles->memory_version != qs->policy_version);
}

/* Returns true if the session already leads to this node, which is the dispatcher. */
static bool route_is_local(const struct rp_queues *qs, const struct queue *q)
{
	return q->ownership == OWNERSHIP_LOCAL && q->roles->publisher->node == qs->config.node &&
	       !journal_routes(qs, q);
}

/* Points the session at the dispatcher. Returns false if the commands must wait or have failed. */
static bool route_commands(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;
	enum claim need = p->claims[CLAIM_ALWAYS]	? CLAIM_ALWAYS
			  : p->claims[CLAIM_IF_SERVING] ? CLAIM_IF_SERVING
			  : p->claims[CLAIM_IF_LOST]	? CLAIM_IF_LOST
							: CLAIM_NEVER;
	uint64_t node;
	enum rp_qstatus refusal = RP_Q_NO_DISPATCHER;
	enum route route = ROUTE_MEMORY;

	/* An inbox may be created only by the node of the inbox's requester. */
	if (q->is_inbox && rp_list_empty(&q->roles->subscriptions))
		need = CLAIM_NEVER;
	if (journal_routes(qs, q))
		route = qs->journal->route(qs, q, need, &node, &refusal);
	if (route == ROUTE_MEMORY)
		route = ownership_route(qs, q, need, &node);

	/*
	 * No command goes to another node until the present node has answered or redirected its
	 * commands.
	 */
	if (route == ROUTE_WAIT || (p->sent > 0 && (route != ROUTE_FOUND || node != p->node)))
		return false;
	if (route != ROUTE_FOUND) {
		fail(qs, q, p->count, route == ROUTE_VACANT ? RP_Q_NOT_FOUND : refusal);
		return false;
	}
	if (!queue_reaches(qs, q, node))
		return false;
	if (node != p->node)
		retarget(qs, q, node);
	return true;
}

bool publisher_may_be_skipped(const struct rp_queues *qs, const struct queue *q)
{
	return q->ownership == OWNERSHIP_LOCAL && !journal_routes(qs, q) &&
	       publisher_pending(q) == 0;
}

static RP_COLD void close_idle(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;

	if (p->remote_id && p->node && queue_reaches(qs, q, p->node)) {
		struct frame_close *out =
			frame_send(qs, q, p->node, FRAME_CLOSE, p->remote_id, sizeof(*out));

		out->session = p->session;
	}
	publisher_free(qs, q);
}

/* Does the work that depends on time. Returns false if the publisher was idle and is freed. */
static RP_COLD bool run_deadlines(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;
	uint64_t timeout_ns = 2 * qs->config.dead_after_ns;
	struct rp_list *n;

	while (qs->now_ns >= p->probe_ns && (n = rp_list_pop_front(&p->throttled)))
		push(qs, p, command_of(n));
	while (p->count > 0 &&
		qs->now_ns - command_of(p->commands.next)->submitted_ns >= timeout_ns)
		fail(qs, q, 1, RP_Q_NO_DISPATCHER);
	/* This bound covers the commands that are submitted or answered before the next check. */
	p->check_ns = qs->now_ns + RP_MIN(timeout_ns, IDLE_NS);
	if (!rp_list_empty(&p->throttled))
		p->check_ns = RP_MIN(p->check_ns, p->probe_ns);
	if (p->count > 0) {
		p->check_ns = RP_MIN(
			p->check_ns, command_of(p->commands.next)->submitted_ns + timeout_ns);
	} else if (qs->now_ns - p->used_ns < IDLE_NS) {
		p->check_ns = RP_MIN(p->check_ns, p->used_ns + IDLE_NS);
	} else if (rp_list_empty(&p->throttled)) {
		close_idle(qs, q);
		return false;
	}
	return true;
}

void publisher_step(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;

	if (qs->now_ns >= p->check_ns && !run_deadlines(qs, q))
		return;
	queue_wake_by(qs, q, p->check_ns);
	if (p->count > p->sent && qs->now_ns < p->send_after_ns)
		queue_wake_by(qs, q, p->send_after_ns);
	else if (p->count > p->sent && (route_is_local(qs, q) || route_commands(qs, q)))
		send_commands(qs, q);
}

void publisher_free(struct rp_queues *qs, struct queue *q)
{
	struct publisher *p = q->roles->publisher;
	struct rp_list *n;

	if (!p)
		return;
	while ((n = rp_list_pop_front(&p->commands)) || (n = rp_list_pop_front(&p->throttled))) {
		if (command_of(n)->job)
			throttled_job_free(qs, q, command_of(n)->job, false);
		command_free(qs, command_of(n));
	}
	rp_hmap_free(&p->throttled_jobs);
	memory_free(&qs->memory, p, sizeof(*p));
	q->roles->publisher = NULL;
}
