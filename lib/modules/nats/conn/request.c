/* SPDX-License-Identifier: Apache-2.0 */

/* Submits commands and passes their results on. See request_priv.h. */

#include <modules/nats/conn/memory_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/conn/turn_priv.h>
#include <base/util/alloc.h>

/* The work of a call of nats_submit_deferred(). */
#define DEFERRED_BUDGET (256 << 10)
/*
 * Waiting commands may exceed the shard's memory by this part, while connections are being closed.
 */
#define OVERDRAFT_DIVISOR 4

/* Counts an open command, which keeps the connection from being freed. */
static void account_add(struct rp_nats_conn *conn, size_t bytes)
{
	conn->commands.count++;
	conn->commands.bytes += bytes;
	nats_charge(conn, (int64_t)bytes);
}

static void account_remove(struct rp_nats_conn *conn, size_t bytes)
{
	RP_ASSERT(conn->commands.count > 0);
	conn->commands.count--;
	conn->commands.bytes -= bytes;
	nats_charge(conn, -(int64_t)bytes);
	nats_resume(conn);
}

void nats_queued_add(struct rp_nats_conn *conn, size_t bytes)
{
	conn->commands.queued++;
	account_add(conn, bytes);
}

void nats_queued_remove(struct rp_nats_conn *conn, size_t bytes)
{
	conn->commands.queued--;
	account_remove(conn, bytes);
}

static struct nats_request *request_of(struct rp_operation *op)
{
	return RP_CONTAINER_OF(op, struct nats_request, op);
}

/* Frees a request with the body that a deferred request has kept. */
static void request_release(struct nats_request *r)
{
	if (r->body)
		rp_buffer_put(r->command.buffer);
	free(r->body);
	free(r);
}

static void request_free(struct nats_request *r)
{
	rp_list_remove(&r->link);
	account_remove(r->conn, r->charged_bytes);
	request_release(r);
}

/*
 * Passes the service's result to the command's `done`, and frees the request. Commands that `done`
 * submits are deferred, because this is a callback of the service.
 */
static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct nats_request *r = request_of(op);
	struct rp_nats *nats = r->conn->nats;
	bool was_in_callback = nats_callback_begin(nats);

	if (r->command.handle)
		*r->command.handle = NULL;
	if (r->command.done)
		r->command.done(r, result);
	nats_callback_end(nats, was_in_callback);
	request_free(r);
}

/*
 * Submits a request. Returns true if the service has taken the request, which may then have been
 * freed.
 */
static bool try_submit(struct nats_request *r)
{
	struct rp_nats *nats = r->conn->nats;
	const struct nats_command *c = &r->command;
	struct rp_queue_request request = {
		.type = c->type,
		.is_unawaited = c->is_unawaited,
		.name = c->queue,
		.hash = c->hash,
		.buffer = c->buffer,
	};
	int rc;

	/* The result may arrive within the call, and then takes the request off the list. */
	rp_list_push_back(&nats->commands.submitted, &r->link);
	rc = rp_service_submit(nats->config.service, &r->op, &request, c->head, c->rest);
	if (rc == 0)
		return true;
	rp_list_remove(&r->link);
	return false;
}

/*
 * Allocates a request with copies of a command's queue name and `data`, but not of its body. The
 * connection's memory account is also charged with `body_bytes`, and the connection is not freed
 * before the request.
 */
static struct nats_request *request_new(
	struct rp_nats_conn *conn, const struct nats_command *c, size_t body_bytes)
{
	size_t bytes = sizeof(struct nats_request) + c->queue.length + c->data.length;
	struct nats_request *r = rp_malloc(bytes);
	uint8_t *data;

	*r = (struct nats_request){
		.op.done = on_result,
		.conn = conn,
		.command = *c,
		.charged_bytes = bytes + body_bytes,
	};
	if (c->handle)
		*c->handle = r;
	data = rp_span_write(r->text, c->queue);
	rp_span_write(data, c->data);
	r->command.queue.data = r->text;
	r->command.data.data = data;
	account_add(conn, r->charged_bytes);
	return r;
}

struct rp_operation *nats_operation_for(
	struct rp_nats_conn *conn, size_t bytes, const struct nats_command *command)
{
	struct nats_request *r = request_new(conn, command, bytes);

