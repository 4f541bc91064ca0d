/* SPDX-License-Identifier: Apache-2.0 */

/* The Toeplitz hash in software, and the search for a local port. place.h explains the method. */

#include <errno.h>
#include <string.h>

#include <net/ip/place.h>

const uint8_t rp_place_key_default[RP_PLACE_KEY_BYTES] = {0x4c, 0xb8, 0x57, 0xc4, 0xa9, 0x88, 0x71,
	0x1f, 0x13, 0x04, 0x0e, 0x5f, 0xa5, 0x36, 0x6e, 0x6d, 0x41, 0x5e, 0x96, 0x86, 0x30, 0x6a,
	0x53, 0x99, 0x10, 0xe5, 0xee, 0x2e, 0xf5, 0x8d, 0x51, 0xa3, 0x16, 0xbc, 0xca, 0x1f, 0xe1,
	0x1b, 0xbd, 0xf2};

/*
 * Returns the 32 key bits that start at bit `at`. A set input bit at that position XORs these bits
 * into the hash.
 */
static uint32_t place_window(const uint8_t key[RP_PLACE_KEY_BYTES], unsigned at)
{
	uint64_t w = 0;

	for (unsigned i = 0; i < 5; i++)
		w = w << 8 | (at / 8 + i < RP_PLACE_KEY_BYTES ? key[at / 8 + i] : 0);
	return (uint32_t)(w >> (8 - at % 8));
}

int rp_place_init(struct rp_place *p, const uint8_t key[RP_PLACE_KEY_BYTES], const uint8_t *table,
	uint32_t table_size)
{
	if (table_size == 0 || table_size > RP_PLACE_TABLE_MAX ||
		(table_size & (table_size - 1)) != 0)
		return -EINVAL;
	for (uint32_t i = 0; i < table_size; i++)
		if (table[i] >= RP_PLACE_SHARDS_MAX)
			return -EINVAL;
	*p = (struct rp_place){.table_size = table_size};
	memcpy(p->key, key, sizeof(p->key));
	memcpy(p->table, table, table_size);
	for (unsigned half = 0; half < 72; half++)
		for (unsigned value = 0; value < 16; value++)
			for (unsigned bit = 0; bit < 4; bit++)
				if (value >> (3 - bit) & 1)
					p->flips[half][value] ^= place_window(key, half * 4 + bit);
	return 0;
}

int rp_place_init_spread(struct rp_place *p, const uint8_t key[RP_PLACE_KEY_BYTES],
	uint32_t table_size, uint64_t shards)
{
	uint8_t table[RP_PLACE_TABLE_MAX];
	uint64_t left = shards;

	if (shards == 0 || table_size > RP_PLACE_TABLE_MAX)
		return -EINVAL;
	for (uint32_t i = 0; i < table_size; i++) {
		left = left ? left : shards;
		table[i] = (uint8_t)__builtin_ctzll(left);
		left &= left - 1;
	}
	return rp_place_init(p, key, table, table_size);
}

/* Returns the hash contribution of n bytes at byte offset `at` of the input. */
static inline uint32_t place_bytes(
	const struct rp_place *p, unsigned at, const uint8_t *bytes, unsigned n)
{
	uint32_t hash = 0;

	for (unsigned i = 0; i < n; i++)
		hash ^= p->flips[2 * (at + i)][bytes[i] >> 4] ^
			p->flips[2 * (at + i) + 1][bytes[i] & 15];
	return hash;
}

uint32_t rp_place_hash(const struct rp_place *p, const struct rp_place_flow *f)
{
	const uint8_t ports[4] = {(uint8_t)(f->src_port >> 8), (uint8_t)f->src_port,
		(uint8_t)(f->dst_port >> 8), (uint8_t)f->dst_port};

	if (rp_ip_is4(f->src))
		return place_bytes(p, 0, f->src->b + 12, 4) ^ place_bytes(p, 4, f->dst->b + 12, 4) ^
		       place_bytes(p, 8, ports, 4);
	return place_bytes(p, 0, f->src->b, 16) ^ place_bytes(p, 16, f->dst->b, 16) ^
	       place_bytes(p, 32, ports, 4);
}

uint64_t rp_place_shards(const struct rp_place *p)
{
	uint64_t shards = 0;

	for (uint32_t i = 0; i < p->table_size; i++)
		shards |= 1ull << p->table[i];
	return shards;
}

/*
 * Returns the hash bits that change when bit `bit` of a port flips. The port starts at byte `at` of
 * the input.
 */
static uint32_t place_flip(const struct rp_place *p, unsigned at, unsigned bit)
{
	return p->flips[2 * at + 3 - bit / 4][1u << bit % 4];
}

/*
 * The search state is a single word, so that a step is a single XOR. Bits 0-15 hold the table index
 * at the near end, bits 16-31 the index at the far end, and bits 32-47 the port.
 */
