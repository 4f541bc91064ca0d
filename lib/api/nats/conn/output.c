/* SPDX-License-Identifier: Apache-2.0 */

/* Buffers, and the lines that the server sends. See output_priv.h. */

#include <stdarg.h>
#include <stdio.h>

#include <api/nats/conn/output_priv.h>
#include <base/util/alloc.h>
#include <base/util/node_name.h>

/* Clients choose API subjects and features by the server's version. */
#define COMPATIBLE_VERSION "2.10.0"
/* An output buffer with this many bytes no longer grows, because moving it would take too long. */
#define CHUNK_BYTES (256u << 10)

/* A full output buffer, or a large payload. */
struct nats_chunk {
	struct rp_list link;
	struct rp_bytebuf buffer;
	struct rp_buffer *shared; /* If not NULL, `buffer` describes a part of this buffer. */
};

/* Replaces the bytes that could break a line of the protocol or a JSON string. */
static void make_printable(char *text)
{
	for (; *text; text++) {
		if ((uint8_t)*text < ' ' || (uint8_t)*text >= 0x7f)
			*text = '?';
	}
}

bool nats_fail(struct nats_error *error, int code, int err_code, const char *format, ...)
{
	va_list args;

	error->code = code;
	error->err_code = err_code;
	va_start(args, format);
	vsnprintf(error->text, sizeof(error->text), format, args);
	va_end(args);
	make_printable(error->text);
	return false;
}

json_t *nats_error_json(const struct nats_error *error)
{
	return json_pack("{s:{s:i,s:i,s:s}}", "error", "code", error->code, "err_code",
		error->err_code, "description", error->text);
}

static unsigned month_days(unsigned year, unsigned month)
{
	if (month == 2)
		return 28 + (year % 4 == 0 && (year % 100 != 0 || year % 400 == 0));
	return 30 + (month + month / 8) % 2;
}

json_t *nats_time_json(const struct rp_nats *nats, uint64_t age_ns)
{
	uint64_t ns = nats->now_ns + (uint64_t)nats->settings.wall_offset_ns - age_ns;
	uint64_t seconds = ns / RP_NS_PER_S;
	unsigned day = (unsigned)(seconds / 86400), time = (unsigned)(seconds % 86400);
	unsigned year = 1970, month = 1;

	for (; day >= month_days(year, month); month = month % 12 + 1) {
		day -= month_days(year, month);
		year += month == 12;
	}
	return json_sprintf("%04u-%02u-%02uT%02u:%02u:%02u.%09uZ", year, month, day + 1,
		time / 3600, time / 60 % 60, time % 60, (unsigned)(ns % RP_NS_PER_S));
}

void nats_buffer_grow(struct rp_nats_conn *conn, struct rp_bytebuf *b, size_t bytes)
{
	size_t used = rp_bytebuf_used(b), before = b->capacity;
	size_t capacity = RP_MAX(before, BUFFER_BYTES_MIN);
	bool resized;

	/* Moving the contents must free at least as much as it copies, or else the buffer doubles.
	 */
	if (b->consumed < used)
		capacity *= 2;
	while (capacity < used + bytes)
		capacity *= 2;
	resized = rp_bytebuf_resize(b, capacity);
	RP_ASSERT(resized);
	if (!conn || capacity == before)
		return;
	nats_charge(conn, (int64_t)(capacity - before));
	if (conn->state != CONN_CLOSED && capacity > BUFFER_BYTES_MIN)
		nats_conn_check_in(conn, RP_NS_PER_S);
}

void nats_buffer_free(struct rp_nats_conn *conn, struct rp_bytebuf *b)
{
	if (conn)
		nats_charge(conn, -(int64_t)b->capacity);
	rp_bytebuf_free(b);
}

void nats_large_free(struct rp_nats_conn *conn)
{
	nats_charge(conn, -(int64_t)conn->large.bytes.capacity);
	rp_buffer_put(conn->large.buffer);
	memset(&conn->large, 0, sizeof(conn->large));
}

