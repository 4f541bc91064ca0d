/* SPDX-License-Identifier: Apache-2.0 */

/* The text formats of jobs over NATS. See format_priv.h. */

#include <stdarg.h>
#include <stdio.h>
#include <strings.h>

#include <modules/nats/conn/headers_priv.h>
#include <modules/nats/jobs/format_priv.h>
#include <base/util/hex.h>
#include <model/key.h>

#define ERROR_HEADER "Nats-Service-Error"
#define ERROR_CODE_HEADER "Nats-Service-Error-Code"
#define RETRY_HEADER "Ringpost-Retry"

/* The space for the headers of an error, without the reason. */
#define ERROR_BLOCK_EXTRA_BYTES 512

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

/* Returns the reason for a status, with the remedy that applies to jobs. */
static const char *status_text(enum rp_qstatus status)
{
	if (status == RP_Q_NO_CONSUMER)
		return "there is no worker, and fail_fast is set; start a worker";
	if (status == RP_Q_INCAPABLE)
		return "no worker has the capabilities that the job needs; start such a worker, or set wait";
	if (status == RP_Q_NOT_HOLDER)
		return "a node was lost, and no worker for the job has reconnected yet; try again";
	if (status == RP_Q_TOO_LARGE)
		return "the message exceeds limits.message_bytes";
	return rp_qstatus_text(status);
}

bool job_fail_by_status(struct job_error *error, struct rp_span queue, enum rp_qstatus status)
{
	static const char *const codes[RP_QSTATUS_COUNT] = {
		[RP_Q_TOO_LARGE] = "TOO_LARGE",
		[RP_Q_QUEUE_DEPTH] = "OVERLOADED",
		[RP_Q_GROUP_DEPTH] = "OVERLOADED",
		[RP_Q_OUTCOMES_FULL] = "OVERLOADED",
		[RP_Q_DENIED] = "PERMISSION_DENIED",
		[RP_Q_QUEUE_BYTES] = "OVERLOADED",
		[RP_Q_QUEUE_BUFFERS] = "OVERLOADED",
		[RP_Q_DISK_FULL] = "OVERLOADED",
		[RP_Q_LIMIT] = "OVERLOADED",
		[RP_Q_LINK_FULL] = "OVERLOADED",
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

	if (queue.length == 0)
		return job_fail_with(error, code, "%s", status_text(status));
	return job_fail_with(
		error, code, "queue \"%.*s\": %s", SPAN_ARGS(queue), status_text(status));
}

/* Counts a denial, and names the permission `access` on /q/QUEUE/`role`/ as the remedy. */
static bool deny(struct rp_nats_conn *conn, const char *why, const char *access,
	struct rp_span queue, char role, struct job_error *error)
{
	conn->nats->counters.denials++;
	return job_fail_with(error, "PERMISSION_DENIED",
		"%s; user \"%s\" needs %s permission on the prefix /q/%.*s/%c/", why,
		rp_rights_user(conn->client.rights), access, SPAN_ARGS(queue), role);
}

bool job_check_worker(struct rp_nats_conn *conn, struct rp_span queue, struct job_error *error)
{
	const char *why = nats_check_consume(conn, queue);

	if (why)
		return deny(conn, why, "read and write", queue, 'c', error);
	return true;
}

bool job_check_producer(struct rp_nats_conn *conn, struct rp_span queue, struct rp_span key,
	struct job_error *error)
{
	const char *why = rp_rights_check_publish(conn->client.rights, queue, key);

	if (why)
		return deny(conn, why, "write", queue, 'p', error);
	return true;
}

/* ---- Subjects ---- */

/* Reads eight decimal digits as one word. Returns false if any of the bytes is no digit. */
static bool eight_digits_read(const uint8_t *text, uint64_t *out)
{
	const uint64_t each_byte = 0x0101010101010101;
	uint64_t digits, pairs, fours;

	memcpy(&digits, text, sizeof(digits));
	digits = le64toh(digits) ^ ('0' * each_byte);
	/*
	 * A byte above 9 has one of its upper four bits set, at the latest after an addition of 6.
	 */
	if ((digits | (digits + 6 * each_byte)) & (0xf0 * each_byte))
		return false;
	/* Each step joins neighbours, of which the one in the lower bits is more significant. */
	pairs = (digits * 10 + (digits >> 8)) & 0x00ff00ff00ff00ff;
	fours = (pairs * 100 + (pairs >> 16)) & 0x0000ffff0000ffff;
	*out = (fours * 10000 + (fours >> 32)) & 0xffffffff;
	return true;
}

/* Returns true if a further digit makes a number exceed 64 bits. */
static bool would_overflow(uint64_t value, uint64_t digit)
{
	if (__builtin_expect(value < UINT64_MAX / 10, 1))
		return false;
	return value > UINT64_MAX / 10 || digit > UINT64_MAX % 10;
}

bool job_take_number(struct rp_span *subject, uint64_t *out)
{
	const struct rp_span text = *subject;
	uint64_t value = 0;
	size_t length = 0;

	/* The id of a message has 13 to 19 digits, of which the first 16 cannot overflow. */
	while (length < 16 && length + 8 <= text.length) {
		uint64_t part;

		if (!eight_digits_read(text.data + length, &part))
			break;
		value = value * 100000000 + part;
		length += 8;
	}
	for (; length < text.length; length++) {
		uint64_t digit = (uint64_t)text.data[length] - '0';

		if (digit > 9)
			break;
		if (would_overflow(value, digit))
			return false;
		value = value * 10 + digit;
	}
	if (length < text.length && text.data[length] != '.')
		return false;
	*subject = length < text.length ? nats_span_after(text, length + 1) : (struct rp_span){0};
	*out = value;
	return length > 0;
}

/* Returns true if the byte at `index` of a name cannot appear in a subject as it is. */
static bool needs_escape(struct rp_span name, size_t index)
{
	uint8_t c = name.data[index];

	if (c == '.') {
		/* A dot must not produce an empty token. */
		bool is_at_edge = index == 0 || index == name.length - 1;

		return is_at_edge || name.data[index - 1] == '.';
	}
	if (!nats_is_visible(c))
		return true;
	return c == '%' || c == '*' || c == '>';
}

static uint8_t *put_escaped(uint8_t *out, uint8_t c)
{
	*out++ = '%';
	*out++ = (uint8_t) "0123456789ABCDEF"[c >> 4];
	*out++ = (uint8_t) "0123456789ABCDEF"[c & 15];
	return out;
}

uint8_t *job_escape(uint8_t *out, struct rp_span name)
{
	for (size_t i = 0; i < name.length; i++) {
		if (needs_escape(name, i))
			out = put_escaped(out, name.data[i]);
		else
			*out++ = name.data[i];
	}
	return out;
}

uint8_t *job_escape_header(uint8_t *out, struct rp_span text)
{
	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] < ' ')
			out = put_escaped(out, text.data[i]);
		else
			*out++ = text.data[i];
	}
	return out;
}

