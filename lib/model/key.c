/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses and formats queue keys, and converts them to the canonical form for access rules. key.h
 * describes the grammar.
 */

#include <errno.h>
#include <string.h>

#include <base/util/bytes.h>
#include <base/util/decimal.h>
#include <base/util/span.h>
#include <model/key.h>

/*
 * The most segments that are split off after the queue name. A valid key has at most five (c, uuid,
 * id, key, chunk), so a sixth segment shows that the key is too deep.
 */
#define KEY_PARTS_MAX 6

const char *rp_key_reason_text(enum rp_key_reason reason)
{
	static const char *const texts[] = {
#define X(name, text) [RP_KEY_REASON_##name] = text,
		RP_KEY_REASONS(X)
#undef X
	};

	return (unsigned)reason < RP_KEY_REASON_COUNT ? texts[reason] : "?";
}

static void key_invalid(struct rp_route_key *out, enum rp_key_reason reason)
{
	out->kind = RP_KEY_INVALID;
	out->reason = reason;
}

/* Returns the length of the key's "/q/" or "/queue/" prefix, or 0 for an ordinary key. */
static size_t key_namespace(struct rp_span key)
{
	if (rp_span_starts_with(key, "/q/"))
		return 3;
	if (rp_span_starts_with(key, "/queue/"))
		return 7;
	return 0;
}

static bool key_is_producer(struct rp_span s)
{
	return rp_span_is(s, "p") || rp_span_is(s, "producer") || rp_span_is(s, "i") ||
	       rp_span_is(s, "input");
}

static bool key_is_consumer(struct rp_span s)
{
	return rp_span_is(s, "c") || rp_span_is(s, "consumer");
}

static bool key_is_task(struct rp_span s)
{
	return rp_span_is(s, "t") || rp_span_is(s, "task");
}

/*
 * Splits `rest` at slashes and returns the number of parts. Part number `max` holds the whole
 * remainder.
 */
static unsigned key_split(struct rp_span rest, struct rp_span *parts, unsigned max)
{
	unsigned count = 0;

	for (;;) {
		const uint8_t *slash = rest.length ? memchr(rest.data, '/', rest.length) : NULL;
		size_t length = slash ? (size_t)(slash - rest.data) : rest.length;

		if (!slash || count + 1 == max) {
			parts[count++] = rest;
			return count;
		}
		parts[count++] = (struct rp_span){rest.data, length};
		rest.data += length + 1;
		rest.length -= length + 1;
	}
}

/* Parses a message id as the server writes it: decimal, without a sign or leading zeros. */
static int key_message_id(struct rp_span s, uint64_t *message_id)
{
	if (s.length > 20 || (s.length > 1 && s.data[0] == '0'))
		return -EINVAL;
	return rp_decimal_parse(s, UINT64_MAX, message_id);
}

/* Returns true if `t` has the form `table` or `db.table`. */
static bool key_table_valid(struct rp_span t)
{
	const uint8_t *dot = t.length ? memchr(t.data, '.', t.length) : NULL;
	size_t before = dot ? (size_t)(dot - t.data) : t.length;

	if (before == 0)
		return false;
	if (!dot)
		return true;
	return before + 1 < t.length && !memchr(dot + 1, '.', t.length - before - 1);
}

/* Returns the table that a queue's name selects in ClickHouse. Any other name yields no `data`. */
static inline struct rp_span key_table_of(struct rp_span name)
{
	size_t prefix = 0;

	if (rp_span_starts_with(name, "ch:"))
		prefix = 3;
	else if (rp_span_starts_with(name, "clickhouse:"))
		prefix = 11;
	return prefix ? (struct rp_span){name.data + prefix, name.length - prefix}
		      : (struct rp_span){0};
}

/* Returns why a queue cannot have a name, or RP_KEY_REASON_NONE. */
static inline enum rp_key_reason key_name_fault(struct rp_span name)
{
	const struct rp_span table = key_table_of(name);

	if (name.length == 0)
		return RP_KEY_REASON_NO_NAME;
	if (name.length > RP_NAME_BYTES_MAX)
		return RP_KEY_REASON_NAME_LONG;
	/* Metrics and Admin calls carry names as text, where a zero byte would merge two queues. */
	if (memchr(name.data, 0, name.length))
		return RP_KEY_REASON_NAME_ZERO;
	if (table.data && !key_table_valid(table))
		return RP_KEY_REASON_CLICKHOUSE_TABLE;
	return RP_KEY_REASON_NONE;
}

