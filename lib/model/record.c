/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses, merges and formats the dispatcher and consumer records of the queue registry. record.h
 * gives the formats. Parsing a stored record is lenient, while a client's put is validated
 * strictly.
 */

#include <errno.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/decimal.h>
#include <base/util/span.h>
#include <model/key.h>
#include <model/record.h>

/* A `name[=value]` field of a record, without surrounding white space. */
struct record_field {
	struct rp_span name, value;
	bool has_value;
};

static struct rp_span record_trim(struct rp_span s)
{
	while (s.length > 0 && (s.data[0] == ' ' || s.data[0] == '\t')) {
		s.data++;
		s.length--;
	}
	while (s.length > 0 && (s.data[s.length - 1] == ' ' || s.data[s.length - 1] == '\t'))
		s.length--;
	return s;
}

/*
 * Removes the text up to the next `mark` from *rest and stores it, trimmed, in *part. Sets
 * rest->data to NULL after the last part. Returns false if no part is left.
 */
static bool record_cut(struct rp_span *rest, char mark, struct rp_span *part)
{
	const uint8_t *at;

	if (!rest->data)
		return false;
	at = rest->length ? memchr(rest->data, mark, rest->length) : NULL;
	if (!at) {
		*part = record_trim(*rest);
		rest->data = NULL;
		return true;
	}
	*part = record_trim((struct rp_span){rest->data, (size_t)(at - rest->data)});
	rest->length -= (size_t)(at - rest->data) + 1;
	rest->data = at + 1;
	return true;
}

static bool record_next(struct rp_span *rest, struct record_field *field)
{
	struct rp_span part;
	const uint8_t *eq;

	if (!record_cut(rest, ';', &part))
		return false;
	eq = part.length ? memchr(part.data, '=', part.length) : NULL;
	field->has_value = eq != NULL;
	field->name = part;
	field->value = (struct rp_span){0};
	if (eq) {
		size_t before = (size_t)(eq - part.data);

		field->name = record_trim((struct rp_span){part.data, before});
		field->value = record_trim((struct rp_span){eq + 1, part.length - before - 1});
	}
	return true;
}

/* Consumes the first part of a record. Returns the node id, or 0 if the part is not a number. */
static uint64_t record_node(struct rp_span *rest)
{
	struct rp_span part;
	uint64_t node = 0;

	if (record_cut(rest, ';', &part))
		rp_decimal_parse(part, UINT64_MAX, &node);
	return node;
}

static struct rp_span record_text(const void *text, size_t length)
{
	return (struct rp_span){text ? text : "", length};
}

/* ---- dispatcher ---- */

static bool dispatcher_known(struct rp_span name)
{
	return rp_span_is(name, "reply_to") || rp_span_is(name, "pinned") ||
	       rp_span_is(name, "epoch");
}

static void dispatcher_field(struct rp_dispatcher_record *r, const struct record_field *f)
{
	uint64_t value = 0;

	if (rp_span_is(f->name, "reply_to")) {
		/* A value that is not a valid queue name counts as absent. */
		if (f->value.length == 0 || rp_queue_name_is_valid(f->value))
			r->reply_to = f->value;
	} else if (rp_span_is(f->name, "pinned")) {
		r->pinned = !f->has_value ||
			    !(rp_span_is(f->value, "0") || rp_span_is(f->value, "false"));
	} else if (rp_span_is(f->name, "epoch")) {
		if (rp_decimal_parse(f->value, RP_EPOCH_MAX, &value) == 0)
			r->epoch = (uint32_t)value;
	}
}

int rp_route_dispatcher_parse(struct rp_dispatcher_record *out, const void *text, size_t length)
{
	struct rp_span rest = record_text(text, length);
	struct record_field field;

	*out = (struct rp_dispatcher_record){.texts = {rest}};
	out->node = record_node(&rest);
	while (record_next(&rest, &field))
		dispatcher_field(out, &field);
	return out->node ? 0 : -ENOENT;
}

/* ---- consumer ---- */

static bool consumer_known(struct rp_span name)
{
	return rp_span_is(name, "cap") || rp_span_is(name, "max_bytes") ||
	       rp_span_is(name, "prefetch") || rp_span_is(name, "match") ||
	       rp_span_is(name, "name") || rp_span_is(name, "exact_slots") ||
	       rp_span_is(name, "busy") || rp_span_is(name, "busy_event") ||
	       rp_span_is(name, "at_most_once");
}