/* Removes one byte, or its escape, from a text that is not empty. Returns -1 for a bad escape. */
static int take_byte(struct rp_span *text)
{
	int first = text->data[0];
	int high, low;

	if (first != '%') {
		*text = nats_span_after(*text, 1);
		return first;
	}
	if (text->length < 3)
		return -1;
	high = rp_hex_digit(text->data[1]);
	low = rp_hex_digit(text->data[2]);
	if (high < 0 || low < 0)
		return -1;
	*text = nats_span_after(*text, 3);
	return 16 * high + low;
}

bool job_unescape(struct rp_span tokens, uint8_t storage[RP_NAME_BYTES_MAX], struct rp_span *name)
{
	size_t length = 0;

	if (!rp_subject_is_valid(tokens, /* wildcards= */ false))
		return false;
	while (tokens.length > 0) {
		int c = take_byte(&tokens);

		if (c < 0 || length == RP_NAME_BYTES_MAX)
			return false;
		storage[length++] = (uint8_t)c;
	}
	*name = (struct rp_span){storage, length};
	return true;
}

const char *job_queue_fault(const struct rp_nats_conn *conn, struct rp_span name)
{
	if (rp_inbox_home(name))
		return "the name is that of a private reply queue";
	return rp_rights_check_queue(conn->client.rights, name);
}

