/* SPDX-License-Identifier: Apache-2.0 */
#include <base/util/siphash.h>
#include <net/tcp/tcp_priv.h>

/*
 * SYN cookies (RFC 4987 section 3.6). The sequence number of the SYN-ACK encodes the connection's
 * parameters, so a possibly forged SYN consumes no memory.
 *
 * From the highest bit, a cookie has 5 bits of a time counter, 3 bits of MSS index and 24 bits of a
 * keyed hash. If the peer uses timestamps, the low bits of the local timestamp carry the window
 * scale (4 bits, 15 for none) and SACK-permitted (1 bit). Otherwise the connection has neither
 * option. ECN is never negotiated.
 *
 * The SYN-ACK is not retransmitted. If the final ACK is lost, the connection opens only when the
 * client sends data, so the protocol above must let the client speak first.
 */

#define COOKIE_UNIT_SHIFT 36 /* units of 69 s; a cookie is valid for 1 to 2 units */
#define COOKIE_TS_MASK 31u
#define COOKIE_TS_SACK 16u
#define COOKIE_NO_SHIFT 15u

static const uint16_t cookie_mss[8] = {88, 536, 1220, 1360, 1440, 1460, 4312, 8960};

static uint32_t cookie_mac(const struct rp_tcp_stack *s, const struct flow_key *key, uint32_t irs,
	uint64_t count, unsigned mss)
{
	struct {
		struct flow_key key;
		uint64_t count;
		uint32_t irs, mss;
	} text;

	memset(&text, 0, sizeof(text));
	text.key = *key;
	text.count = ~count; /* keeps this input distinct from the input of the ISN hash */
	text.irs = irs;
	text.mss = mss;
	return (uint32_t)rp_siphash24(s->config.secret, &text, sizeof(text)) & 0xffffff;
}

static uint32_t cookie_make(const struct rp_tcp_stack *s, const struct flow_key *key, uint32_t irs,
	uint64_t count, unsigned mss)
{
	return (uint32_t)(count & 31) << 27 | mss << 24 | cookie_mac(s, key, irs, count, mss);
}

/*
 * Returns the local timestamp with the options in its low bits. The result is never in the future.
 */
static uint32_t cookie_ts(const struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_syn_offer *offer, unsigned peer_shift, uint64_t now_ns)
{
	uint32_t now = tcp_ts_now(now_ns) + tcp_ts_offset(s, key);
	uint32_t bits =
		offer->shift ? RP_MIN(peer_shift, (unsigned)TCP_SHIFT_MAX) : COOKIE_NO_SHIFT;
	uint32_t ts;

	if (offer->sack)
		bits |= COOKIE_TS_SACK;
	ts = (now & ~COOKIE_TS_MASK) | bits;
	return rp_seq_gt(ts, now) ? ts - (COOKIE_TS_MASK + 1) : ts;
}

void tcp_cookie_send(struct rp_tcp_stack *s, const struct tcp_listener *l,
	const struct flow_key *key, const struct tcp_segment_in *in, uint64_t now_ns)
{
	const struct rp_tcp_config *config = &s->config;
	uint32_t mss = in->opt.has_mss ? in->opt.mss : tcp_mss_default(key);
	struct tcp_syn_offer offer = {.mss = tcp_route_mss(s, key, &l->options)};
	struct tcp_reply r = {.key = key, .ack = in->seq + 1, .flags = TCP_SYN | TCP_ACK};
	unsigned index = RP_ARRAY_SIZE(cookie_mss) - 1;
	uint8_t options[TCP_OPTIONS_MAX];

	while (index > 0 && cookie_mss[index] > mss)
		index--;
	offer.ts = in->opt.has_ts && !config->no_timestamps;
	offer.sack = offer.ts && in->opt.has_sack_permitted && !config->no_sack;
	offer.shift = offer.ts && in->opt.has_shift && !config->no_window_scale;
	offer.receive_shift = s->rcv_shift;
	if (offer.ts) {
		offer.ts_value = cookie_ts(s, key, &offer, in->opt.shift, now_ns);
		offer.ts_echo = in->opt.ts_value;
	}
	r.seq = cookie_make(s, key, in->seq, now_ns >> COOKIE_UNIT_SHIFT, index);
	r.window = (uint16_t)RP_MIN(config->receive_buffer_bytes, (uint32_t)UINT16_MAX);
	r.options = options;
	r.options_length = tcp_options_put_syn(&offer, options);
	s->cookie_ns = now_ns;
	s->counters->cookies_sent++;
	tcp_send_reply(s, &r, now_ns);
}

/*
 * Validates the cookie that an ACK returns. Returns the encoded MSS, or 0 if the cookie is invalid.
 */
static uint16_t cookie_check(const struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_segment_in *in, uint64_t now_ns)
{
	uint32_t cookie = in->ack - 1, irs = in->seq - 1;
	uint64_t count = now_ns >> COOKIE_UNIT_SHIFT, age = (count - (cookie >> 27)) & 31;
	unsigned index = cookie >> 24 & 7;

	if (age > 1 || age > count || cookie != cookie_make(s, key, irs, count - age, index))
		return 0;
	return cookie_mss[index];
}

/* Reconstructs the peer's SYN from the cookie and the timestamp echo. */
static struct tcp_segment_in cookie_syn(const struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_segment_in *in, uint16_t mss)
{
	struct tcp_segment_in syn = {
		.flags = TCP_SYN,
		.window = in->window,
		.seq = in->seq - 1,
		.opt = {.has_mss = true, .mss = mss},
	};
	uint32_t bits = in->opt.ts_echo & COOKIE_TS_MASK;

	if (in->opt.has_ts && !s->config.no_timestamps) {
		syn.opt.has_ts = true;
		syn.opt.ts_value = in->opt.ts_value;
		syn.opt.has_sack_permitted = bits & COOKIE_TS_SACK;
		syn.opt.has_shift = (bits & COOKIE_NO_SHIFT) != COOKIE_NO_SHIFT;
		syn.opt.shift = (uint8_t)(bits & COOKIE_NO_SHIFT);
	}
	return syn;
}

struct tcp_conn *tcp_cookie_input(struct rp_tcp_stack *s, struct tcp_listener *l,
	const struct flow_key *key, const struct tcp_segment_in *in, bool *ours, uint64_t now_ns)
{
	struct tcp_segment_in syn;
	struct tcp_conn *c;
	uint16_t mss;

	/*
	 * Accept cookies only if some were sent recently, so that guessing is useless at other
	 * times.
	 */
	*ours = false;
	if (s->cookie_ns == 0 ||
		(now_ns >> COOKIE_UNIT_SHIFT) - (s->cookie_ns >> COOKIE_UNIT_SHIFT) > 1)
		return NULL;
	mss = cookie_check(s, key, in, now_ns);
	if (mss == 0) {
		s->counters->cookies_bad++;
		return NULL;
	}
	*ours = true;
	c = tcp_listen_conn(s, l, key, now_ns);
	if (!c)
		return NULL; /* already counted; the client will retransmit */
	s->counters->cookies_good++;
	syn = cookie_syn(s, key, in, mss);
	tcp_conn_set_iss(c, in->ack - 1);
	c->ecn = 0;
	tcp_syn_options(c, &syn, now_ns);
	tcp_set_state(c, TCPS_SYN_RCVD);
	c->snd_nxt = c->queue_end = c->iss + 1; /* as if the SYN-ACK were in flight */
	return c;
}