/* Parses a number of 32 bits into *out. Leaves *out unchanged if the text is not such a number. */
static void field_u32(struct rp_span text, uint32_t *out)
{
	uint64_t value = 0;

	if (rp_decimal_parse(text, UINT32_MAX, &value) == 0)
		*out = (uint32_t)value;
}

/* Returns why a text cannot be the name of a consumer, or NULL. */
static const char *name_fault(struct rp_span name)
{
	return rp_consumer_settings_fault(&(struct rp_consumer_settings){.name = name});
}

/* Applies a field that a record can have. A value that does not parse changes nothing. */
static void consumer_field(struct rp_consumer_settings *s, const struct record_field *f)
{
	uint64_t value = 0;

	if (rp_span_is(f->name, "cap")) {
		s->cap = f->value;
	} else if (rp_span_is(f->name, "match")) {
		if (f->value.length <= RP_MESSAGE_KEY_BYTES_MAX)
			s->match = f->value;
	} else if (rp_span_is(f->name, "name")) {
		if (!name_fault(f->value))
			s->name = f->value;
	} else if (rp_span_is(f->name, "max_bytes")) {
		if (f->value.length == 0 || rp_decimal_parse(f->value, UINT64_MAX, &value) == 0)
			s->max_bytes = value;
	} else if (rp_span_is(f->name, "prefetch")) {
		if (f->value.length == 0 || rp_decimal_parse(f->value, UINT32_MAX, &value) == 0) {
			s->prefetch = (uint32_t)value;
			s->stopped = f->value.length > 0 && value == 0;
		}
	} else if (rp_span_is(f->name, "exact_slots")) {
		s->exact_slots = !f->has_value;
	} else if (rp_span_is(f->name, "busy")) {
		if (f->value.length == 0 || rp_decimal_parse(f->value, UINT32_MAX, &value) == 0)
			s->busy = (uint32_t)value;
	} else if (rp_span_is(f->name, "busy_event")) {
		if (f->value.length == 0 || rp_decimal_parse(f->value, UINT64_MAX, &value) == 0)
			s->busy_event = value;
	} else if (rp_span_is(f->name, "at_most_once")) {
		s->reruns_jobs = rp_span_is(f->value, "false");
	}
}

int rp_route_consumer_parse(struct rp_consumer_record *out, const void *text, size_t length)
{
	struct rp_span rest = record_text(text, length);
	struct record_field field;

	*out = (struct rp_consumer_record){.texts = {rest}};
	out->node = record_node(&rest);
	while (record_next(&rest, &field))
		consumer_field(&out->settings, &field);
	return out->node ? 0 : -ENOENT;
}

/* Parses a list of positive milliseconds into `out_ms`. The list ends at a malformed value. */
static struct rp_span backoff_parse(uint32_t out_ms[RP_BACKOFF_COUNT_MAX], struct rp_span text)
{
	struct rp_span item;
	size_t count = 0;

	while (count < RP_BACKOFF_COUNT_MAX && record_cut(&text, ',', &item)) {
		uint32_t timeout_ms = 0;

		field_u32(item, &timeout_ms);
		if (timeout_ms == 0)
			break;
		out_ms[count++] = timeout_ms;
	}
	return (struct rp_span){(const uint8_t *)out_ms, count * sizeof(out_ms[0])};
}

/* Applies a field of a frame, which may also be a setting that only a subscription can have. */
static void subscription_field(struct rp_decoded_settings *out, const struct record_field *f)
{
	struct rp_consumer_settings *s = &out->settings;

	if (rp_span_is(f->name, "fixed")) {
		s->fixed = true;
	} else if (rp_span_is(f->name, "pull")) {
		s->pull = true;
	} else if (rp_span_is(f->name, "basic")) {
		s->basic = true;
	} else if (rp_span_is(f->name, "names_deliveries")) {
		s->names_deliveries = true;
	} else if (rp_span_is(f->name, "recovers")) {
		s->recovers = true;
	} else if (rp_span_is(f->name, "silent")) {
		s->silent = true;
	} else if (rp_span_is(f->name, "ack_timeout_ms")) {
		field_u32(f->value, &s->ack_timeout_ms);
	} else if (rp_span_is(f->name, "deliveries_max")) {
		field_u32(f->value, &s->deliveries_max);
	} else if (rp_span_is(f->name, "pending_max")) {
		field_u32(f->value, &s->pending_max);
	} else if (rp_span_is(f->name, "filter")) {
		s->filter = f->value;
	} else if (rp_span_is(f->name, "group")) {
		if (f->value.length <= RP_NAME_BYTES_MAX)
			s->group = f->value;
	} else if (rp_span_is(f->name, "backoff")) {
		s->backoff = backoff_parse(out->backoff_ms, f->value);
	} else {
		consumer_field(s, f);
	}
}