bool job_queue_read(struct rp_nats_conn *conn, struct rp_span tokens,
	uint8_t storage[RP_NAME_BYTES_MAX], struct rp_span *name, struct job_error *error)
{
	struct nats_shard_jobs *jobs = &conn->nats->jobs;
	const struct rp_span last = {jobs->last_queue, jobs->last_queue_bytes};
	const char *why;

	/*
	 * Consecutive jobs mostly name the same queue, and a name is valid for all clients or none.
	 */
	if (last.length > 0 && rp_span_equal(tokens, last)) {
		*name = tokens;
		return true;
	}
	if (job_unescape(tokens, storage, name))
		why = job_queue_fault(conn, *name);
	else
		why = "a queue's name has 1 to 255 bytes, in which a wildcard, a percent sign and a "
		      "dot next to an empty token must be written as %2A, %3E, %25 and %2E";
	if (why)
		return job_fail_with(error, "INVALID_ARGUMENT", "queue \"%.*s\": %s",
			(int)RP_MIN(tokens.length, 64u),
			tokens.data ? (const char *)tokens.data : "", why);
	/* An escape would have made the name shorter than its tokens. */
	if (name->length == tokens.length) {
		rp_span_write(jobs->last_queue, tokens);
		jobs->last_queue_bytes = (uint8_t)tokens.length;
	}
	return true;
}

bool job_uuid_of(const struct rp_nats_conn *conn, struct rp_span token, uint8_t uuid[RP_UUID_BYTES])
{
	const struct rp_span user = nats_span(rp_rights_user(conn->client.rights));
	struct rp_hash_key key;
	uint64_t halves[2];

	_Static_assert(sizeof(key) == RP_UUID_BYTES, "a token is a hash key");
	if (token.length != JOB_TOKEN_BYTES)
		return false;
	if (rp_uuid_parse(token.data, token.length, (uint8_t *)&key) != 0)
		return false;
	/* The UUID depends on the user, so another user with the same token gets another UUID. */
	halves[0] = rp_hash(&key, user.data, user.length);
	halves[1] = rp_hash_u64(&key, halves[0]);
	memcpy(uuid, halves, RP_UUID_BYTES);
	return true;
}

void job_token_write(uint8_t token[JOB_TOKEN_BYTES], const uint8_t bytes[RP_UUID_BYTES])
{
	static const uint8_t digits[] = "0123456789abcdef";

	for (size_t i = 0; i < RP_UUID_BYTES; i++) {
		token[2 * i] = digits[bytes[i] >> 4];
		token[2 * i + 1] = digits[bytes[i] & 15];
	}
}

void job_token_new(struct rp_nats *nats, uint8_t token[JOB_TOKEN_BYTES])
{
	/*
	 * The state of rp_nats.rand can be computed from its output, but the hash hides that state.
	 */
	for (unsigned i = 0; i < JOB_TOKEN_BYTES; i += RP_INBOX_KEY_BYTES) {
		uint64_t random = rp_rand_u64(&nats->rand);

		rp_inbox_key_write(token + i, rp_hash_u64(&nats->config.node->hash_key, random));
	}
}

/* ---- Headers ---- */

/* Returns true if a text begins with `start`, in any case. */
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
	if (!nats_number(text, out))
		return false;
	return *out >= min && *out <= max;
}

/* Sets `flag` for the text "true". Returns false unless the text is "true" or "false". */
static bool read_flag(struct rp_span text, uint8_t flag, uint8_t *flags)
{
	if (!is_like(text, SPAN("true")))
		return is_like(text, SPAN("false"));
	*flags |= flag;
	return true;
}

/* Applies an attribute of a job. Returns NULL, or what is wrong with the header. */
static const char *attribute_read(struct rp_job_request *r, const struct rp_header *h)
{
	uint64_t number;

	if (is_like(h->name, SPAN(JOB_TIMEOUT_HEADER))) {
		if (!read_range(h->value, 1, RP_PROCESS_LEFT_US_MAX / 1000, &number))
			return "must be a number of milliseconds from 1 to 2^40";
		/* The timeout in the subject of a command, or in an earlier header, wins. */
		if (r->fields.ttl_us == 0)
			r->fields.ttl_us = number * 1000;
	} else if (is_like(h->name, SPAN("Ringpost-Max-Bytes"))) {
		if (!read_range(h->value, 1, UINT32_MAX, &number))
			return "must be a positive number of bytes";
		r->fields.meta.max_bytes = (uint32_t)number;
	} else if (is_like(h->name, SPAN("Ringpost-Wait-Max-Ms"))) {
		if (!read_range(h->value, 1, UINT32_MAX, &number))
			return "must be a positive number of milliseconds below 2^32";
		r->fields.meta.wait_max_ms = (uint32_t)number;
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
	} else if (is_like(h->name, SPAN(RP_IDEMPOTENT_HEADER))) {
		r->fields.is_idempotent = is_like(h->value, SPAN("true"));
		if (!r->fields.is_idempotent && !is_like(h->value, SPAN("false")))
			return "must be true or false";
	} else {
		return "is not an attribute of a job";
	}
	return NULL;
}

