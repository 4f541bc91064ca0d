/* SPDX-License-Identifier: Apache-2.0 */

/* The text formats of jobs over NATS. See format_priv.h. */

#include <stdarg.h>
#include <stdio.h>
#include <strings.h>

#include <base/util/hex.h>
#include <api/nats/conn/headers_priv.h>
#include <api/nats/jobs/format_priv.h>
#include <model/key.h>

#define ERROR_HEADER "Nats-Service-Error"
#define ERROR_CODE_HEADER "Nats-Service-Error-Code"

/* ---- Errors ---- */

bool job_fail_with(struct job_error *error, const char *code, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	vsnprintf(error->text, sizeof(error->text), format, args);
	va_end(args);
	error->code = nats_span(code);
	error->reason = nats_span(error->text);
	return false;
}

bool job_fail_by_status(struct job_error *error, struct rp_span queue, enum rp_qstatus status)
{
	static const char *const codes[RP_QSTATUS_COUNT] = {
		[RP_Q_TOO_LARGE] = "TOO_LARGE",
		[RP_Q_QUEUE_DEPTH] = "OVERLOADED",
		[RP_Q_QUEUE_BYTES] = "OVERLOADED",
		[RP_Q_QUEUE_BUFFERS] = "OVERLOADED",
		[RP_Q_DISK_FULL] = "OVERLOADED",
		[RP_Q_INDEX_FULL] = "OVERLOADED",
		[RP_Q_LIMIT] = "OVERLOADED",
		[RP_Q_DURABLE_LIMIT] = "OVERLOADED",
		[RP_Q_QUOTA_QUEUES] = "OVERLOADED",
		[RP_Q_QUOTA_MEMORY] = "OVERLOADED",
		[RP_Q_QUOTA_DISK] = "OVERLOADED",
		[RP_Q_NO_CONSUMER] = "NO_WORKER",
		[RP_Q_INCAPABLE] = "NO_WORKER",
		[RP_Q_UNREACHABLE] = "OUTCOME_UNKNOWN",
		[RP_Q_INVALID] = "INVALID_ARGUMENT",
		[RP_Q_CHUNK_ATTRIBUTES] = "INVALID_ARGUMENT",
		[RP_Q_DEADLINE] = "DEADLINE_EXCEEDED",
	};
	const char *code = codes[status] ? codes[status] : "UNAVAILABLE";
	const char *text =
		status == RP_Q_NO_CONSUMER
			? "there is no worker, and fail_fast is set; start a worker"
		: status == RP_Q_INCAPABLE
			? "no worker has the capabilities that the job needs; start such a worker, or set wait"
		: status == RP_Q_TOO_LARGE ? "the message exceeds limits.message_bytes"
					   : rp_qstatus_text(status);

	return queue.length > 0
		       ? job_fail_with(error, code, "queue \"%.*s\": %s", SPAN_ARGS(queue), text)
		       : job_fail_with(error, code, "%s", text);
}

/* Counts a denial, and names the permission `access` on /q/QUEUE/`role`/ as the remedy. */
static bool deny(struct rp_nats_conn *conn, const char *why, const char *access,
	struct rp_span queue, char role, struct job_error *error)
{
	conn->nats->counters.denials++;
	return job_fail_with(error, "PERMISSION_DENIED",
		"%s; user \"%s\" needs %s permission on the prefix /q/%.*s/%c/", why,
		rp_rights_user(conn->rights), access, SPAN_ARGS(queue), role);
}

bool job_may_work(struct rp_nats_conn *conn, struct rp_span queue, struct job_error *error)
{
	const char *why = nats_check_consume(conn, queue);

	return !why || deny(conn, why, "read and write", queue, 'c', error);
}

/* ---- Subjects ---- */

bool job_take_number(struct rp_span *subject, uint64_t *out)
{
	const struct rp_span token = rp_subject_cut(subject, '.');
	uint64_t value = 0;

	for (size_t i = 0; i < token.length; i++) {
		unsigned digit = token.data[i] - (unsigned)'0';

		if (digit > 9 || __builtin_mul_overflow(value, 10, &value) ||
			__builtin_add_overflow(value, digit, &value))
			return false;
	}
	*out = value;
	return token.length > 0;
}