/* Validates and stores the queue name. Returns false after marking the key as invalid. */
static bool key_name(struct rp_route_key *out, struct rp_span name)
{
	enum rp_key_reason fault = key_name_fault(name);

	if (fault != RP_KEY_REASON_NONE) {
		key_invalid(out, fault);
		return false;
	}
	out->name = name;
	out->table = key_table_of(name);
	out->clickhouse = out->table.data != NULL;
	return true;
}

bool rp_queue_name_is_valid(struct rp_span name)
{
	return key_name_fault(name) == RP_KEY_REASON_NONE && !memchr(name.data, '/', name.length);
}

/* Validates and stores the message key, and sets the key's kind if the message key is valid. */
static void key_message_key(
	struct rp_route_key *out, struct rp_span message_key, enum rp_key_kind kind)
{
	if (message_key.length == 0) {
		key_invalid(out, RP_KEY_REASON_NO_MESSAGE_KEY);
	} else if (memchr(message_key.data, '/', message_key.length)) {
		key_invalid(out, RP_KEY_REASON_DEEP);
	} else if (message_key.length > RP_MESSAGE_KEY_BYTES_MAX) {
		key_invalid(out, RP_KEY_REASON_MESSAGE_KEY_LONG);
	} else {
		out->kind = kind;
		out->message_key = message_key;
	}
}

/* Parses a consumer key, optionally followed by {id}/{key} and {chunk}. parts[0] is its "c". */
static void key_consumer(
	struct rp_route_key *out, const uint8_t *key, const struct rp_span *parts, unsigned count)
{
	const struct rp_span uuid = parts[1];
	uint64_t chunk = 0;

	if (rp_uuid_parse(uuid.data, uuid.length, out->uuid) < 0) {
		key_invalid(out, RP_KEY_REASON_BAD_UUID);
		return;
	}
	/*
	 * Only the built-in sink consumes a ClickHouse queue, so the queue has no delivered keys.
	 */
	if (out->clickhouse && count > 2) {
		key_invalid(out, RP_KEY_REASON_CLICKHOUSE_CONSUMER);
		return;
	}
	out->consumer = (struct rp_span){key, (size_t)(uuid.data + uuid.length - key)};
	if (count == 2) {
		out->kind = out->clickhouse ? RP_KEY_SINK : RP_KEY_CONSUMER;
	} else if (rp_span_starts_with(parts[2], ";")) {
		key_invalid(out, RP_KEY_REASON_WATCH_SETTINGS);
	} else if (count == 3) {
		key_invalid(out, RP_KEY_REASON_SHAPE);
	} else if (key_message_id(parts[2], &out->message_id) < 0) {
		key_invalid(out, RP_KEY_REASON_BAD_MESSAGE_ID);
	} else if (count > 5 ||
		   (count == 5 && (key_message_id(parts[4], &chunk) < 0 || chunk >= UINT32_MAX))) {
		key_invalid(out, RP_KEY_REASON_DEEP);
	} else {
		out->has_chunk = count == 5;
		out->chunk = (uint32_t)chunk;
		key_message_key(out, parts[3], RP_KEY_DELIVERED);
	}
}

/* Parses the segments that follow the queue name. */
static void key_parts(
	struct rp_route_key *out, const uint8_t *key, const struct rp_span *parts, unsigned count)
{
	if (count < 2) {
		key_invalid(out, RP_KEY_REASON_SHAPE);
	} else if (key_is_consumer(parts[0])) {
		/* A registry key may have a single trailing '/'. */
		if (count == 3 && parts[2].length == 0)
			count = 2;
		key_consumer(out, key, parts, count);
	} else if (key_is_producer(parts[0]) || key_is_task(parts[0])) {
		enum rp_key_kind kind = key_is_producer(parts[0]) ? RP_KEY_PRODUCE : RP_KEY_TASK;

		if (count == 3 && rp_span_starts_with(parts[2], ";"))
			out->settings = parts[--count];
		if (count > 2)
			key_invalid(out, RP_KEY_REASON_DEEP);
		else
			key_message_key(out, parts[1], kind);
	} else if (key_message_id(parts[0], &out->message_id) < 0) {
		bool digits =
			parts[0].length > 0 && parts[0].data[0] >= '0' && parts[0].data[0] <= '9';

		key_invalid(out, digits ? RP_KEY_REASON_BAD_MESSAGE_ID : RP_KEY_REASON_SHAPE);
	} else if (count > 2) {
		key_invalid(out, RP_KEY_REASON_DEEP);
	} else {
		key_message_key(out, parts[1], RP_KEY_DELIVERED_SHORT);
	}
}