/* Applies the key of a plain message, or the id of a task. Returns as attribute_read() does. */
static const char *key_read(struct rp_job_request *r, struct rp_span key)
{
	bool has_valid_size = key.length > 0 && key.length <= RP_MESSAGE_KEY_BYTES_MAX;

	if (!has_valid_size || memchr(key.data, '/', key.length))
		return "must have 1 to 255 bytes, and no slash";
	r->key = key;
	return NULL;
}

/* Applies an attribute of a task. Returns as attribute_read() does. */
static const char *task_attribute_read(
	const struct rp_nats *nats, struct rp_job_request *r, const struct rp_header *h)
{
	uint64_t number;

	if (is_like(h->name, SPAN("Ringpost-Task-Id")))
		return key_read(r, h->value);
	if (is_like(h->name, SPAN("Ringpost-Attempts"))) {
		if (!read_range(h->value, 1, RP_TASK_ATTEMPTS_MAX, &number))
			return "must be a number from 1 to 65535";
		r->fields.task.attempts = (uint16_t)number;
	} else if (is_like(h->name, SPAN("Ringpost-Keep-Ms"))) {
		if (!read_range(h->value, RP_TASK_KEEP_MS_MIN, RP_TASK_KEEP_MS_MAX, &number))
			return "must be a number of milliseconds from 1 second to 366 days";
		r->fields.task.keep_ms = number;
	} else if (is_like(h->name, SPAN("Ringpost-Max-Bytes"))) {
		if (!read_range(h->value, 0, nats->settings.payload_bytes_max, &number))
			return "must be a number of bytes up to limits.message_bytes";
		r->fields.task.max_bytes = (uint32_t)number;
	} else if (is_like(h->name, SPAN("Ringpost-Fingerprint"))) {
		if (!read_range(h->value, 1, UINT64_C(1) << 63, &number))
			return "must be a number from 1 to 2^63";
		r->fields.task.fingerprint = number;
	} else {
		return "is not an attribute of a task";
	}
	return NULL;
}

/* Applies a header whose name begins with "Ringpost-". Returns as attribute_read() does. */
static const char *reserved_read(const struct rp_nats *nats, struct rp_job_request *r,
	const struct rp_header *h, enum job_kind kind)
{
	enum rp_attribute which = nats_attribute_of(h->name);

	if (which != RP_ATTRIBUTE_COUNT)
		return rp_attribute_set(&r->fields.attributes, which, h->value);
	if (kind == JOB_KIND_JOB)
		return attribute_read(r, h);
	if (kind == JOB_KIND_TASK)
		return task_attribute_read(nats, r, h);
	if (!is_like(h->name, SPAN("Ringpost-Key")))
		return "is not an attribute of a plain message";
	return key_read(r, h->value);
}

/* Fills in the error for a header, and returns false. */
static bool refuse_header(struct job_error *error, const struct rp_header *h, const char *why)
{
	return job_fail_with(error, "INVALID_ARGUMENT", "the header %.*s %s",
		(int)RP_MIN(h->name.length, 64u), h->name.data, why);
}

/* Parses a request's header block into nats_shard_jobs.header_list, or fills in an error. */
static bool headers_parse(struct rp_nats *nats, struct rp_span block, struct job_error *error)
{
	struct nats_error fault;

	nats->budget -= rp_cost_parse(block.length);
	if (!nats_headers_parse(&nats->jobs.header_list, block, &fault))
		return job_fail_with(error, "INVALID_ARGUMENT", "%s", fault.text);
	return true;
}

/*
 * Splits the header block of a request into attributes, which go into the fields of `r`, and the
 * client's own headers, which travel with the message. Those are appended to
 * nats_shard_jobs.header_list, and stay valid until its next use. Returns false with an error.
 */
