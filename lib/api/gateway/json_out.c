/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Converts an encoded protobuf message to JSON text. The converter walks the wire format with the
 * message's descriptor and writes the text directly, because a tree of JSON values would need many
 * times the size of the message. The converter keeps its own stack of open messages, so that it can
 * pause between any two fields, and within a field of bytes.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/base64.h>
#include <base/util/cost.h>
#include <base/util/escape.h>
#include <base/util/protobuf.h>
#include <api/gateway/json.h>

/* The bytes that are encoded at once. A multiple of 3 needs no padding. */
#define BASE64_PIECE_BYTES 3072
/* More than the text that usually follows a large field. */
#define AFTER_FIELD_BYTES 1024

/* A message whose JSON object is open. */
struct out_level {
	const ProtobufCMessageDescriptor *d;
	struct rp_reader reader;
	const ProtobufCFieldDescriptor *list;	   /* The repeated field whose array is open. */
	const ProtobufCFieldDescriptor *unwritten; /* The field after the last written one. */
};

/* The output buffer, the options and the position of one conversion. */
struct rp_gateway_json_writer {
	struct rp_bytebuf *text;
	struct rp_gateway_json_style style;
	size_t bytes_max;
	struct rp_bytebuf levels; /* A stack of struct out_level. */
	struct rp_span unencoded; /* The rest of a field of bytes whose string is open. */
};

bool rp_gateway_names_have(const char *names, const char *name)
{
	size_t length = strlen(name);

	for (const char *at = names; at && length > 0 && (at = strstr(at, name)); at += length) {
		if ((at == names || at[-1] == ' ') && (at[length] == ' ' || at[length] == '\0'))
			return true;
	}
	return false;
}

static void out_add(const struct rp_gateway_json_writer *out, const char *text)
{
	rp_gateway_append(out->text, text, strlen(text));
}

static int out_dump(const char *text, size_t length, void *bytes)
{
	rp_gateway_append(bytes, text, length);
	return 0;
}

/* Writes and frees a string, a number or a boolean. Returns 0, or -EINVAL for NULL. */
static int out_scalar(const struct rp_gateway_json_writer *out, json_t *value)
{
	int result = value ? json_dump_callback(value, out_dump, out->text, JSON_ENCODE_ANY) : -1;

	json_decref(value);
	return result == 0 ? 0 : -EINVAL;
}

/* Converts a string. JSON requires UTF-8, so the style decides how other bytes appear. */
static json_t *out_utf8(const struct rp_gateway_json_writer *out, struct rp_span s)
{
	json_t *value = json_stringn((const char *)s.data, s.length);
	size_t size = out->style.escape_invalid ? RP_ESCAPE_BYTES(s.length) : s.length + 1;
	char *text;

	if (value)
		return value;
	text = malloc(size);
	if (!text)
		return NULL;
	if (out->style.escape_invalid) {
		value = json_string(rp_escape(text, size, s.data, s.length));
	} else {
		for (size_t i = 0; i < s.length; i++)
			text[i] = s.data[i] < 0x80 ? (char)s.data[i] : '?';
		value = json_stringn(text, s.length);
	}
	free(text);
	return value;
}

static json_t *out_string(const struct rp_gateway_json_writer *out, const struct rp_pb_field *f)
{
	const struct rp_span s = f->bytes;
	struct rp_bytebuf text = {0};
	json_t *value;

	if (!out->style.escape_reversibly || s.length == 0 || !memchr(s.data, '\\', s.length))
		return out_utf8(out, s);
	for (size_t i = 0; i < s.length; i++) {
		rp_gateway_append(&text, s.data + i, 1);
		if (s.data[i] == '\\' && i + 1 < s.length && s.data[i + 1] == 'x')
			rp_gateway_append(&text, "x5c", 3);
	}
	value = text.bad ? NULL : out_utf8(out, rp_bytebuf_span(&text));
	rp_bytebuf_free(&text);
	return value;
}