uint8_t *job_escape(uint8_t *out, struct rp_span name)
{
	for (size_t i = 0; i < name.length; i++) {
		uint8_t c = name.data[i];

		if (c > ' ' && c < 0x7f && c != '%' && c != '*' && c != '>' &&
			(c != '.' || (i > 0 && i + 1 < name.length && name.data[i - 1] != '.'))) {
			*out++ = c;
			continue;
		}
		*out++ = '%';
		*out++ = (uint8_t) "0123456789ABCDEF"[c >> 4];
		*out++ = (uint8_t) "0123456789ABCDEF"[c & 15];
	}
	return out;
}

static bool unescape(struct rp_span tokens, uint8_t buffer[RP_NAME_BYTES_MAX], struct rp_span *name)
{
	*name = (struct rp_span){buffer, 0};
	for (size_t i = 0; i < tokens.length; i++) {
		int c = tokens.data[i];

		if (c == '%') {
			if (tokens.length - i < 3 || rp_hex_digit(tokens.data[i + 1]) < 0 ||
				rp_hex_digit(tokens.data[i + 2]) < 0)
				return false;
			c = 16 * rp_hex_digit(tokens.data[i + 1]) +
			    rp_hex_digit(tokens.data[i + 2]);
			i += 2;
		}
		if (name->length == RP_NAME_BYTES_MAX)
			return false;
		buffer[name->length++] = (uint8_t)c;
	}
	return true;
}

const char *job_queue_fault(const struct rp_nats_conn *conn, struct rp_span name)
{
	return rp_inbox_home(name) ? "the name is that of a private reply queue"
				   : rp_rights_check_queue(conn->rights, name);
}

bool job_queue_read(struct rp_nats_conn *conn, struct rp_span tokens,
	uint8_t buffer[RP_NAME_BYTES_MAX], struct rp_span *name, struct job_error *error)
{
	const char *why;

	if (!rp_subject_is_valid(tokens, false) || !unescape(tokens, buffer, name))
		why = "a queue's name has 1 to 255 bytes, in which a wildcard, a percent sign and a "
		      "dot next to an empty token must be written as %2A, %3E, %25 and %2E";
	else if (!(why = job_queue_fault(conn, *name)))
		return true;
	return job_fail_with(error, "INVALID_ARGUMENT", "queue \"%.*s\": %s",
		(int)RP_MIN(tokens.length, 64u), tokens.data ? (const char *)tokens.data : "", why);
}

bool job_uuid_of(const struct rp_nats_conn *conn, struct rp_span token, uint8_t uuid[RP_UUID_BYTES])
{
	const struct rp_span user = nats_span(rp_rights_user(conn->rights));
	struct rp_hash_key key;
	uint64_t halves[2];

	_Static_assert(sizeof(key) == RP_UUID_BYTES, "a token is a hash key");
	if (token.length != JOB_TOKEN_BYTES ||
		rp_uuid_parse(token.data, token.length, (uint8_t *)&key) != 0)
		return false;
	halves[0] = rp_hash(&key, user.data, user.length);
	halves[1] = rp_hash_u64(&key, halves[0]);
	memcpy(uuid, halves, RP_UUID_BYTES);
	return true;
}

void job_token_new(struct rp_nats *nats, uint8_t token[JOB_TOKEN_BYTES])
{
	/* The state of rp_nats.rand can be computed from its output, but the hash hides that state.
	 */
	for (unsigned i = 0; i < JOB_TOKEN_BYTES; i += RP_INBOX_KEY_BYTES)
		rp_inbox_key_write(token + i,
			rp_hash_u64(&nats->config.node->hash_key, rp_rand_u64(&nats->rand)));
}

/* ---- Headers ---- */

static bool starts_like(struct rp_span text, struct rp_span start)
{
	return text.length >= start.length &&
	       strncasecmp((const char *)text.data, (const char *)start.data, start.length) == 0;
}

static bool is_like(struct rp_span a, struct rp_span b)
{
	return a.length == b.length && starts_like(a, b);
}

static bool read_range(struct rp_span text, uint64_t min, uint64_t max, uint64_t *out)
{
	return nats_number(text, out) && *out >= min && *out <= max;
}