static bool headers_read(struct rp_nats *nats, struct rp_span block, enum job_kind kind,
	struct rp_job_request *r, struct job_error *error)
{
	struct rp_bytebuf *parsed = &nats->jobs.header_list;
	struct rp_span list;
	struct rp_header h;
	uint8_t *start, *end;

	if (!headers_parse(nats, block, error))
		return false;
	/* The kept headers are a subset of the parsed ones, so the same size again is enough. */
	start = nats_bytebuf_reserve(/* conn= */ NULL, parsed, parsed->length);
	end = start;
	list = rp_bytebuf_span(parsed);
	while (rp_headers_next(&list, &h)) {
		const char *why;

		if (!starts_like(h.name, SPAN("Ringpost-"))) {
			end = rp_header_write(end, &h);
			continue;
		}
		why = reserved_read(nats, r, &h, kind);
		if (why)
			return refuse_header(error, &h, why);
	}
	r->fields.headers = nats_span_between(start, end);
	if (r->fields.headers.length > RP_JOB_HEADERS_BYTES_MAX)
		return job_fail_with(error, "TOO_LARGE", "the headers exceed %d bytes",
			RP_JOB_HEADERS_BYTES_MAX);
	return true;
}

bool job_request_read(struct rp_nats_conn *conn, const struct nats_message *m, enum job_kind kind,
	struct rp_job_request *r, struct job_error *error)
{
	const char *why;

	r->value = m->payload;
	r->buffer = m->buffer;
	/* The body of a job is opaque data, and not a JSON envelope. */
	r->message_flags = kind == JOB_KIND_JOB ? RP_MESSAGE_RAW : 0;
	if (m->headers.length > 0) {
		if (!headers_read(conn->nats, m->headers, kind, r, error))
			return false;
	}
	if (rp_rights_is_unrestricted(conn->client.rights))
		return true;
	if (!job_check_producer(conn, r->queue, r->key, error))
		return false;
	/* A value can name a further queue, to which the node would write on the user's behalf. */
	why = rp_rights_check_value(conn->client.rights, r->key, r->value);
	if (!why)
		return true;
	conn->nats->counters.denials++;
	return job_fail_with(error, "PERMISSION_DENIED",
		"%s; the data reads as a job envelope or a dead letter that names a queue to which "
		"the user may not write",
		why);
}

bool job_wait_read(
	struct rp_nats *nats, struct rp_span block, uint64_t *wait_ms, struct job_error *error)
{
	struct rp_span list;
	struct rp_header h;

	if (block.length == 0)
		return true;
	if (!headers_parse(nats, block, error))
		return false;
	list = rp_bytebuf_span(&nats->jobs.header_list);
	while (rp_headers_next(&list, &h)) {
		if (!starts_like(h.name, SPAN("Ringpost-")))
			continue;
		if (!wait_ms)
			return refuse_header(error, &h,
				"is not an attribute of STATUS or CANCEL, whose payload is the task's id");
		if (!is_like(h.name, SPAN(JOB_TIMEOUT_HEADER)))
			return refuse_header(
				error, &h, "is not an attribute of a wait for a result");
		if (!read_range(h.value, 0, RP_PROCESS_LEFT_US_MAX / 1000, wait_ms))
			return refuse_header(
				error, &h, "must be a number of milliseconds from 0 to 2^40");
	}
	return true;
}

/* Reads the value of RETRY_HEADER, or returns false with an error. */
static bool retry_read(struct rp_span value, struct job_retry *retry, struct job_error *error)
{
	uint64_t delay_ms;

	if (is_like(value, SPAN("never"))) {
		retry->kind = JOB_RETRY_NEVER;
		return true;
	}
	if (!read_range(value, 0, INT32_MAX, &delay_ms))
		return job_fail_with(error, "WORKER_ERROR",
			"the reply's header " RETRY_HEADER
			" must be \"never\", or a number of milliseconds below 2^31");
	*retry = (struct job_retry){JOB_RETRY_AFTER_DELAY, (uint32_t)delay_ms};
	return true;
}

bool job_reply_read_error(struct rp_nats *nats, struct rp_span block, struct job_error *error,
	struct job_retry *retry)
{
	struct nats_error fault;
	bool failed = false;
	struct rp_span list;
	struct rp_header h;