void rp_route_key_parse(struct rp_route_key *out, const void *key, size_t length)
{
	struct rp_span parts[1 + KEY_PARTS_MAX];
	struct rp_span rest = {key, length};
	size_t prefix = key_namespace(rest);
	unsigned count;

	*out = (struct rp_route_key){.kind = RP_KEY_ORDINARY};
	if (!prefix)
		return;
	rest.data += prefix;
	rest.length -= prefix;
	count = key_split(rest, parts, RP_ARRAY_SIZE(parts));
	if (!key_name(out, parts[0]))
		return;
	if (count == 1 || (count == 2 && parts[1].length == 0))
		out->kind = RP_KEY_DISPATCHER;
	else
		key_parts(out, key, parts + 1, count - 1);
	if (out->kind == RP_KEY_INVALID) {
		out->message_id = 0;
		memset(out->uuid, 0, sizeof(out->uuid));
		out->consumer = out->settings = (struct rp_span){0};
	}
}

/* Returns true if `end` is the range_end with which etcd clients ask for the prefix `key`. */
static bool is_prefix_end(struct rp_span key, struct rp_span end)
{
	size_t last;

	/* A client increments the last byte below 0xff, and drops the bytes after it. */
	while (key.length > 0 && key.data[key.length - 1] == UINT8_MAX)
		key.length--;
	if (key.length == 0 || end.length != key.length)
		return false;
	last = key.length - 1;
	return memcmp(key.data, end.data, last) == 0 && end.data[last] == key.data[last] + 1;
}

/* Returns what follows the uuid of a consumer key and its slash. Settings can contain slashes. */
static struct rp_span watch_settings(struct rp_span key)
{
	size_t head = key_namespace(key);
	struct rp_span parts[4] = {0}; /* name, segment, uuid, remainder */

	key_split(
		(struct rp_span){key.data + head, key.length - head}, parts, RP_ARRAY_SIZE(parts));
	return parts[3];
}

void rp_route_key_parse_watch(struct rp_route_key *out, struct rp_span key, struct rp_span end)
{
	rp_route_key_parse(out, key.data, key.length);
	if (out->reason == RP_KEY_REASON_WATCH_SETTINGS) {
		struct rp_span settings = watch_settings(key);

		rp_route_key_parse(out, key.data, key.length - settings.length);
		out->settings = settings;
	}
	if (end.length == 0)
		return;
	if (out->kind != RP_KEY_CONSUMER || !is_prefix_end(key, end))
		*out = (struct rp_route_key){.kind = RP_KEY_ORDINARY};
}

bool rp_route_key_has_task_prefix(struct rp_span key)
{
	size_t head = key_namespace(key);
	struct rp_span parts[3]; /* name, segment, remainder */
	unsigned count;

	if (head == 0)
		return false;
	count = key_split(
		(struct rp_span){key.data + head, key.length - head}, parts, RP_ARRAY_SIZE(parts));
	return count == RP_ARRAY_SIZE(parts) && key_is_task(parts[1]);
}

static int key_written(const struct rp_writer *w, const void *out)
{
	return w->bad ? -ENOSPC : (int)(w->pos - (const uint8_t *)out);
}

int rp_route_key_dispatcher(struct rp_span name, void *out, size_t size)
{
	struct rp_writer w = rp_writer_of(out, size);

	if (name.length == 0 || name.length > RP_NAME_BYTES_MAX)
		return -EINVAL;
	rp_write_bytes(&w, "/q/", 3);
	rp_write_bytes(&w, name.data, name.length);
	return key_written(&w, out);
}

int rp_route_key_produce(struct rp_span name, struct rp_span message_key, void *out, size_t size)
{
	struct rp_writer w = rp_writer_of(out, size);

	rp_write_bytes(&w, "/q/", 3);
	rp_write_bytes(&w, name.data, name.length);
	rp_write_bytes(&w, "/p/", 3);
	rp_write_bytes(&w, message_key.data, message_key.length);
	return key_written(&w, out);
}