/* Opens the string of a field of bytes, which out_piece() continues. */
static int out_bytes(struct rp_gateway_json_writer *out, const struct rp_pb_field *f)
{
	struct rp_bytebuf *text = out->text;
	size_t bytes = rp_base64_size(f->bytes.length) + AFTER_FIELD_BYTES;

	/* Growing step by step would copy a large field several times, each time in one slice. */
	if (bytes > text->capacity && f->bytes.length > BASE64_PIECE_BYTES &&
		!rp_bytebuf_resize(text, 2 * text->capacity + bytes))
		return -ENOMEM;
	out_add(out, f->bytes.length > 0 ? "\"" : "\"\"");
	out->unencoded = f->bytes;
	return 0;
}

/* Encodes the next piece of the open field of bytes, and closes the string after the last piece. */
static int out_piece(struct rp_gateway_json_writer *out, int64_t *work)
{
	struct rp_span piece = {
		out->unencoded.data, RP_MIN(out->unencoded.length, (size_t)BASE64_PIECE_BYTES)};
	uint8_t text[BASE64_PIECE_BYTES / 3 * 4];

	*work -= (int64_t)piece.length;
	rp_gateway_append(out->text, text, (size_t)(rp_base64_encode(text, piece) - text));
	out->unencoded.data += piece.length;
	out->unencoded.length -= piece.length;
	if (out->unencoded.length == 0)
		out_add(out, "\"");
	return out->text->length > out->bytes_max ? -E2BIG : 0;
}

static json_t *out_enum(const ProtobufCEnumDescriptor *d, int32_t value)
{
	const ProtobufCEnumValue *v = protobuf_c_enum_descriptor_get_value(d, value);

	return v ? json_string(v->name) : json_integer(value);
}

static json_t *out_text(const char *format, uint64_t value)
{
	char text[24];

	snprintf(text, sizeof(text), format, value);
	return json_string(text);
}

/* Converts the raw value of a numeric field. Returns NULL if JSON cannot represent the value. */
static json_t *out_number(const struct rp_gateway_json_writer *out,
	const ProtobufCFieldDescriptor *f, uint64_t number)
{
	uint32_t low = (uint32_t)number;
	double real;
	float narrow;

	if (f->type == PROTOBUF_C_TYPE_UINT64 && out->style.uint64_as_number)
		return json_integer((json_int_t)number);
	if (f->type == PROTOBUF_C_TYPE_FIXED64 &&
		rp_gateway_names_have(out->style.hexadecimal, f->name))
		return out_text("%" PRIx64, number);
	switch (f->type) {
	case PROTOBUF_C_TYPE_BOOL:
		return json_boolean(number != 0);
	case PROTOBUF_C_TYPE_ENUM:
		return out_enum(f->descriptor, (int32_t)number);
	case PROTOBUF_C_TYPE_INT32:
	case PROTOBUF_C_TYPE_SFIXED32:
		return json_integer((int32_t)low);
	case PROTOBUF_C_TYPE_UINT32:
	case PROTOBUF_C_TYPE_FIXED32:
		return json_integer(low);
	case PROTOBUF_C_TYPE_SINT32:
		return json_integer((int32_t)(low >> 1 ^ (0u - (low & 1))));
	case PROTOBUF_C_TYPE_SINT64:
		return out_text("%" PRId64, number >> 1 ^ (0ull - (number & 1)));
	case PROTOBUF_C_TYPE_INT64:
	case PROTOBUF_C_TYPE_SFIXED64:
		return out_text("%" PRId64, number);
	case PROTOBUF_C_TYPE_UINT64:
	case PROTOBUF_C_TYPE_FIXED64:
		return out_text("%" PRIu64, number);
	case PROTOBUF_C_TYPE_DOUBLE:
		memcpy(&real, &number, sizeof(real));
		return json_real(real);
	case PROTOBUF_C_TYPE_FLOAT:
		memcpy(&narrow, &low, sizeof(narrow));
		return json_real((double)narrow);
	case PROTOBUF_C_TYPE_STRING:
	case PROTOBUF_C_TYPE_BYTES:
	case PROTOBUF_C_TYPE_MESSAGE:
		break;
	}
	return NULL;
}

/* Opens the object of a message. Returns 0, -EINVAL for too deep a nesting, or -ENOMEM. */
static int out_open(struct rp_gateway_json_writer *out, const ProtobufCMessageDescriptor *d,
	struct rp_span message)
{
	struct out_level level = {.d = d, .reader = rp_pb_reader(message), .unwritten = d->fields};