	if (block.length == 0)
		return false;
	nats->budget -= rp_cost_parse(block.length);
	/* Malformed headers could hide an error, so they fail the job. */
	if (!nats_headers_parse(&nats->jobs.header_list, block, &fault)) {
		job_fail_with(error, "WORKER_ERROR", "%s", fault.text);
		return true;
	}
	*error = (struct job_error){.code = SPAN("WORKER_ERROR")};
	list = rp_bytebuf_span(&nats->jobs.header_list);
	while (rp_headers_next(&list, &h)) {
		struct rp_span *part;

		if (retry && is_like(h.name, SPAN(RETRY_HEADER))) {
			if (!retry_read(h.value, retry, error))
				return true;
			failed = true;
			continue;
		}
		if (is_like(h.name, SPAN(ERROR_CODE_HEADER)))
			part = &error->code;
		else if (is_like(h.name, SPAN(ERROR_HEADER)))
			part = &error->reason;
		else
			continue;
		failed = true;
		if (h.value.length > 0)
			*part = h.value;
	}
	return failed;
}

/* ---- Messages ---- */

uint8_t *job_message_begin(struct rp_nats_conn *conn, struct rp_span address,
	struct rp_span headers, size_t payload_bytes, size_t copied_bytes)
{
	uint8_t *p = nats_output_reserve(
		conn, address.length + headers.length + copied_bytes + FRAMING_BYTES);

	headers = job_headers_for(conn, headers);
	p = nats_put_verb(p, headers.length);
	p = rp_span_write(p, address);
	p = nats_put_sizes(p, headers.length, payload_bytes);
	return rp_span_write(p, headers);
}

void job_message_send(struct rp_nats_conn *conn, struct rp_span address, struct rp_span headers,
	struct rp_buffer *buffer, struct rp_span payload)
{
	uint8_t *p = job_message_begin(
		conn, address, headers, payload.length, nats_copied_bytes(buffer, payload));

	p = nats_output_put(conn, p, buffer, payload);
	nats_message_commit(conn, p);
}

/*
 * Writes at most `bytes_max` bytes of a text as one line, and returns the address after the line.
 */
static uint8_t *put_line(uint8_t *out, struct rp_span text, size_t bytes_max)
{
	for (size_t i = 0; i < text.length && i < bytes_max; i++)
		*out++ = text.data[i] < ' ' ? ' ' : text.data[i];
	return rp_span_write(out, SPAN("\r\n"));
}

/* Returns true if a header with the output of put_line() would have an empty value. */
static bool is_blank_line(struct rp_span text, size_t bytes_max)
{
	for (size_t i = 0; i < text.length && i < bytes_max; i++) {
		if (text.data[i] > ' ')
			return false;
	}
	return true;
}

void job_send_error_with(struct rp_nats_conn *conn, struct rp_span to,
	const struct job_error *error, struct rp_span lines)
{
	struct rp_span code = error->code, reason = error->reason;
	uint8_t block[RP_CHUNK_REASON_BYTES_MAX + ERROR_BLOCK_EXTRA_BYTES];
	uint8_t *p;

	/* Without a reply subject or headers, only a -ERR line can carry the error. */
	if (to.length == 0 || !conn->client.wants_headers) {
		snprintf((char *)block, sizeof(block), "%.*s: %.*s", SPAN_ARGS(error->code),
			SPAN_ARGS(error->reason));
		nats_send_violation(conn, "Publish", SPAN(JOB_PREFIX ">"), (const char *)block);
		return;
	}
	/* Client libraries recognize an error by a code or a reason that is not empty. */
	if (is_blank_line(code, UINT8_MAX))
		code = SPAN("WORKER_ERROR");
	if (is_blank_line(reason, RP_CHUNK_REASON_BYTES_MAX))
		reason = code;
	p = rp_span_write(block, SPAN("NATS/1.0\r\n" ERROR_CODE_HEADER ": "));
	p = put_line(p, code, UINT8_MAX);
	p = rp_span_write(p, SPAN(ERROR_HEADER ": "));
	p = put_line(p, reason, RP_CHUNK_REASON_BYTES_MAX);
	p = rp_span_write(p, lines);
	p = rp_span_write(p, SPAN("\r\n"));
	job_message_send(conn, to, nats_span_between(block, p), /* buffer= */ NULL, SPAN(""));
}

void job_send_error(struct rp_nats_conn *conn, struct rp_span to, const struct job_error *error)
{
	job_send_error_with(conn, to, error, SPAN(""));
}