int rp_route_key_consumer(
	struct rp_span name, const uint8_t uuid[RP_UUID_BYTES], void *out, size_t size)
{
	struct rp_writer w = rp_writer_of(out, size);
	char text[RP_UUID_TEXT_BYTES];

	if (name.length == 0 || name.length > RP_NAME_BYTES_MAX)
		return -EINVAL;
	rp_uuid_format(uuid, text);
	rp_write_bytes(&w, "/q/", 3);
	rp_write_bytes(&w, name.data, name.length);
	rp_write_bytes(&w, "/c/", 3);
	rp_write_bytes(&w, text, sizeof(text));
	return key_written(&w, out);
}

int rp_route_key_canonical(const struct rp_route_key *k, void *out, size_t size)
{
	if (k->kind == RP_KEY_DISPATCHER)
		return rp_route_key_dispatcher(k->name, out, size);
	if (k->kind == RP_KEY_CONSUMER || k->kind == RP_KEY_SINK)
		return rp_route_key_consumer(k->name, k->uuid, out, size);
	return -EINVAL;
}

int rp_route_key_delivered(struct rp_span consumer, uint64_t message_id, struct rp_span message_key,
	void *out, size_t size)
{
	struct rp_writer w = rp_writer_of(out, size);
	uint8_t digits[20];
	size_t count = 0;

	do
		digits[sizeof(digits) - ++count] = (uint8_t)('0' + message_id % 10);
	while (message_id /= 10);
	rp_write_bytes(&w, consumer.data, consumer.length);
	rp_write_bytes(&w, "/", 1);
	rp_write_bytes(&w, digits + sizeof(digits) - count, count);
	rp_write_bytes(&w, "/", 1);
	rp_write_bytes(&w, message_key.data, message_key.length);
	return key_written(&w, out);
}

/* ---- canonical forms for access rules ---- */

/* Returns the abbreviation of a producer, consumer or task segment, or NULL for another segment. */
static const char *segment_canonical(struct rp_span segment, bool complete)
{
	static const char *const words[][2] = {
		{"producer", "p/"}, {"input", "p/"}, {"consumer", "c/"}, {"task", "t/"}};

	if (complete && key_is_task(segment))
		return "t/";
	if (complete)
		return key_is_producer(segment) ? "p/" : key_is_consumer(segment) ? "c/" : NULL;
	for (unsigned i = 0; segment.length > 0 && i < RP_ARRAY_SIZE(words); i++)
		if (segment.length <= strlen(words[i][0]) &&
			memcmp(segment.data, words[i][0], segment.length) == 0)
			return words[i][1];
	return NULL;
}

/* Writes a uuid, or the beginning of one, in lower case with dashes. */
static void uuid_prefix_write(struct rp_writer *w, struct rp_span text)
{
	unsigned digits = 0;

	for (size_t i = 0; i < text.length; i++) {
		uint8_t c = text.data[i];

		if (c == '-')
			continue;
		if (digits == 8 || digits == 12 || digits == 16 || digits == 20)
			rp_write_u8(w, '-');
		rp_write_u8(w, c >= 'A' && c <= 'F' ? (uint8_t)(c - 'A' + 'a') : c);
		digits++;
	}
	/* Text without any digit must not turn into the prefix of every uuid. */
	if (digits == 0)
		rp_write_bytes(w, text.data, text.length);
}

struct rp_span rp_route_rule_prefix(struct rp_span prefix, uint8_t buffer[RP_CANONICAL_BYTES_MAX])
{
	struct rp_writer w = rp_writer_of(buffer, RP_CANONICAL_BYTES_MAX);
	const uint8_t *rest, *end = prefix.data + prefix.length;
	size_t head = key_namespace(prefix);
	/* name, producer or consumer segment, uuid or message_key, remainder */
	struct rp_span parts[4];
	const char *segment;
	unsigned count;

	if (head == 0)
		return prefix;
	rest = prefix.data + head;
	count = key_split(
		(struct rp_span){rest, prefix.length - head}, parts, RP_ARRAY_SIZE(parts));
	segment = count > 1 ? segment_canonical(parts[1], count > 2) : NULL;
	rp_write_bytes(&w, "/q/", 3);
	if (segment) {
		rp_write_bytes(&w, parts[0].data, parts[0].length + 1);
		rp_write_bytes(&w, segment, 2);
		rest = count > 2 ? parts[2].data : end;
	}
	if (segment && segment[0] == 'c' && count > 2) {
		uuid_prefix_write(&w, parts[2]);
		rest += parts[2].length;
	}
	rp_write_bytes(&w, rest, (size_t)(end - rest));
	return w.bad ? prefix : (struct rp_span){buffer, (size_t)(w.pos - buffer)};
}

