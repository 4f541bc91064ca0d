/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the parsing and merging of dispatcher and consumer records. A formatted record must
 * survive a round trip, and a client's put must never change the node or the epoch.
 */

#include <errno.h>
#include <string.h>

#include <base/util/assert.h>
#include <model/record.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define OUT_BYTES (3 * RP_RECORD_BYTES_MAX)

static bool same(struct rp_span a, struct rp_span b)
{
	return a.length == b.length && (a.length == 0 || memcmp(a.data, b.data, a.length) == 0);
}

static void check_dispatcher(const struct rp_dispatcher_record *r)
{
	static uint8_t one[OUT_BYTES], two[OUT_BYTES];
	struct rp_dispatcher_record again;
	int n = rp_route_dispatcher_format(r, one, sizeof(one)), m;

	RP_ASSERT(n > 0 && r->epoch <= RP_EPOCH_MAX && r->reply_to.length <= RP_NAME_BYTES_MAX);
	RP_ASSERT(rp_route_dispatcher_parse(&again, one, (size_t)n) == (r->node ? 0 : -ENOENT));
	RP_ASSERT(again.node == r->node && again.epoch == r->epoch && again.pinned == r->pinned);
	RP_ASSERT(same(again.reply_to, r->reply_to));
	m = rp_route_dispatcher_format(&again, two, sizeof(two));
	RP_ASSERT(n == m && memcmp(one, two, (size_t)n) == 0);
}

static void check_consumer(const struct rp_consumer_record *r)
{
	static uint8_t one[OUT_BYTES], two[OUT_BYTES];
	struct rp_consumer_record again;
	int n = rp_route_consumer_format(r, one, sizeof(one)), m;

	RP_ASSERT(n > 0 && r->settings.match.length <= RP_MESSAGE_KEY_BYTES_MAX);
	RP_ASSERT(rp_route_consumer_parse(&again, one, (size_t)n) == (r->node ? 0 : -ENOENT));
	RP_ASSERT(again.node == r->node);
	RP_ASSERT(rp_consumer_settings_equal(&again.settings, &r->settings));
	m = rp_route_consumer_format(&again, two, sizeof(two));
	RP_ASSERT(n == m && memcmp(one, two, (size_t)n) == 0);
}

/* A dispatcher passes the settings of a peer's frame on in a transfer, unchanged and no longer. */
static void check_frame_settings(struct rp_span text)
{
	static uint8_t encoded[RP_RECORD_BYTES_MAX];
	struct rp_decoded_settings first, again;
	size_t bytes;

	rp_consumer_settings_decode(&first, text);
	bytes = rp_consumer_settings_encoded_bytes(&first.settings);
	RP_ASSERT(bytes <= text.length);
	rp_consumer_settings_encode(&first.settings, encoded, bytes);
	rp_consumer_settings_decode(&again, (struct rp_span){encoded, bytes});
	RP_ASSERT(rp_consumer_settings_equal(&first.settings, &again.settings));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_dispatcher_record d, d_put;
	struct rp_consumer_record c, c_put;
	struct rp_record_fault fault;
	size_t half;

	size = RP_MIN(size, (size_t)RP_RECORD_BYTES_MAX);
	half = size / 2;
	rp_route_dispatcher_parse(&d, data, size);
	check_dispatcher(&d);
	rp_route_consumer_parse(&c, data, size);
	check_consumer(&c);
	rp_route_cap_has(c.settings.cap, c.settings.match);
	check_frame_settings((struct rp_span){data, size});

	rp_route_dispatcher_parse(&d, data, half);
	if (rp_route_dispatcher_merge(&d_put, &d, data + half, size - half, &fault) == 0) {
		RP_ASSERT(d_put.node == d.node && d_put.epoch == d.epoch);
		check_dispatcher(&d_put);
	}
	rp_route_consumer_parse(&c, data, half);
	if (rp_route_consumer_merge(&c_put, &c, data + half, size - half, &fault) == 0) {
		RP_ASSERT(c_put.node == c.node);
		check_consumer(&c_put);
	}
	return 0;
}