void rp_consumer_settings_decode(struct rp_decoded_settings *out, struct rp_span text)
{
	struct rp_span rest = record_text(text.data, text.length), before_fields;
	struct record_field field;

	out->settings = (struct rp_consumer_settings){.reruns_jobs = true};
	record_cut(&rest, ';', &before_fields);
	while (record_next(&rest, &field))
		subscription_field(out, &field);
}

/* ---- merging ---- */

/* Stores the part before the first ';' in *first. Returns true if that part is not empty. */
static bool record_first(struct rp_span text, struct rp_span *first)
{
	return record_cut(&text, ';', first) && first->length > 0;
}

/* Returns true if the record `text` has a field called `name`. */
static bool record_names(struct rp_span text, struct rp_span name)
{
	struct record_field field;
	struct rp_span first;

	if (text.length == 0 || !record_cut(&text, ';', &first))
		return false;
	while (record_next(&text, &field)) {
		if (rp_span_equal(field.name, name))
			return true;
	}
	return false;
}

static bool number_is_valid(struct rp_span text, uint64_t max)
{
	uint64_t value = 0;

	return text.length == 0 || (rp_decimal_parse(text, max, &value) == 0 && value > 0);
}

static bool flag_is_valid(struct rp_span text)
{
	return text.length == 0 || rp_span_is(text, "true") || rp_span_is(text, "false");
}

/* Returns why a client may not put this field of a consumer record, or NULL. */
static const char *consumer_field_fault(const struct record_field *f)
{
	if (!consumer_known(f->name))
		return "is unknown; the settings are cap, match, max_bytes, prefetch, name, exact_slots, busy, busy_event and at_most_once";
	if (rp_span_is(f->name, "exact_slots"))
		return f->value.length == 0 ? NULL : "must stand alone, or be empty to clear it";
	if (rp_span_is(f->name, "at_most_once"))
		return flag_is_valid(f->value) ? NULL : "must be true or false";
	if (!f->has_value)
		return "has no value; write name=value, or name= to clear it";
	if (rp_span_is(f->name, "cap"))
		return rp_consumer_settings_fault(&(struct rp_consumer_settings){.cap = f->value});
	if (rp_span_is(f->name, "match"))
		return rp_consumer_settings_fault(
			&(struct rp_consumer_settings){.match = f->value});
	if (rp_span_is(f->name, "name"))
		return name_fault(f->value);
	if (rp_span_is(f->name, "max_bytes") && !number_is_valid(f->value, UINT64_MAX))
		return "must be a positive number of bytes, or empty for no limit";
	if (rp_span_is(f->value, "0"))
		return NULL;
	if (rp_span_is(f->name, "prefetch") && !number_is_valid(f->value, UINT32_MAX))
		return "must be a number from 0 to 4294967295, or empty for the default";
	if (rp_span_is(f->name, "busy") && !number_is_valid(f->value, UINT32_MAX))
		return "must be a number from 0 to 4294967295";
	if (rp_span_is(f->name, "busy_event") && !number_is_valid(f->value, UINT64_MAX))
		return "must be the revision of an event";
	return NULL;
}

/* Returns why a client may not put this field of a dispatcher record, or NULL. */
static const char *dispatcher_field_fault(const struct record_field *f)
{
	if (!dispatcher_known(f->name))
		return "is unknown; the settings are reply_to and pinned";
	if (rp_span_is(f->name, "pinned"))
		return !f->has_value || rp_span_is(f->value, "1") || rp_span_is(f->value, "true") ||
				       rp_span_is(f->value, "0") || rp_span_is(f->value, "false")
			       ? NULL
			       : "must stand alone, or be 1, true, 0 or false";
	if (!f->has_value)
		return "has no value; write name=value, or name= to clear it";
	if (rp_span_is(f->name, "reply_to") && f->value.length > 0 &&
		!rp_queue_name_is_valid(f->value))
		return "must be a valid queue name: at most 255 bytes, without '/' or a zero byte";
	if (rp_span_is(f->name, "epoch") && !number_is_valid(f->value, RP_EPOCH_MAX))
		return "must be the queue's current epoch";
	return NULL;
}