/* Moves the contents of a buffer to a new chunk at the end of a list. Returns their size. */
static size_t chunk_add(struct rp_list *list, struct rp_bytebuf *b, struct rp_buffer *shared)
{
	struct nats_chunk *chunk;

	if (rp_bytebuf_used(b) == 0)
		return 0;
	chunk = rp_malloc(sizeof(*chunk));
	*chunk = (struct nats_chunk){.buffer = *b, .shared = shared};
	rp_list_push_back(list, &chunk->link);
	*b = (struct rp_bytebuf){0};
	return rp_bytebuf_used(&chunk->buffer);
}

static size_t chunk_share(struct rp_nats_conn *conn, struct rp_list *list, struct rp_buffer *buffer,
	struct rp_span payload)
{
	struct rp_bytebuf part = {.data = (uint8_t *)(uintptr_t)payload.data,
		.length = payload.length,
		.capacity = payload.length};

	nats_charge(conn, (int64_t)payload.length);
	return chunk_add(list, &part, rp_buffer_get(buffer));
}

static void chunk_free(struct rp_nats_conn *conn, struct nats_chunk *chunk)
{
	rp_list_remove(&chunk->link);
	if (chunk->shared)
		chunk->buffer.data = NULL;
	rp_buffer_put(chunk->shared);
	nats_buffer_free(conn, &chunk->buffer);
	free(chunk);
}

/* Commits the output before `end`, and moves all output to the backlog. */
static void output_retire(struct rp_nats_conn *conn, const uint8_t *end)
{
	nats_output_commit(conn, end);
	conn->backlog_bytes += chunk_add(&conn->backlog, &conn->output, NULL);
}

uint8_t *nats_output_share(struct rp_nats_conn *conn, const uint8_t *end, struct rp_buffer *buffer,
	struct rp_span payload)
{
	if (!conn->output_ended) {
		output_retire(conn, end);
		conn->backlog_bytes += chunk_share(conn, &conn->backlog, buffer, payload);
	}
	return nats_output_reserve(conn, FRAMING_BYTES);
}

void nats_parts_add(struct rp_nats_conn *conn, struct nats_parts *parts, struct rp_buffer *buffer,
	struct rp_span payload)
{
	parts->bytes += payload.length;
	if (nats_shares(buffer, payload) || parts->newest.length >= RP_BUFFER_COPY_BYTES_MAX)
		chunk_add(&parts->older, &parts->newest, NULL);
	if (nats_shares(buffer, payload))
		chunk_share(conn, &parts->older, buffer, payload);
	else if (payload.length > 0)
		rp_span_write(nats_buffer_append(conn, &parts->newest, payload.length), payload);
}

uint8_t *nats_parts_put(struct rp_nats_conn *conn, uint8_t *p, struct nats_parts *parts)
{
	if (!rp_list_empty(&parts->older) && !conn->output_ended) {
		output_retire(conn, p);
		conn->backlog_bytes += parts->bytes - parts->newest.length;
		rp_list_splice_back(&conn->backlog, &parts->older);
		p = nats_output_reserve(conn, parts->newest.length + FRAMING_BYTES);
	}
	return rp_span_write(p, rp_bytebuf_span(&parts->newest));
}

void nats_parts_free(struct rp_nats_conn *conn, struct nats_parts *parts)
{
	while (!rp_list_empty(&parts->older))
		chunk_free(conn, rp_list_entry(parts->older.next, struct nats_chunk, link));
	nats_buffer_free(conn, &parts->newest);
}

void nats_output_grow(struct rp_nats_conn *conn, size_t bytes)
{
	struct rp_bytebuf *b = &conn->output;

	if (rp_bytebuf_used(b) < CHUNK_BYTES) {
		nats_buffer_grow(conn, b, bytes);
		return;
	}
	conn->backlog_bytes += chunk_add(&conn->backlog, b, NULL);
	bytes = RP_MAX(bytes, (size_t)2 * CHUNK_BYTES);
	*b = (struct rp_bytebuf){.data = rp_malloc(bytes), .capacity = bytes};
	nats_charge(conn, (int64_t)bytes);
}

static struct nats_chunk *oldest_chunk(const struct rp_nats_conn *conn)
{
	return rp_list_entry(conn->backlog.next, struct nats_chunk, link);
}

struct rp_span nats_output_front(const struct rp_nats_conn *conn)
{
	return rp_bytebuf_span(conn->backlog_bytes ? &oldest_chunk(conn)->buffer : &conn->output);
}