	if (out->levels.length == RP_GATEWAY_DEPTH_MAX * sizeof(level))
		return -EINVAL;
	out_add(out, "{");
	rp_gateway_append(&out->levels, &level, sizeof(level));
	return out->levels.bad ? -ENOMEM : 0;
}

/*
 * Writes a scalar value, or opens the object of a message. Returns -EINVAL if the value's wire type
 * does not fit the field, or if JSON cannot represent the value.
 */
static int out_value(struct rp_gateway_json_writer *out, const ProtobufCFieldDescriptor *d,
	const struct rp_pb_field *f)
{
	bool long_type = d->type == PROTOBUF_C_TYPE_STRING || d->type == PROTOBUF_C_TYPE_BYTES ||
			 d->type == PROTOBUF_C_TYPE_MESSAGE;

	if (long_type != (f->type == RP_PB_BYTES))
		return -EINVAL;
	if (d->type == PROTOBUF_C_TYPE_MESSAGE)
		return out_open(out, d->descriptor, f->bytes);
	if (d->type == PROTOBUF_C_TYPE_BYTES)
		return out_bytes(out, f);
	return out_scalar(out, d->type == PROTOBUF_C_TYPE_STRING ? out_string(out, f)
								 : out_number(out, d, f->value));
}

/* Returns the wire type in which one value of the field is encoded. */
static enum rp_pb_type packed_type(const ProtobufCFieldDescriptor *d)
{
	switch (d->type) {
	case PROTOBUF_C_TYPE_FIXED64:
	case PROTOBUF_C_TYPE_SFIXED64:
	case PROTOBUF_C_TYPE_DOUBLE:
		return RP_PB_FIXED64;
	case PROTOBUF_C_TYPE_FIXED32:
	case PROTOBUF_C_TYPE_SFIXED32:
	case PROTOBUF_C_TYPE_FLOAT:
		return RP_PB_FIXED32;
	case PROTOBUF_C_TYPE_STRING:
	case PROTOBUF_C_TYPE_BYTES:
	case PROTOBUF_C_TYPE_MESSAGE:
		return RP_PB_BYTES;
	case PROTOBUF_C_TYPE_INT32:
	case PROTOBUF_C_TYPE_SINT32:
	case PROTOBUF_C_TYPE_INT64:
	case PROTOBUF_C_TYPE_SINT64:
	case PROTOBUF_C_TYPE_UINT32:
	case PROTOBUF_C_TYPE_UINT64:
	case PROTOBUF_C_TYPE_BOOL:
	case PROTOBUF_C_TYPE_ENUM:
		break;
	}
	return RP_PB_VARINT;
}

/* Writes a comma, unless the next value is the first one of its object or list. */
static void out_separate(const struct rp_gateway_json_writer *out)
{
	const struct rp_bytebuf *text = out->text;

	if (text->length > 0 && !strchr("{[:", text->data[text->length - 1]))
		out_add(out, ",");
}

/* Writes the items of a packed repeated field. */
static int out_packed(const struct rp_gateway_json_writer *out, const ProtobufCFieldDescriptor *d,
	const struct rp_pb_field *f)
{
	struct rp_reader w = rp_pb_reader(f->bytes);
	struct rp_pb_field item = {.type = packed_type(d)};
	int error = 0;

	while (error == 0 && w.pos < w.end) {
		if (!rp_pb_read_value(&w, &item))
			return -EINVAL;
		out_separate(out);
		error = out_scalar(out, out_number(out, d, item.value));
	}
	return error;
}

static bool is_omitted(
	const struct rp_gateway_json_writer *out, const ProtobufCFieldDescriptor *field)
{
	return rp_gateway_names_have(out->style.omit, field->name);
}

/* Writes the name of a member and, for a repeated field, opens the list. */
static void out_name(
	const struct rp_gateway_json_writer *out, const ProtobufCFieldDescriptor *field)
{
	out_separate(out);
	out_add(out, "\"");
	out_add(out, field->name);
	out_add(out, field->label == PROTOBUF_C_LABEL_REPEATED ? "\":[" : "\":");
}

/*
 * Writes the default values of the absent fields from `first` up to, but not including, `end`.
 * Descriptors and encoded messages both list their fields in the order of the field numbers.
 */
