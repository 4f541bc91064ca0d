/* SPDX-License-Identifier: Apache-2.0 */

/* Submits commands and passes their results on. See request_priv.h. */

#include <base/util/alloc.h>
#include <api/nats/conn/request_priv.h>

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
	struct rp_nats_conn *conn = r->conn;

	rp_list_remove(&r->link);
	conn->requests--;
	conn->request_bytes -= r->charged_bytes;
	nats_charge(conn, -(int64_t)r->charged_bytes);
	request_release(r);
	nats_resume(conn);
}

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct nats_request *r = request_of(op);
	struct rp_nats *nats = r->conn->nats;

	if (r->command.slot)
		*r->command.slot = NULL;
	nats->in_callback = true;
	if (r->command.done)
		r->command.done(r, result);
	nats->in_callback = false;
	request_free(r);
}

/* Returns true if the service has taken the request, which may then have been freed. */
static bool offer(struct nats_request *r)
{
	struct rp_nats *nats = r->conn->nats;
	const struct nats_command *c = &r->command;
	struct rp_queue_request request = {
		.type = c->type,
		.name = c->queue,
		.hash = c->hash,
		.buffer = c->buffer,
	};

	rp_list_push_back(&nats->requests, &r->link);
	if (rp_service_submit(nats->config.service, &r->op, &request, c->head, c->rest) == 0)
		return true;
	rp_list_remove(&r->link);
	return false;
}

static struct nats_request *request_new(
	struct rp_nats_conn *conn, const struct nats_command *c, size_t body_bytes)
{
	size_t bytes = sizeof(struct nats_request) + c->queue.length + c->data.length;
	struct nats_request *r = rp_malloc(bytes);

	*r = (struct nats_request){.op.done = on_result,
		.conn = conn,
		.command = *c,
		.charged_bytes = bytes + body_bytes};
	if (c->slot)
		*c->slot = r;
	r->command.queue.data = r->text;
	r->command.data.data = r->text + c->queue.length;
	rp_span_write(rp_span_write(r->text, c->queue), c->data);
	conn->requests++;
	conn->request_bytes += r->charged_bytes;
	nats_charge(conn, (int64_t)r->charged_bytes);
	return r;
}

struct rp_operation *nats_operation_new(struct rp_nats_conn *conn, size_t bytes, nats_done_fn *done)
{
	struct nats_request *r = request_new(conn, &(struct nats_command){.done = done}, bytes);

	rp_list_push_back(&conn->nats->requests, &r->link);
	return &r->op;
}

void nats_operation_free(struct rp_operation *op)
{
	request_free(request_of(op));
}

void nats_submit(struct rp_nats_conn *conn, const struct nats_command *c)
{
	size_t body_bytes = c->head.length + c->rest.length;
	struct nats_request *r = request_new(conn, c, body_bytes);
	struct rp_nats *nats = conn->nats;

	if (!nats->in_callback && rp_list_empty(&nats->deferred) && offer(r))
		return;
	body_bytes -= c->buffer ? c->rest.length : 0;
	r->body = rp_malloc(body_bytes + 1);
	r->command.head = (struct rp_span){r->body, body_bytes};
	rp_span_write(r->body, c->head);
	if (c->buffer) {
		rp_buffer_get(c->buffer);
	} else {
		rp_span_write(r->body + c->head.length, c->rest);
		r->command.rest = (struct rp_span){0};
	}
	conn->deferred++;
	rp_list_push_back(&nats->deferred, &r->link);
}

bool nats_submit_deferred(struct rp_nats *nats)
{
	bool any = !rp_list_empty(&nats->deferred);
	struct rp_list *n;

	/* A result may add a further command, so the loop needs a bound of its own. */
	for (unsigned i = 0; i < 4096 && (n = rp_list_pop_front(&nats->deferred)); i++) {
		struct nats_request *r = rp_list_entry(n, struct nats_request, link);
		struct rp_nats_conn *conn = r->conn;

		if (!offer(r)) {
			rp_list_push_front(&nats->deferred, n);
			break;
		}
		conn->deferred--;
	}
	return any;
}

void nats_request_disown(struct nats_request **slot)
{
	if (!*slot)
		return;
	(*slot)->command.done = NULL;
	(*slot)->command.slot = NULL;
	*slot = NULL;
}

void nats_requests_free(struct rp_nats *nats)
{
	struct rp_list *n;

	rp_list_splice_back(&nats->requests, &nats->deferred);
	while ((n = rp_list_pop_front(&nats->requests))) {
		struct nats_request *r = rp_list_entry(n, struct nats_request, link);

		rp_service_abandon(nats->config.service, &r->op);
		if (r->command.slot)
			*r->command.slot = NULL;
		request_release(r);
	}
}