void nats_output_consume(struct rp_nats_conn *conn, size_t bytes)
{
	struct nats_chunk *chunk = conn->backlog_bytes ? oldest_chunk(conn) : NULL;

	rp_bytebuf_consume(chunk ? &chunk->buffer : &conn->output, bytes);
	conn->backlog_bytes -= chunk ? bytes : 0;
	conn->sent_bytes += bytes;
	conn->routed_bytes = RP_MIN(conn->routed_bytes, nats_output_bytes(conn));
	if (chunk && chunk->buffer.length == 0)
		chunk_free(conn, chunk);
}

bool nats_output_discard(struct rp_nats_conn *conn)
{
	while (nats_output_bytes(conn) > 0 && conn->nats->budget > 0) {
		size_t bytes = nats_output_front(conn).length;

		conn->nats->budget -= (int64_t)bytes / 4;
		nats_output_consume(conn, bytes);
	}
	return nats_output_bytes(conn) == 0;
}

#define PAIRS_OF(d) d "0" d "1" d "2" d "3" d "4" d "5" d "6" d "7" d "8" d "9"
static const char digit_pairs[] = PAIRS_OF("0") PAIRS_OF("1") PAIRS_OF("2") PAIRS_OF("3")
	PAIRS_OF("4") PAIRS_OF("5") PAIRS_OF("6") PAIRS_OF("7") PAIRS_OF("8") PAIRS_OF("9");

uint8_t *nats_put_number(uint8_t *out, uint64_t value)
{
	uint8_t digits[20], *end = digits + sizeof(digits), *p = end;

	if (value < 10) {
		*out = (uint8_t)('0' + value);
		return out + 1;
	}
	/* The subject of a delivery has over 50 digits, so one division yields two of them. */
	for (; value >= 100; value /= 100) {
		p -= 2;
		memcpy(p, digit_pairs + 2 * (value % 100), 2);
	}
	p -= 2;
	memcpy(p, digit_pairs + 2 * value, 2);
	p += value < 10;
	return rp_span_write(out, (struct rp_span){p, (size_t)(end - p)});
}

void nats_send(struct rp_nats_conn *conn, struct rp_span bytes)
{
	nats_output_commit(conn, rp_span_write(nats_output_reserve(conn, bytes.length), bytes));
}

static void add_url(json_t *urls, struct rp_span address)
{
	if (address.length > 0)
		json_array_append_new(
			urls, json_stringn((const char *)address.data, address.length));
}

json_t *nats_node_name_json(const struct rp_nats *nats, uint64_t node)
{
	const struct rp_nats_settings *s = &nats->settings;
	char name[sizeof(s->name)];

	snprintf(name, sizeof(name), "%.127s", node == s->node ? s->name : RP_NODE_NAME(node));
	make_printable(name);
	return json_string(name);
}

json_t *nats_cluster_name_json(const struct rp_nats *nats)
{
	return json_sprintf("%" PRIx64, nats->settings.cluster);
}

/* Returns the IP address of a client, whose `address` is "HOST:PORT" or "[HOST]:PORT". */
static json_t *client_ip_json(const struct rp_nats_conn *conn)
{
	const char *start = conn->address;
	const char *end = strrchr(start, ':');

	if (!end)
		return json_string(start);
	if (start[0] == '[') {
		start++;
		end--;
	}
	return json_stringn(start, (size_t)(end - start));
}

static void describe_server(json_t *info, const struct rp_nats *nats)
{
	const struct rp_nats_settings *s = &nats->settings;

	json_object_set_new(info, "server_id", json_sprintf("%" RP_PRI_NODE, s->node));
	json_object_set_new(info, "server_name", nats_node_name_json(nats, s->node));
	json_object_set_new(info, "version", json_string(COMPATIBLE_VERSION));
	json_object_set_new(info, "ringpost", json_string(RP_VERSION));
	/* Clients require the version of Go with which the server was built. */
	json_object_set_new(info, "go", json_string(""));
	json_object_set_new(info, "host", json_string(s->host));
	json_object_set_new(info, "port", json_integer(s->port));
	json_object_set_new(info, "proto", json_integer(1));
	json_object_set_new(info, "headers", json_true());
	json_object_set_new(info, "jetstream", json_true());
	json_object_set_new(info, "max_payload", json_integer(s->payload_bytes_max));
	json_object_set_new(info, "auth_required", json_boolean(s->auth_required));
	json_object_set_new(info, "ldm", json_boolean(s->lame_duck));
	if (s->cluster)
		json_object_set_new(info, "cluster", nats_cluster_name_json(nats));
}

