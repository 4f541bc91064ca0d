/* SPDX-License-Identifier: Apache-2.0 */

/* Properties of the ring message types, generated from RP_RING_MSG_TYPES in message.h. */

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <node/ring/message.h>

const char *rp_ring_msg_type_name(enum rp_ring_msg_type type)
{
	static const char *const names[] = {
#define X(name, flags) [RP_RING_MSG_##name] = #name,
		RP_RING_MSG_TYPES(X)
#undef X
	};

	return (unsigned)type < RP_RING_MSG_TYPE_COUNT ? names[type] : "?";
}

unsigned rp_ring_msg_send_flags(enum rp_ring_msg_type type)
{
	static const uint8_t send_flags[] = {
#define X(name, flags) [RP_RING_MSG_##name] = (flags),
		RP_RING_MSG_TYPES(X)
#undef X
	};

	RP_ASSERT((unsigned)type < RP_RING_MSG_TYPE_COUNT);
	return send_flags[type];
}

void rp_ring_msg_free(const struct rp_ring_msg *m)
{
	if (m->type != RP_RING_MSG_PACKETS_IN && m->type != RP_RING_MSG_PACKETS_OUT) {
		if (m->mbuf)
			rte_pktmbuf_free(m->mbuf);
		return;
	}
	for (uint32_t i = 0; i < m->packets.count; i++)
		rte_pktmbuf_free(m->packets.mbufs[i]);
}
