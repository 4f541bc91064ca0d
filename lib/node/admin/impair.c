/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Impair: makes a port drop, delay or otherwise disturb packets, so that operators and tests
 * can study a faulty network. Admin.ResetPort exercises the recovery from a fault of the device.
 */

#include <errno.h>
#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include <net/port/port.h>
#include <node/admin/admin_priv.h>

#define NO_SUCH_PORT "ringpost: no such port; give an index into the option ports"

/** The change in progress. The service applies one change at a time. */
struct admin_impair {
	struct rp_impair_spec spec; /**< the shards read this until they have responded */
	/** shards that have not responded; 0 if no change is in progress */
	uint32_t shards_pending;
	struct rp_grpc_call *call; /**< NULL if the call has been cancelled or has failed */
};

/* Records that a shard has applied the change. The last shard completes the call. */
static void on_shard_done(void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__ImpairReply r = RINGPOST__V1__IMPAIR_REPLY__INIT;
	struct rp_grpc_call *call = admin->impair->call;

	if (--admin->impair->shards_pending > 0)
		return;
	admin->impair->call = NULL;
	if (call)
		admin_reply(call, &r.base);
}

/*
 * Sends the change to every shard that polls a port. A shard without a queue of this port only
 * responds.
 */
static void impair_begin(struct rp_admin *admin, struct rp_grpc_call *call, uint32_t port)
{
	bool all = true;

	admin->impair->shards_pending = 0;
	for (uint64_t left = admin->config.port_shards; left; left &= left - 1) {
		if (rp_queue_proxy_impair(admin->queue_proxy, (unsigned)__builtin_ctzll(left), port,
			    &admin->impair->spec, on_shard_done, admin) == 0)
			admin->impair->shards_pending++;
		else
			all = false;
	}
	admin->impair->call = all ? call : NULL;
	if (!all)
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"ringpost: the ring to a shard is full; try again");
	admin_kick(admin);
}

static void on_impair(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__ImpairRequest *q = ringpost__v1__impair_request__unpack(NULL, length, data);
	struct rp_impair_spec spec = {0};
	char error[256];

	if (admin_reject_malformed(call, q))
		return;
	if (q->port >= admin->config.port_count) {
		rp_grpc_call_finish(call, RP_GRPC_NOT_FOUND, NO_SUCH_PORT);
	} else if (rp_impair_parse(q->spec, &spec, error, sizeof(error)) != 0) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT, error);
	} else if (admin->impair->shards_pending > 0) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"ringpost: another impairment change is in progress; try again");
	} else {
		admin->impair->spec = spec;
		impair_begin(admin, call, q->port);
	}
	ringpost__v1__impair_request__free_unpacked(q, NULL);
}

static void on_impair_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct rp_admin *admin = ctx;

	if (admin->impair->call == call)
		admin->impair->call = NULL;
}

static void on_reset_port(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__ResetPortRequest *q =
		ringpost__v1__reset_port_request__unpack(NULL, length, data);
	Ringpost__V1__ResetPortReply r = RINGPOST__V1__RESET_PORT_REPLY__INIT;

	if (admin_reject_malformed(call, q))
		return;
	if (q->port >= admin->config.port_count) {
		rp_grpc_call_finish(call, RP_GRPC_NOT_FOUND, NO_SUCH_PORT);
	} else {
		rp_port_request_reset(admin->config.ports[q->port]);
		admin_reply(call, &r.base);
	}
	ringpost__v1__reset_port_request__free_unpacked(q, NULL);
}

int admin_impair_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Impair", {.on_message = on_impair, .on_cancel = on_impair_cancel}},
		{"ResetPort", {.on_message = on_reset_port}},
	};

	admin->impair = calloc(1, sizeof(*admin->impair));
	if (!admin->impair)
		return -ENOMEM;
	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