struct rp_span rp_route_rule_twin(struct rp_span prefix, uint8_t buffer[RP_CANONICAL_BYTES_MAX])
{
	static const char *const heads[] = {"/q/ch:", "/q/clickhouse:"};
	struct rp_writer w = rp_writer_of(buffer, RP_CANONICAL_BYTES_MAX);

	for (unsigned i = 0; i < RP_ARRAY_SIZE(heads); i++) {
		if (!rp_span_starts_with(prefix, heads[i]))
			continue;
		rp_write_bytes(&w, heads[!i], strlen(heads[!i]));
		rp_write_bytes(
			&w, prefix.data + strlen(heads[i]), prefix.length - strlen(heads[i]));
	}
	return (struct rp_span){buffer, w.bad ? 0 : (size_t)(w.pos - buffer)};
}

struct rp_span rp_route_rule_record(struct rp_span prefix)
{
	struct rp_route_key k;

	rp_route_key_parse(&k, prefix.data, prefix.length);
	if (!rp_route_key_is_registry(&k) || prefix.data[prefix.length - 1] != '/')
		return (struct rp_span){0};
	return (struct rp_span){prefix.data, prefix.length - 1};
}

void rp_route_rule_target(
	struct rp_span *key, struct rp_span *end, uint8_t buffer[RP_CANONICAL_BYTES_MAX])
{
	struct rp_route_key k;
	size_t length;

	if (end->length > 0)
		return;
	rp_route_key_parse(&k, key->data, key->length);
	if (rp_route_key_is_registry(&k)) {
		length = (size_t)rp_route_key_canonical(&k, buffer, RP_CANONICAL_BYTES_MAX);
		*key = (struct rp_span){buffer, length};
	} else if (k.kind == RP_KEY_DELIVERED_SHORT) {
		_Static_assert(
			2 * (RP_NAME_BYTES_MAX + 6) <= RP_CANONICAL_BYTES_MAX, "both bounds fit");
		length =
			(size_t)rp_route_key_dispatcher(k.name, buffer, RP_CANONICAL_BYTES_MAX) + 3;
		memcpy(buffer + length - 3, "/c/", 3);
		memcpy(buffer + length, buffer, length);
		buffer[2 * length - 1]++;
		*key = (struct rp_span){buffer, length};
		*end = (struct rp_span){buffer + length, length};
	} else {
		/* The attributes of a message need no permission of their own. */
		key->length -= k.settings.length + (k.settings.length > 0);
		*key = rp_route_rule_prefix(*key, buffer);
	}
}

/* ---- ranges ---- */

static int span_compare(struct rp_span a, struct rp_span b)
{
	size_t n = RP_MIN(a.length, b.length);
	int c = n ? memcmp(a.data, b.data, n) : 0;

	return c ? c : (a.length > b.length) - (a.length < b.length);
}

enum rp_range_kind rp_route_range_classify(
	const void *key, size_t key_length, const void *end, size_t end_length)
{
	/* The keys below a prefix end at the prefix with '/' incremented to '0'. */
	static const char *const bounds[][2] = {{"/q/", "/q0"}, {"/queue/", "/queue0"}};
	const struct rp_span from = {key, key_length}, to = {end, end_length};
	bool open = end_length == 1 && to.data[0] == 0;
	bool touches = false;

	if (end_length == 0)
		return RP_RANGE_SINGLE;
	if (!open && span_compare(to, from) <= 0)
		return RP_RANGE_EMPTY;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(bounds); i++) {
		const struct rp_span first = {(const uint8_t *)bounds[i][0], strlen(bounds[i][0])};
		const struct rp_span past = {(const uint8_t *)bounds[i][1], strlen(bounds[i][1])};

		if (span_compare(from, past) >= 0 || (!open && span_compare(to, first) <= 0))
			continue;
		touches = true;
		if (!open && span_compare(from, first) >= 0 && span_compare(to, past) <= 0)
			return RP_RANGE_INSIDE;
	}
	return touches ? RP_RANGE_OVERLAPS : RP_RANGE_OUTSIDE;
}
