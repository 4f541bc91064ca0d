/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The gRPC reflection service. The build embeds all .proto files as one encoded FileDescriptorSet
 * (services.h). This file searches those bytes with the protobuf wire reader and returns the
 * encoded file descriptors unchanged.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/protobuf.h>
#include <api/gateway/reflection.h>
#include <api/grpc/bridge.h>
#include <grpc/reflection/v1/reflection.pb-c.h>
#include <services.h>

#define REFLECTION_MESSAGE_BYTES 4096
#define FILES_MAX 64
#define SERVICES_MAX 64
#define DEPTH_MAX 16

/* Field numbers from google/protobuf/descriptor.proto. */
enum {
	SET_FILE = 1,
	FILE_NAME = 1,
	FILE_PACKAGE = 2,
	FILE_DEPENDENCY = 3,
	FILE_MESSAGE = 4,
	FILE_ENUM = 5,
	FILE_SERVICE = 6,
	ANY_NAME = 1,
	MESSAGE_NESTED = 3,
	MESSAGE_ENUM = 4,
	SERVICE_METHOD = 2,
};

typedef Grpc__Reflection__V1__ServerReflectionRequest Request;
typedef Grpc__Reflection__V1__ServerReflectionResponse Response;

struct rp_reflection {
	const struct rp_grpc_server *server;
	struct rp_grpc_method methods[2];
	struct rp_span files[FILES_MAX];
	unsigned file_count;
};

/* ---- descriptors ---- */

/* Returns the first length-delimited field with the number `id`, or an empty span. */
static struct rp_span first_field(struct rp_span message, uint32_t id)
{
	struct rp_reader w = rp_pb_reader(message);
	struct rp_pb_field f;

	while (rp_pb_next(&w, &f))
		if (f.number == id && f.type == RP_PB_BYTES)
			return f.bytes;
	return (struct rp_span){0};
}

static bool span_is(struct rp_span s, const char *text, size_t length)
{
	return s.length == length && memcmp(s.data, text, length) == 0;
}

/*
 * Removes the leading component `name` from the dotted `*path`. Returns 1 if the path is now empty,
 * 0 if more components follow, or -1 if the component differs.
 */
static int path_take(struct rp_span name, const char **path)
{
	size_t n = strcspn(*path, ".");

	if (name.length == 0 || !span_is(name, *path, n))
		return -1;
	*path += n + ((*path)[n] == '.');
	return **path == '\0';
}

/* Returns whether `parent` has a field `id` that describes something named `path`. */
static bool has_child(struct rp_span parent, uint32_t id, const char *path)
{
	struct rp_reader w = rp_pb_reader(parent);
	struct rp_pb_field f;

	while (rp_pb_next(&w, &f)) {
		const char *rest = path;

		if (f.number == id && f.type == RP_PB_BYTES &&
			path_take(first_field(f.bytes, ANY_NAME), &rest) == 1)
			return true;
	}
	return false;
}

/* Returns whether `path` names the message, or a message or enum nested in the message. */
static bool message_has(struct rp_span message, const char *path, unsigned depth)
{
	int taken = path_take(first_field(message, ANY_NAME), &path);
	struct rp_reader w = rp_pb_reader(message);
	struct rp_pb_field f;

	if (taken != 0 || depth == DEPTH_MAX)
		return taken == 1;
	while (rp_pb_next(&w, &f))
		if (f.number == MESSAGE_NESTED && f.type == RP_PB_BYTES &&
			message_has(f.bytes, path, depth + 1))
			return true;
	return has_child(message, MESSAGE_ENUM, path);
}

static bool service_has(struct rp_span service, const char *path)
{
	int taken = path_take(first_field(service, ANY_NAME), &path);

	return taken == 0 ? has_child(service, SERVICE_METHOD, path) : taken == 1;
}

/* Returns whether the file defines the fully qualified `symbol`. */
static bool file_has(struct rp_span file, const char *symbol)
{
	struct rp_span package = first_field(file, FILE_PACKAGE);
	struct rp_reader w = rp_pb_reader(file);
	struct rp_pb_field f;

	if (strlen(symbol) <= package.length || memcmp(symbol, package.data, package.length) != 0 ||
		symbol[package.length] != '.')
		return false;
	symbol += package.length + 1;
	while (rp_pb_next(&w, &f)) {
		if (f.type != RP_PB_BYTES)
			continue;
		if (f.number == FILE_MESSAGE && message_has(f.bytes, symbol, 0))
			return true;
		if (f.number == FILE_SERVICE && service_has(f.bytes, symbol))
			return true;
	}
	return has_child(file, FILE_ENUM, symbol);
}