	rp_list_push_back(&conn->nats->commands.submitted, &r->link);
	return &r->op;
}

struct rp_operation *nats_operation_new(struct rp_nats_conn *conn, size_t bytes, nats_done_fn *done)
{
	return nats_operation_for(conn, bytes, &(struct nats_command){.done = done});
}

void nats_operation_free(struct rp_operation *op)
{
	request_free(request_of(op));
}

/* Makes a request wait with a copy of its body. A `rest` in a buffer stays there. */
static void defer(struct nats_request *r)
{
	struct nats_command *c = &r->command;
	size_t copied_bytes = c->head.length + (c->buffer ? 0 : c->rest.length);
	uint8_t *end;

	/* The extra byte keeps an empty body from being NULL. */
	r->body = rp_malloc(copied_bytes + 1);
	end = rp_span_write(r->body, c->head);
	c->head = (struct rp_span){r->body, copied_bytes};
	if (c->buffer) {
		rp_buffer_get(c->buffer);
	} else {
		rp_span_write(end, c->rest);
		c->rest = (struct rp_span){0};
	}
	r->conn->commands.deferred++;
	nats_line_add(r->conn, WORK_COMMANDS, &r->link);
}

/*
 * Returns true if a command is refused instead of waiting. Closing a user's connections does not
 * free the commands that they have left behind, so ever new connections could add to those.
 */
static bool lacks_memory_to_wait(const struct rp_nats_conn *conn)
{
	uint64_t limit_bytes = conn->nats->settings.memory_bytes;

	return nats_memory_is_short(conn, limit_bytes + limit_bytes / OVERDRAFT_DIVISOR);
}

void nats_submit(struct rp_nats_conn *conn, const struct nats_command *c)
{
	const struct rp_list *deferred = &conn->work.turns->lines[WORK_COMMANDS].items;
	struct nats_request *r = request_new(conn, c, c->head.length + c->rest.length);

	if (conn->nats->commands.in_callback) {
		defer(r);
		return;
	}
	if (rp_list_empty(deferred) && try_submit(r))
		return;
	if (lacks_memory_to_wait(conn)) {
		rp_list_init(&r->link);
		on_result(&r->op, &(struct rp_queue_result){.status = RP_Q_LIMIT});
		return;
	}
	defer(r);
}

/* Submits the deferred commands of a user. A result may add a further command. */
static void serve_deferred(struct rp_nats *nats, struct rp_list *deferred)
{
	while (nats->budget > 0 && !rp_list_empty(deferred)) {
		struct nats_request *r = rp_list_entry(deferred->next, struct nats_request, link);
		struct rp_nats_conn *conn = r->conn;

		nats->budget -= RP_COST_ITEM + r->command.result_cost;
		nats->budget -= rp_cost_copy(r->command.head.length);
		rp_list_unlink(&r->link);
		/*
		 * The service is still busy. The request keeps its place, so that the order stays.
		 */
		if (!try_submit(r)) {
			rp_list_push_front(deferred, &r->link);
			break;
		}
		conn->commands.deferred--;
	}
}

bool nats_submit_deferred(struct rp_nats *nats)
{
	return nats_take_turns(nats, WORK_COMMANDS, DEFERRED_BUDGET, serve_deferred);
}

void nats_request_disown(struct nats_request **handle)
{
	if (!*handle)
		return;
	(*handle)->command.done = NULL;
	(*handle)->command.handle = NULL;
	*handle = NULL;
}

void nats_requests_init(struct rp_nats *nats)
{
	rp_list_init(&nats->commands.submitted);
}

void nats_requests_free(struct rp_nats *nats)
{
	struct rp_list *all = &nats->commands.submitted;
	struct rp_list *n;

	rp_list_foreach (n, &nats->work.lines[WORK_COMMANDS])
		rp_list_splice_back(all, &rp_list_entry(n, struct nats_line, link)->items);
	while (!rp_list_empty(all)) {
		struct nats_request *r = rp_list_entry(all->next, struct nats_request, link);

		rp_list_unlink(&r->link);
		rp_service_abandon(nats->config.service, &r->op);
		if (r->command.handle)
			*r->command.handle = NULL;
		request_release(r);
	}
}