static bool read_flag(struct rp_span text, uint8_t flag, uint8_t *flags)
{
	*flags |= is_like(text, SPAN("true")) ? flag : 0;
	return is_like(text, SPAN("true")) || is_like(text, SPAN("false"));
}

/* Applies an attribute of a job. Returns NULL, or what is wrong with the header. */
static const char *attribute_read(struct rp_job_request *r, const struct rp_header *h)
{
	uint64_t number;

	if (is_like(h->name, SPAN(JOB_TIMEOUT_HEADER))) {
		if (!read_range(h->value, 1, RP_PROCESS_LEFT_US_MAX / 1000, &number))
			return "must be a number of milliseconds from 1 to 2^40";
		r->fields.ttl_us = r->fields.ttl_us ? r->fields.ttl_us : number * 1000;
	} else if (is_like(h->name, SPAN("Ringpost-Max-Bytes"))) {
		if (!read_range(h->value, 1, UINT32_MAX, &number))
			return "must be a positive number of bytes";
		r->fields.meta.max_bytes = (uint32_t)number;
	} else if (is_like(h->name, SPAN("Ringpost-Need"))) {
		if (!rp_meta_add_needs(&r->fields.meta, h->value))
			return "must list up to 16 capabilities with 255 bytes in total, without spaces "
			       "or semicolons";
	} else if (is_like(h->name, SPAN("Ringpost-Wait"))) {
		if (!read_flag(h->value, RP_QUEUE_PUBLISH_WAIT, &r->publish_flags))
			return "must be true or false";
	} else if (is_like(h->name, SPAN("Ringpost-Fail-Fast"))) {
		if (!read_flag(h->value, RP_QUEUE_PUBLISH_FAIL_FAST, &r->publish_flags))
			return "must be true or false";
	} else {
		return "is not an attribute of a job";
	}
	return NULL;
}

static const char *key_read(struct rp_job_request *r, const struct rp_header *h)
{
	if (!is_like(h->name, SPAN("Ringpost-Key")))
		return "is not an attribute of a plain message";
	r->key = h->value;
	return h->value.length - 1 < RP_MESSAGE_KEY_BYTES_MAX &&
			       !memchr(r->key.data, '/', r->key.length)
		       ? NULL
		       : "must have 1 to 255 bytes, and no slash";
}

/* Applies a header whose name begins with "Ringpost-". Returns as attribute_read() does. */
static const char *reserved_read(struct rp_job_request *r, const struct rp_header *h, bool is_job)
{
	enum rp_attribute which = nats_attribute_of(h->name);

	if (which != RP_ATTRIBUTE_COUNT)
		return rp_attribute_set(&r->fields.attributes, which, h->value);
	return is_job ? attribute_read(r, h) : key_read(r, h);
}

/* Applies the attributes, and appends the other headers to rp_nats.header_list as a second list. */
static bool headers_read(struct rp_nats *nats, struct rp_span block, bool is_job,
	struct rp_job_request *r, struct job_error *error)
{
	struct nats_error fault;
	struct rp_header h;
	uint8_t *start, *end;

	nats->budget -= 3 * (int64_t)block.length;
	if (!nats_headers_parse(&nats->header_list, block, &fault))
		return job_fail_with(error, "INVALID_ARGUMENT", "%s", fault.text);
	start = end = nats_buffer_reserve(NULL, &nats->header_list, nats->header_list.length);
	for (struct rp_span list = rp_bytebuf_span(&nats->header_list);
		rp_headers_next(&list, &h);) {
		const char *why;

		if (!starts_like(h.name, SPAN("Ringpost-")))
			end = rp_header_write(end, &h);
		else if ((why = reserved_read(r, &h, is_job)))
			return job_fail_with(error, "INVALID_ARGUMENT", "the header %.*s %s",
				(int)RP_MIN(h.name.length, 64u), h.name.data, why);
	}
	r->fields.headers = (struct rp_span){start, (size_t)(end - start)};
	return r->fields.headers.length <= RP_JOB_HEADERS_BYTES_MAX ||
	       job_fail_with(
		       error, "TOO_LARGE", "the headers exceed %d bytes", RP_JOB_HEADERS_BYTES_MAX);
}