/* Returns the index of the .proto file with this name, or -1. */
static int file_of_name(const struct rp_reflection *r, const char *name, size_t length)
{
	for (unsigned i = 0; i < r->file_count; i++)
		if (span_is(first_field(r->files[i], FILE_NAME), name, length))
			return (int)i;
	return -1;
}

/* Appends a file and all of its transitive imports to `out`, each at most once. */
static void files_add(const struct rp_reflection *r, int file, bool *seen, ProtobufCBinaryData *out,
	size_t *count)
{
	struct rp_reader w;
	struct rp_pb_field f;

	if (file < 0 || seen[file])
		return;
	seen[file] = true;
	w = rp_pb_reader(r->files[file]);
	out[(*count)++] = (ProtobufCBinaryData){
		.data = (uint8_t *)r->files[file].data, .len = r->files[file].length};
	while (rp_pb_next(&w, &f))
		if (f.number == FILE_DEPENDENCY && f.type == RP_PB_BYTES)
			files_add(r, file_of_name(r, (const char *)f.bytes.data, f.bytes.length),
				seen, out, count);
}

/* ---- the service ---- */

static void send_response(struct rp_grpc_call *call, const Request *q, Response *a)
{
	size_t length;
	uint8_t *data;

	a->valid_host = q->host;
	a->original_request = (Request *)q;
	length = protobuf_c_message_get_packed_size(&a->base);
	data = rp_malloc(length + 1);
	protobuf_c_message_pack(&a->base, data);
	if (rp_grpc_call_send_take(call, data, length, 0) < 0)
		rp_grpc_call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"reflection: the client is not reading the responses");
}

static void respond_error(struct rp_grpc_call *call, const Request *q, int code, const char *text)
{
	Grpc__Reflection__V1__ErrorResponse e = GRPC__REFLECTION__V1__ERROR_RESPONSE__INIT;
	Response a = GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__INIT;

	e.error_code = code;
	e.error_message = (char *)text;
	a.message_response_case =
		GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__MESSAGE_RESPONSE_ERROR_RESPONSE;
	a.error_response = &e;
	send_response(call, q, &a);
}

static void respond_file(
	const struct rp_reflection *r, struct rp_grpc_call *call, const Request *q, int file)
{
	Grpc__Reflection__V1__FileDescriptorResponse m =
		GRPC__REFLECTION__V1__FILE_DESCRIPTOR_RESPONSE__INIT;
	Response a = GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__INIT;
	ProtobufCBinaryData list[FILES_MAX];
	bool seen[FILES_MAX] = {0};

	if (file < 0) {
		respond_error(call, q, RP_GRPC_NOT_FOUND, "not found");
		return;
	}
	m.file_descriptor_proto = list;
	files_add(r, file, seen, list, &m.n_file_descriptor_proto);
	a.message_response_case =
		GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__MESSAGE_RESPONSE_FILE_DESCRIPTOR_RESPONSE;
	a.file_descriptor_response = &m;
	send_response(call, q, &a);
}

/* Returns whether the server has registered at least one method of the service. */
static bool is_served(const struct rp_reflection *r, const ProtobufCServiceDescriptor *s)
{
	char path[256];

	for (unsigned i = 0; i < s->n_methods; i++) {
		snprintf(path, sizeof(path), "/%s/%s", s->name, s->methods[i].name);
		if (rp_grpc_server_find(r->server, path))
			return true;
	}
	return false;
}

static void respond_services(
	const struct rp_reflection *r, struct rp_grpc_call *call, const Request *q)
{
	Grpc__Reflection__V1__ListServiceResponse m =
		GRPC__REFLECTION__V1__LIST_SERVICE_RESPONSE__INIT;
	Grpc__Reflection__V1__ServiceResponse services[SERVICES_MAX], *list[SERVICES_MAX];
	Response a = GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__INIT;

	m.service = list;
	for (unsigned i = 0; rp_proto_services[i] && m.n_service < SERVICES_MAX; i++) {
		Grpc__Reflection__V1__ServiceResponse *s = &services[m.n_service];

		if (!is_served(r, rp_proto_services[i]))
			continue;
		grpc__reflection__v1__service_response__init(s);
		s->name = (char *)rp_proto_services[i]->name;
		list[m.n_service++] = s;
	}
	a.message_response_case =
		GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__MESSAGE_RESPONSE_LIST_SERVICES_RESPONSE;
	a.list_services_response = &m;
	send_response(call, q, &a);
}

