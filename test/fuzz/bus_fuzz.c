/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes two parsers of the connectors. An input that starts with 'p' is a postgres.upsert option.
 * Any other input is a JSON message of the Redis backend. A valid message must survive a round
 * trip, and its TTL must never grow.
 */

#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <connector/postgres/postgres.h>
#include <connector/redis/message.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_entries(const uint8_t *data, size_t size)
{
	char *text = strndup((const char *)data, size), error[128] = "";

	RP_ASSERT(text != NULL);
	RP_ASSERT(
		(rp_postgres_check(text, "dead", error, sizeof(error)) != 0) == (error[0] != '\0'));
	free(text);
}

static void check_life(const struct rp_msgbus_message *m)
{
	uint64_t before = UINT64_MAX, ttl;

	for (uint64_t wall_ms = 0; wall_ms < 1ull << 50; wall_ms = wall_ms * 3 + 1) {
		if (!rp_msgbus_message_ttl(m, wall_ms, &ttl))
			return;
		RP_ASSERT(ttl <= before && ttl <= (uint64_t)m->expiration * 1000);
		before = ttl;
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_msgbus_message *m, *again;
	struct rp_span json;
	char *text, *back;
	size_t length;

	if (size > 0 && data[0] == 'p') {
		check_entries(data + 1, size - 1);
		return 0;
	}
	m = rp_msgbus_message_parse((struct rp_span){data, size});
	if (!m)
		return 0;
	check_life(m);
	free(rp_msgbus_message_data(m, &length));
	text = rp_msgbus_message_format(m, &json.length);
	RP_ASSERT(text != NULL);
	json.data = (const uint8_t *)text;
	again = rp_msgbus_message_parse(json);
	RP_ASSERT(again != NULL);
	back = rp_msgbus_message_format(again, NULL);
	RP_ASSERT(back != NULL && strcmp(text, back) == 0);
	free(text);
	free(back);
	rp_msgbus_message_free(again);
	rp_msgbus_message_free(m);
	return 0;
}