#define STATE_HASH(hash, place, end) ((uint64_t)((hash) & ((place)->table_size - 1)) << 16 * (end))
#define STATE_PORT(port) ((uint64_t)(port) << 32)

static inline uint32_t state_hash(uint64_t state, unsigned end)
{
	return (uint16_t)(state >> 16 * end);
}

/* Adds an end to the search. `at` is the offset of the local port in that end's hash input. */
static void search_end(struct rp_place_search *s, unsigned end, const struct rp_place_end *e,
	const struct rp_place_flow *flow, unsigned at)
{
	static const uint8_t one_for_all[1];

	if (!e->place) {
		s->table[end] = one_for_all;
		s->shards[end] = 1;
		return;
	}
	s->table[end] = e->place->table;
	s->shards[end] = e->shards;
	s->state |= STATE_HASH(rp_place_hash(e->place, flow), e->place, end);
	for (unsigned i = 0; i < s->bits; i++)
		s->flip[i] |= STATE_HASH(place_flip(e->place, at, s->bits - 1 - i), e->place, end);
}

void rp_place_search_begin(struct rp_place_search *s, const struct rp_place_search_config *c)
{
	unsigned source_at = rp_ip_is4(c->local) ? 8 : 32;
	struct rp_place_flow in = {.src = c->remote, .dst = c->local, .src_port = c->remote_port};
	struct rp_place_flow out = {.src = c->local, .dst = c->remote, .dst_port = c->remote_port};
	uint32_t gray;
	uint16_t port;

	*s = (struct rp_place_search){.first = RP_MAX(c->port_first, 1), .last = c->port_last};
	/*
	 * The high bits that port_first and port_last share are fixed; the search varies the rest.
	 */
	while ((uint32_t)(c->port_first ^ c->port_last) >> s->bits)
		s->bits++;
	s->mask = (1u << s->bits) - 1;
	s->step = c->step & s->mask;
	s->left = s->mask + 1;
	port = (uint16_t)(c->port_first ^ ((c->port_first ^ c->salt) & s->mask));
	gray = s->step ^ s->step >> 1;
	/*
	 * Flip the highest bit most often. Ports outside the range are then spread through the
	 * search instead of forming a long run.
	 */
	for (unsigned i = 0; i < s->bits; i++) {
		uint16_t bit = (uint16_t)(1u << (s->bits - 1 - i));

		s->flip[i] = STATE_PORT(bit);
		port ^= gray >> i & 1 ? bit : 0;
	}
	s->state = STATE_PORT(port);
	in.dst_port = out.src_port = port;
	search_end(s, 0, &c->near, &in, source_at + 2);
	search_end(s, 1, &c->far, &out, source_at);
	s->ends = c->far.place ? 2 : 1;
	/* The step that wraps the Gray code around flips the same bit as the middle step. */
	s->flip[s->bits] = s->bits > 0 ? s->flip[s->bits - 1] : 0;
}

static inline bool search_fits(const struct rp_place_search *s, unsigned end, uint64_t state)
{
	return s->shards[end] >> s->table[end][state_hash(state, end)] & 1;
}

/* Returns true if the port in `state` is in range and maps to the wanted shards. */
static inline bool search_hit(const struct rp_place_search *s, bool both, uint64_t state)
{
	return unlikely(search_fits(s, 0, state) & (!both || search_fits(s, 1, state))) &&
	       state >> 32 >= s->first && state >> 32 <= s->last;
}

/* Returns the change to the state on entering `step`. */
static inline uint64_t search_flip(const struct rp_place_search *s, uint32_t step)
{
	return s->flip[__builtin_ctz(step | (s->mask + 1))];
}

/* Saves the position after a hit and returns the port. */
static inline uint16_t search_found(struct rp_place_search *s, uint64_t state, uint32_t step)
{
	s->left -= step + 1 - s->step;
	s->step = (step + 1) & s->mask;
	s->state = state ^ search_flip(s, step + 1);
	return (uint16_t)(state >> 32);
}

static inline uint16_t search_walk(struct rp_place_search *s, bool both)
{
	const uint32_t end = s->step + s->left;
	uint64_t state = s->state;
	uint32_t step = s->step;

	for (; step < end; state ^= search_flip(s, ++step)) {
		/*
		 * The seven steps after a multiple of eight follow a fixed pattern, so unroll them.
		 */
		if (step % 8 == 0 && end - step >= 8) {
#pragma GCC unroll 7
			for (unsigned i = 0; i < 7; i++) {
				if (search_hit(s, both, state))
					return search_found(s, state, step + i);
				state ^= s->flip[__builtin_ctz(i + 1)];
			}
			step += 7;
		}
		if (search_hit(s, both, state))
			return search_found(s, state, step);
	}
	s->step = end & s->mask;
	s->left = 0;
	return 0;
}

uint16_t rp_place_search_next(struct rp_place_search *s)
{
	return s->ends == 1 ? search_walk(s, false) : search_walk(s, true);
}