static void respond_symbol(
	const struct rp_reflection *r, struct rp_grpc_call *call, const Request *q)
{
	int file = -1;

	for (unsigned i = 0; file < 0 && i < r->file_count; i++)
		if (file_has(r->files[i], q->file_containing_symbol))
			file = (int)i;
	respond_file(r, call, q, file);
}

/*
 * Lists the extension numbers of a type. The list is always empty, because no message has
 * extensions.
 */
static void respond_numbers(
	const struct rp_reflection *r, struct rp_grpc_call *call, const Request *q)
{
	Grpc__Reflection__V1__ExtensionNumberResponse m =
		GRPC__REFLECTION__V1__EXTENSION_NUMBER_RESPONSE__INIT;
	Response a = GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__INIT;
	const char *type = q->all_extension_numbers_of_type;
	bool known = false;

	for (unsigned i = 0; !known && i < r->file_count; i++)
		known = file_has(r->files[i], type);
	if (!known) {
		respond_error(call, q, RP_GRPC_NOT_FOUND, "not found");
		return;
	}
	m.base_type_name = (char *)type;
	a.message_response_case =
		GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__MESSAGE_RESPONSE_ALL_EXTENSION_NUMBERS_RESPONSE;
	a.all_extension_numbers_response = &m;
	send_response(call, q, &a);
}

static void respond(const struct rp_reflection *r, struct rp_grpc_call *call, const Request *q)
{
	const char *name;

	switch ((int)q->message_request_case) {
	case GRPC__REFLECTION__V1__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_FILE_BY_FILENAME:
		name = q->file_by_filename;
		respond_file(r, call, q, file_of_name(r, name, strlen(name)));
		break;
	case GRPC__REFLECTION__V1__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_FILE_CONTAINING_SYMBOL:
		respond_symbol(r, call, q);
		break;
	case GRPC__REFLECTION__V1__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_FILE_CONTAINING_EXTENSION:
		respond_error(call, q, RP_GRPC_NOT_FOUND, "not found");
		break;
	case GRPC__REFLECTION__V1__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_ALL_EXTENSION_NUMBERS_OF_TYPE:
		respond_numbers(r, call, q);
		break;
	case GRPC__REFLECTION__V1__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_LIST_SERVICES:
		respond_services(r, call, q);
		break;
	default:
		respond_error(call, q, RP_GRPC_INVALID_ARGUMENT,
			"reflection: the request contains no query");
	}
}

static void on_message(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	/* The v1 types also decode v1alpha requests, because both versions have the same fields. */
	Request *q = grpc__reflection__v1__server_reflection_request__unpack(NULL, length, data);

	if (!q) {
		rp_grpc_call_finish(call, RP_GRPC_INTERNAL,
			"grpc: error unmarshalling request: ServerReflectionRequest does not "
			"decode");
		return;
	}
	respond(ctx, call, q);
	grpc__reflection__v1__server_reflection_request__free_unpacked(q, NULL);
}

static void on_half_close(struct rp_grpc_call *call, void *ctx)
{
	rp_grpc_call_finish(call, RP_GRPC_OK, NULL);
}

static const struct rp_grpc_call_ops reflection_ops = {
	.on_message = on_message, .on_half_close = on_half_close};

struct rp_reflection *rp_reflection_new(struct rp_grpc_server *server)
{
	static const char *const paths[] = {
		"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"};
	struct rp_reflection *r = calloc(1, sizeof(*r));
	struct rp_reader w = rp_pb_reader(
		(struct rp_span){.data = rp_proto_files, .length = rp_proto_files_length});
	struct rp_pb_field f;
	int error;

	if (!r)
		return NULL;
	r->server = server;
	while (rp_pb_next(&w, &f)) {
		RP_ASSERT(r->file_count < FILES_MAX);
		if (f.number == SET_FILE && f.type == RP_PB_BYTES)
			r->files[r->file_count++] = f.bytes;
	}
	for (unsigned i = 0; i < RP_ARRAY_SIZE(paths); i++)
		r->methods[i] = (struct rp_grpc_method){.path = paths[i],
			.kind = RP_GRPC_BIDI,
			.ops = &reflection_ops,
			.ctx = r,
			.message_bytes_max = REFLECTION_MESSAGE_BYTES};
	error = rp_grpc_server_add_methods(server, r->methods, RP_ARRAY_SIZE(r->methods));
	if (error == 0)
		return r;
	free(r);
	errno = -error;
	return NULL;
}

void rp_reflection_destroy(struct rp_reflection *r)
{
	free(r);
}
