/* SPDX-License-Identifier: Apache-2.0 */

/* The properties of the ring message types, and the data that messages own. See message.h. */

#include <stdlib.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <dataplane/ring/message.h>
#include <model/nats_mesh.h>

unsigned rp_ring_msg_send_flags(enum rp_ring_msg_type type)
{
	static const uint8_t send_flags[] = {
#define X(name, flags) [RP_RING_MSG_##name] = (flags),
		RP_RING_MSG_TYPES(X)
#undef X
#define X(name) [RP_RING_MSG_##name] = RP_RING_RESERVE,
			RP_RING_COMPONENT_MSG_TYPES(X)
#undef X
	};

	RP_ASSERT((unsigned)type < RP_RING_MSG_TYPE_COUNT);
	return send_flags[type];
}

bool rp_ring_msg_is_for_component(enum rp_ring_msg_type type)
{
	static const bool is_for_component[RP_RING_MSG_TYPE_COUNT] = {
#define X(name) [RP_RING_MSG_##name] = true,
		RP_RING_COMPONENT_MSG_TYPES(X)
#undef X
	};

	RP_ASSERT((unsigned)type < RP_RING_MSG_TYPE_COUNT);
	return is_for_component[type];
}

void rp_ring_handlers_set(struct rp_ring_handlers *handlers, enum rp_ring_msg_type type,
	rp_ring_handler_fn fn, void *ctx)
{
	RP_ASSERT(rp_ring_msg_is_for_component(type));
	handlers->of[type].fn = fn;
	handlers->of[type].ctx = ctx;
}

void rp_ring_handlers_call(const struct rp_ring_handlers *handlers, unsigned from,
	const struct rp_ring_msg *m, uint64_t now_ns)
{
	RP_ASSERT(m->type < RP_RING_MSG_TYPE_COUNT && handlers->of[m->type].fn != NULL);
	handlers->of[m->type].fn(handlers->of[m->type].ctx, from, m, now_ns);
}

static struct rp_ring_bytes *large_command_bytes(
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest)
{
	struct rp_buffer *buffer = rp_buffer_join(NULL, request->buffer, head, &rest);
	struct rp_ring_bytes *bytes = rp_ring_bytes_share(request->name, buffer, rest);

	rp_buffer_put(buffer);
	return bytes;
}

void rp_ring_msg_command(struct rp_ring_msg *m, struct rp_ring_spares *spares,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest)
{
	uint8_t *at;

	*m = (struct rp_ring_msg){
		.type = rp_frame_has(request->type, RP_TRAIT_BULK) ? RP_RING_MSG_PUBLISH
								   : RP_RING_MSG_COMMAND,
		.name_length = (uint16_t)request->name.length,
		.hash = request->hash,
		.command = {.token = request->token,
			.age_ns = request->age_ns,
			.is_unawaited = request->is_unawaited,
			.type = request->type},
	};
	if (request->buffer || head.length + rest.length > RP_BUFFER_COPY_BYTES_MAX) {
		m->bytes = large_command_bytes(request, head, rest);
		return;
	}
	m->bytes = rp_ring_spares_take(spares, request->name.length + head.length + rest.length);
	at = rp_span_write(m->bytes->data, request->name);
	at = rp_span_write(at, head);
	rp_span_write(at, rest);
	m->command.rest_bytes = (uint32_t)rest.length;
}

/* The block holds the name, the struct, the bytes of the struct's spans, and the tail. */
struct rp_ring_bytes *rp_ring_bytes_with_settings(
	struct rp_span name, const struct rp_consumer_settings *settings, struct rp_span tail)
{
	size_t data_offset = name.length + sizeof(*settings);
	size_t tail_offset = data_offset + rp_consumer_settings_data_bytes(settings);
	struct rp_ring_bytes *bytes = rp_ring_bytes_new(tail_offset + tail.length);
	struct rp_consumer_settings copy =
		rp_consumer_settings_copy(settings, bytes->data + data_offset);

	rp_span_write(bytes->data, name);
	memcpy(bytes->data + name.length, &copy, sizeof(copy));
	rp_span_write(bytes->data + tail_offset, tail);
	return bytes;
}

struct rp_consumer_settings rp_ring_msg_settings(const struct rp_ring_msg *m)
{
	struct rp_consumer_settings settings;

	memcpy(&settings, rp_ring_msg_body(m).data, sizeof(settings));
	return settings;
}

void rp_ring_msg_subscribe(struct rp_ring_msg *m, const struct rp_queue_subscription *request)
{
	const struct rp_span client = {(const uint8_t *)&request->client, sizeof(request->client)};

	*m = (struct rp_ring_msg){
		.type = RP_RING_MSG_SUBSCRIBE,
		.name_length = (uint16_t)request->name.length,
		.bytes = rp_ring_bytes_with_settings(request->name, &request->settings, client),
		.subscribe = {.handle = request->handle,
			.start_revision = request->start_revision,
			.unrecorded = request->unrecorded,
			.cannot_fail_over = request->cannot_fail_over,
			.reconfigure = request->reconfigure},
	};
	memcpy(m->subscribe.uuid, request->uuid, sizeof(request->uuid));
}

struct rp_ring_msg rp_ring_msg_set_peer(const struct rp_ring_set_peer *peer,
	const struct rp_port_endpoint *addresses, unsigned count, const char *host)
{
	const struct rp_span parts[] = {
		{(const uint8_t *)addresses, count * sizeof(addresses[0])},
		{(const uint8_t *)host, strlen(host) + 1},
	};
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_PEER,
		.bytes = rp_ring_bytes_join(parts, RP_ARRAY_SIZE(parts)),
		.set_peer = *peer};

	m.set_peer.address_count = (uint8_t)count;
	return m;
}

void rp_ring_msg_free(const struct rp_ring_msg *m)
{
	rp_ring_bytes_free(m->bytes);
	if (m->type == RP_RING_MSG_NATS)
		rp_nats_block_free(m->nats);
	if (m->type != RP_RING_MSG_PACKETS_IN && m->type != RP_RING_MSG_PACKETS_OUT) {
		if (m->mbuf)
			rte_pktmbuf_free(m->mbuf);
		return;
	}
	for (uint32_t i = 0; i < m->packets.count; i++)
		rte_pktmbuf_free(m->packets.mbufs[i]);
}