bool job_request_read(struct rp_nats_conn *conn, const struct nats_message *m, bool is_job,
	struct rp_job_request *r, struct job_error *error)
{
	const char *why;

	r->value = m->payload;
	r->buffer = m->buffer;
	r->message_flags = is_job ? RP_MESSAGE_RAW : 0;
	if (m->headers.length > 0 && !headers_read(conn->nats, m->headers, is_job, r, error))
		return false;
	if (rp_rights_is_unrestricted(conn->rights))
		return true;
	if ((why = rp_rights_check_publish(conn->rights, r->queue, r->key)))
		return deny(conn, why, "write", r->queue, 'p', error);
	if (!(why = rp_rights_check_value(conn->rights, r->key, r->value)))
		return true;
	conn->nats->counters.denials++;
	return job_fail_with(error, "PERMISSION_DENIED",
		"%s; the data reads as a job envelope or a dead letter that names a queue to which "
		"the user may not write",
		why);
}

bool job_reply_has_error(struct rp_nats *nats, struct rp_span block, struct job_error *error)
{
	struct nats_error fault;
	bool failed = false;
	struct rp_header h;

	if (block.length == 0)
		return false;
	nats->budget -= 2 * (int64_t)block.length;
	if (!nats_headers_parse(&nats->header_list, block, &fault))
		return !job_fail_with(error, "WORKER_ERROR", "%s", fault.text);
	*error = (struct job_error){.code = SPAN("WORKER_ERROR")};
	for (struct rp_span list = rp_bytebuf_span(&nats->header_list);
		rp_headers_next(&list, &h);) {
		bool is_code = is_like(h.name, SPAN(ERROR_CODE_HEADER));

		if (!is_code && !is_like(h.name, SPAN(ERROR_HEADER)))
			continue;
		failed = true;
		if (h.value.length > 0)
			*(is_code ? &error->code : &error->reason) = h.value;
	}
	return failed;
}

/* ---- Messages ---- */

uint8_t *job_message_begin(struct rp_nats_conn *conn, struct rp_span address,
	struct rp_span headers, size_t payload_bytes, size_t copied_bytes)
{
	uint8_t *p = nats_output_reserve(conn, address.length + headers.length + copied_bytes + 64);

	headers.length = conn->wants_headers ? headers.length : 0;
	if (headers.length > 0)
		*p++ = 'H';
	p = rp_span_write(rp_span_write(p, SPAN("MSG ")), address);
	*p++ = ' ';
	if (headers.length > 0) {
		p = nats_put_number(p, headers.length);
		*p++ = ' ';
	}
	p = rp_span_write(nats_put_number(p, headers.length + payload_bytes), SPAN("\r\n"));
	return rp_span_write(p, headers);
}

/* Writes at most `bytes_max` bytes of a text as one line, and returns the address after the line.
 */
static uint8_t *put_line(uint8_t *out, struct rp_span text, size_t bytes_max)
{
	for (size_t i = 0; i < text.length && i < bytes_max; i++)
		*out++ = text.data[i] < ' ' ? ' ' : text.data[i];
	return rp_span_write(out, SPAN("\r\n"));
}

void job_send_error(struct rp_nats_conn *conn, struct rp_span to, const struct job_error *error)
{
	uint8_t block[RP_CHUNK_REASON_BYTES_MAX + 512], *p;

	if (to.length == 0 || !conn->wants_headers) {
		snprintf((char *)block, sizeof(block), "%.*s: %.*s", SPAN_ARGS(error->code),
			SPAN_ARGS(error->reason));
		nats_send_violation(conn, "Publish", SPAN(JOB_PREFIX ">"), (const char *)block);
		return;
	}
	p = rp_span_write(block, SPAN("NATS/1.0\r\n" ERROR_CODE_HEADER ": "));
	p = rp_span_write(put_line(p, error->code, UINT8_MAX), SPAN(ERROR_HEADER ": "));
	/* Client libraries recognize an error by a reason that is not empty. */
	p = put_line(
		p, error->reason.length ? error->reason : error->code, RP_CHUNK_REASON_BYTES_MAX);
	p = rp_span_write(p, SPAN("\r\n"));
	job_message_end(conn,
		job_message_begin(conn, to, (struct rp_span){block, (size_t)(p - block)}, 0, 0));
}