static int out_defaults(struct rp_gateway_json_writer *out, const ProtobufCFieldDescriptor *first,
	const ProtobufCFieldDescriptor *end)
{
	int error = 0;

	for (const ProtobufCFieldDescriptor *d = first;
		out->style.defaults && error == 0 && d < end; d++) {
		struct rp_pb_field zero = {
			.type = packed_type(d), .bytes.data = (const uint8_t *)""};

		if (is_omitted(out, d))
			continue;
		if (d->label == PROTOBUF_C_LABEL_REPEATED) {
			out_name(out, d);
			out_add(out, "]");
		} else if (d->type != PROTOBUF_C_TYPE_MESSAGE) {
			out_name(out, d);
			error = out_value(out, d, &zero);
		}
	}
	return error;
}

/* Writes the next field of the innermost open message, or closes the message if none is left. */
static int out_next(struct rp_gateway_json_writer *out, int64_t *work)
{
	struct out_level *l =
		(struct out_level *)(void *)(out->levels.data + out->levels.length) - 1;
	const ProtobufCFieldDescriptor *field;
	struct rp_pb_field f;
	int error = 0;

	*work -= RP_COST_ITEM;
	if (!rp_pb_next(&l->reader, &f)) {
		out_add(out, l->list ? "]" : "");
		if (l->d->n_fields > 0)
			error = out_defaults(out, l->unwritten, l->d->fields + l->d->n_fields);
		out_add(out, "}");
		out->levels.length -= sizeof(*l);
		return l->reader.bad ? -EINVAL : error;
	}
	field = protobuf_c_message_descriptor_get_field(l->d, f.number);
	if (!field || is_omitted(out, field))
		return 0;
	if (field->type != PROTOBUF_C_TYPE_MESSAGE && field->type != PROTOBUF_C_TYPE_BYTES)
		*work -= (int64_t)f.bytes.length;
	if (field != l->list) {
		out_add(out, l->list ? "]" : "");
		l->list = field->label == PROTOBUF_C_LABEL_REPEATED ? field : NULL;
		error = out_defaults(out, l->unwritten, field);
		if (error != 0)
			return error;
		l->unwritten = field + 1;
		out_name(out, field);
	}
	if (l->list && f.type == RP_PB_BYTES && packed_type(field) != RP_PB_BYTES) {
		error = out_packed(out, field, &f);
	} else {
		out_separate(out);
		error = out_value(out, field, &f);
	}
	return out->text->length > out->bytes_max ? -E2BIG : error;
}

struct rp_gateway_json_writer *rp_gateway_json_writer_new(struct rp_bytebuf *text,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length,
	const struct rp_gateway_json_style *style, size_t bytes_max)
{
	struct rp_gateway_json_writer *out = malloc(sizeof(*out));

	if (!out)
		return NULL;
	*out = (struct rp_gateway_json_writer){.text = text,
		.style = style ? *style : (struct rp_gateway_json_style){0},
		.bytes_max = bytes_max};
	if (out_open(out, d, (struct rp_span){.data = data, .length = length}) == 0)
		return out;
	rp_gateway_json_writer_free(out);
	return NULL;
}

int rp_gateway_json_writer_step(struct rp_gateway_json_writer *out, int64_t *work)
{
	int error = 0;

	while (error == 0 && out->levels.length > 0) {
		if (*work <= 0)
			error = -EAGAIN;
		else if (out->unencoded.length > 0)
			error = out_piece(out, work);
		else
			error = out_next(out, work);
	}
	return out->text->bad ? -ENOMEM : error;
}

void rp_gateway_json_writer_free(struct rp_gateway_json_writer *out)
{
	if (out)
		rp_bytebuf_free(&out->levels);
	free(out);
}

int rp_gateway_json_out(struct rp_bytebuf *text, const ProtobufCMessageDescriptor *d,
	const uint8_t *data, size_t length, const struct rp_gateway_json_style *style,
	size_t bytes_max)
{
	struct rp_gateway_json_writer *out =
		rp_gateway_json_writer_new(text, d, data, length, style, bytes_max);
	int error = out ? rp_gateway_json_writer_step(out, &(int64_t){INT64_MAX}) : -ENOMEM;

	rp_gateway_json_writer_free(out);
	return error;
}