/*
 * Checks the fields of a client's put. An unknown field that the stored record already has comes
 * from a newer version of the server, so a client may write it back.
 */
static int fields_check(struct rp_span text, struct rp_span stored,
	bool (*known)(struct rp_span name), const char *(*fault_of)(const struct record_field *f),
	struct rp_record_fault *fault)
{
	struct record_field field;
	struct rp_span first;

	record_cut(&text, ';', &first);
	while (record_next(&text, &field)) {
		if (field.name.length == 0 && !field.has_value)
			continue;
		if (!known(field.name) && record_names(stored, field.name))
			continue;
		*fault = (struct rp_record_fault){.name = field.name, .reason = fault_of(&field)};
		if (fault->reason)
			return -EINVAL;
	}
	return 0;
}

int rp_route_dispatcher_merge(struct rp_dispatcher_record *out,
	const struct rp_dispatcher_record *current, const void *text, size_t length,
	struct rp_record_fault *fault)
{
	struct rp_span rest = record_text(text, length), first;
	struct rp_dispatcher_record put;
	struct record_field field;
	int known;

	*fault = (struct rp_record_fault){0};
	if (length == 0 || length > RP_RECORD_BYTES_MAX ||
		fields_check(rest, current->texts[0], dispatcher_known, dispatcher_field_fault,
			fault) < 0)
		return -EINVAL;
	known = rp_route_dispatcher_parse(&put, text, length);
	*out = *current;
	out->texts[0] = current->texts[0];
	out->texts[1] = rest;
	if (record_first(rest, &first)) {
		if (known < 0)
			return -EINVAL;
		if (put.node != current->node || put.epoch != current->epoch)
			return -EPERM;
		out->reply_to = put.reply_to;
		out->pinned = put.pinned;
		return 0;
	}
	if (put.epoch && put.epoch != current->epoch)
		return -EPERM;
	record_cut(&rest, ';', &first);
	while (record_next(&rest, &field)) {
		if (!rp_span_is(field.name, "epoch"))
			dispatcher_field(out, &field);
	}
	return 0;
}

int rp_route_consumer_merge(struct rp_consumer_record *out,
	const struct rp_consumer_record *current, const void *text, size_t length,
	struct rp_record_fault *fault)
{
	struct rp_span rest = record_text(text, length), first;
	struct record_field field;

	*fault = (struct rp_record_fault){0};
	if (length == 0 || length > RP_RECORD_BYTES_MAX)
		return -EINVAL;
	*out = *current;
	out->texts[0] = current->texts[0];
	out->texts[1] = rest;
	if (record_first(rest, &first))
		return -EPERM;
	if (fields_check(rest, current->texts[0], consumer_known, consumer_field_fault, fault) < 0)
		return -EINVAL;
	record_cut(&rest, ';', &first);
	while (record_next(&rest, &field))
		consumer_field(&out->settings, &field);
	return 0;
}

/* ---- writing ---- */

/* Writes the bytes that fit, and counts all bytes. With a size of 0, the writer only measures. */
struct text_writer {
	uint8_t *out;
	size_t size, length;
};

static void write_bytes(struct text_writer *w, const void *data, size_t length)
{
	if (length > 0 && w->length + length <= w->size)
		memcpy(w->out + w->length, data, length);
	w->length += length;
}

static void write_text(struct text_writer *w, const char *text)
{
	write_bytes(w, text, strlen(text));
}

static void write_u64(struct text_writer *w, uint64_t value)
{
	char digits[20];
	size_t count = 0;

	do
		digits[sizeof(digits) - ++count] = (char)('0' + value % 10);
	while (value /= 10);
	write_bytes(w, digits + sizeof(digits) - count, count);
}

static void write_field(struct text_writer *w, const char *name, struct rp_span value)
{
	if (value.length == 0)
		return;
	write_text(w, name);
	write_bytes(w, value.data, value.length);
}

/* Writes a field unless its value is 0. */
static void write_number_field(struct text_writer *w, const char *name, uint64_t value)
{
	if (value == 0)
		return;
	write_text(w, name);
	write_u64(w, value);
}