static void describe_connection(json_t *info, const struct rp_nats_conn *conn)
{
	const struct rp_nats *nats = conn->nats;
	const struct rp_nats_settings *s = &nats->settings;
	/* Each shard counts its own connections, but a client's id is unique on the node. */
	uint64_t id = (conn->id - 1) * nats->config.shards + nats->config.shard + 1;
	json_t *urls = json_array();

	for (struct rp_span rest = nats_span(conn->loopback ? s->local_urls : s->remote_urls);
		rest.data;)
		add_url(urls, rp_subject_cut(&rest, ','));
	json_object_set_new(info, "client_id", json_integer((json_int_t)id));
	json_object_set_new(info, "client_ip", client_ip_json(conn));
	json_object_set_new(info, "tls_required", json_boolean(conn->tls));
	json_object_set_new(
		info, "tls_verify", json_boolean(conn->tls && s->verifies_certificates));
	json_object_set_new(info, "connect_urls", urls);
}

void nats_send_info(struct rp_nats_conn *conn)
{
	json_t *info = json_object();
	char *text;

	describe_server(info, conn->nats);
	describe_connection(info, conn);
	text = json_dumps(info, JSON_COMPACT);
	RP_ASSERT(text != NULL);
	nats_send(conn, SPAN("INFO "));
	nats_send(conn, nats_span(text));
	nats_send(conn, SPAN("\r\n"));
	free(text);
	json_decref(info);
}

void nats_send_violation(
	struct rp_nats_conn *conn, const char *operation, struct rp_span subject, const char *why)
{
	char line[768];

	conn->refused = true;
	subject.length = RP_MIN(subject.length, (size_t)SUBJECT_BYTES_MAX);
	snprintf(line, sizeof(line), "-ERR 'Permissions Violation for %s to \"%.*s\" (%.320s)'",
		operation, SPAN_ARGS(subject), why);
	make_printable(line);
	nats_send(conn, nats_span(line));
	nats_send(conn, SPAN("\r\n"));
}

void nats_send_reply(struct rp_nats_conn *conn, struct rp_span to, struct rp_span payload)
{
	uint8_t *p;

	if (to.length == 0)
		return;
	p = nats_output_reserve(conn, to.length + payload.length + FRAMING_BYTES);
	p = rp_span_write(rp_span_write(p, SPAN("MSG ")), to);
	*p++ = ' ';
	p = rp_span_write(nats_put_number(p, payload.length), SPAN("\r\n"));
	nats_output_commit(conn, rp_span_write(rp_span_write(p, payload), SPAN("\r\n")));
}

void nats_send_json(struct rp_nats_conn *conn, struct rp_span to, json_t *json)
{
	char *text = json_dumps(json, JSON_COMPACT);

	nats_send_reply(conn, to, nats_span(text));
	free(text);
	json_decref(json);
}

void nats_send_status(struct rp_nats_conn *conn, struct rp_span to, const char *format, ...)
{
	char status[768];
	va_list args;
	size_t bytes, size;
	uint8_t *p;

	if (to.length == 0 || !conn->wants_headers)
		return;
	va_start(args, format);
	vsnprintf(status, sizeof(status), format, args);
	va_end(args);
	bytes = strlen("NATS/1.0 \r\n\r\n") + strlen(status);
	size = to.length + bytes + FRAMING_BYTES;
	p = nats_output_reserve(conn, size);
	p = rp_span_write(rp_span_write(p, SPAN("HMSG ")), to);
	p += snprintf((char *)p, size - to.length - strlen("HMSG "),
		" %zu %zu\r\nNATS/1.0 %s\r\n\r\n\r\n", bytes, bytes, status);
	nats_output_commit(conn, p);
}

void nats_send_no_responders(struct rp_nats_conn *conn, struct rp_span to)
{
	if (conn->wants_no_responders)
		nats_send_status(conn, to, "503");
}