static void write_settings(struct text_writer *w, const struct rp_consumer_settings *s)
{
	write_field(w, ";cap=", s->cap);
	write_number_field(w, ";max_bytes=", s->max_bytes);
	if (s->stopped)
		write_text(w, ";prefetch=0");
	else
		write_number_field(w, ";prefetch=", s->prefetch);
	write_field(w, ";match=", s->match);
	write_field(w, ";name=", s->name);
	if (s->fixed)
		write_text(w, ";fixed");
	if (s->pull)
		write_text(w, ";pull");
	if (s->basic)
		write_text(w, ";basic");
	if (s->names_deliveries)
		write_text(w, ";names_deliveries");
	if (s->recovers)
		write_text(w, ";recovers");
	if (s->exact_slots)
		write_text(w, ";exact_slots");
	if (s->silent)
		write_text(w, ";silent");
	write_number_field(w, ";busy=", s->busy);
	write_number_field(w, ";busy_event=", s->busy_event);
	write_number_field(w, ";ack_timeout_ms=", s->ack_timeout_ms);
	write_number_field(w, ";deliveries_max=", s->deliveries_max);
	write_number_field(w, ";pending_max=", s->pending_max);
	write_field(w, ";filter=", s->filter);
	write_field(w, ";group=", s->group);
	for (uint32_t i = 0; i < rp_consumer_backoff_count(s); i++) {
		write_text(w, i == 0 ? ";backoff=" : ",");
		write_u64(w, rp_consumer_backoff_ms(s, i));
	}
}

static void write_frame_settings(struct text_writer *w, const struct rp_consumer_settings *s)
{
	write_settings(w, s);
	if (!s->reruns_jobs)
		write_text(w, ";at_most_once");
}

size_t rp_consumer_settings_encoded_bytes(const struct rp_consumer_settings *settings)
{
	struct text_writer w = {0};

	write_frame_settings(&w, settings);
	return w.length;
}

void rp_consumer_settings_encode(
	const struct rp_consumer_settings *settings, void *out, size_t bytes)
{
	struct text_writer w = {.out = out, .size = bytes};

	write_frame_settings(&w, settings);
	RP_ASSERT(w.length == bytes);
}

/*
 * Writes the unknown fields of both texts. If both texts have a field, texts[1] takes precedence.
 */
static void write_unknown(
	struct text_writer *w, const struct rp_span texts[2], bool (*known)(struct rp_span name))
{
	for (unsigned i = 0; i < 2; i++) {
		struct rp_span rest = texts[i], first;
		struct record_field field;

		if (rest.length == 0 || !record_cut(&rest, ';', &first))
			continue;
		while (record_next(&rest, &field)) {
			if (field.name.length == 0 || known(field.name))
				continue;
			if (i == 0 && record_names(texts[1], field.name))
				continue;
			write_text(w, ";");
			write_bytes(w, field.name.data, field.name.length);
			if (field.has_value) {
				write_text(w, "=");
				write_bytes(w, field.value.data, field.value.length);
			}
		}
	}
}

static int record_written(const struct text_writer *w)
{
	return w->length > w->size ? -ENOSPC : (int)w->length;
}

bool rp_route_is_record(struct rp_span key, struct rp_span value)
{
	struct rp_dispatcher_record record;
	struct rp_route_key parsed;

	rp_route_key_parse(&parsed, key.data, key.length);
	if (parsed.kind != RP_KEY_DISPATCHER)
		return rp_route_key_is_registry(&parsed);
	/* Any number is a valid node id, so only the other fields identify a record. */
	rp_route_dispatcher_parse(&record, value.data, value.length);
	return record.epoch > 0 || record.pinned || record.reply_to.length > 0;
}

int rp_route_dispatcher_format(const struct rp_dispatcher_record *r, void *out, size_t size)
{
	struct text_writer w = {.out = out, .size = size};

	write_u64(&w, r->node);
	write_field(&w, ";reply_to=", r->reply_to);
	if (r->pinned)
		write_text(&w, ";pinned");
	write_number_field(&w, ";epoch=", r->epoch);
	write_unknown(&w, r->texts, dispatcher_known);
	return record_written(&w);
}

int rp_route_consumer_format(const struct rp_consumer_record *r, void *out, size_t size)
{
	struct text_writer w = {.out = out, .size = size};

	write_u64(&w, r->node);
	write_settings(&w, &r->settings);
	if (r->settings.reruns_jobs)
		write_text(&w, ";at_most_once=false");
	write_unknown(&w, r->texts, consumer_known);
	return record_written(&w);
}

bool rp_route_cap_has(struct rp_span cap, struct rp_span need)
{
	struct rp_span part;

	need = record_trim(need);
	if (need.length == 0)
		return true;
	if (cap.length == 0)
		return false;
	while (record_cut(&cap, ',', &part)) {
		if (rp_span_equal(part, need))
			return true;
	}
	return false;
}
