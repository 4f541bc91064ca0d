/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The gRPC server's method table, which maps a path such as "/etcdserverpb.KV/Range" to the
 * service's callbacks and to that method's statistics.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/fnv.h>

#include "server_priv.h"

static uint64_t path_hash(const char *path)
{
	return rp_fnv1a(RP_FNV1A_BASIS, path, strlen(path));
}

struct grpc_method_entry *grpc_server_method(const struct rp_grpc_server *server, const char *path)
{
	struct rp_hmap_node *n = rp_hmap_find(&server->methods_by_path, path_hash(path));

	for (; n; n = n->next) {
		struct grpc_method_entry *entry =
			RP_CONTAINER_OF(n, struct grpc_method_entry, by_path);

		if (strcmp(entry->method->path, path) == 0)
			return entry;
	}
	return NULL;
}

const struct rp_grpc_method *rp_grpc_server_find(
	const struct rp_grpc_server *server, const char *path)
{
	const struct grpc_method_entry *entry = grpc_server_method(server, path);

	return entry ? entry->method : NULL;
}

bool grpc_server_has_service(
	const struct rp_grpc_server *server, const char *path, size_t service_length)
{
	struct rp_list *n;

	rp_list_foreach (n, &server->methods) {
		const char *known = rp_list_entry(n, struct grpc_method_entry, node)->method->path;

		if (strncmp(known, path, service_length) == 0 && known[service_length] == '/')
			return true;
	}
	return false;
}

int rp_grpc_server_add_methods(
	struct rp_grpc_server *server, const struct rp_grpc_method *methods, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		const struct rp_grpc_method *m = &methods[i];
		const char *slash = strrchr(m->path, '/');
		struct grpc_method_entry *entry;

		if (m->path[0] != '/' || slash == m->path || slash[1] == 0 || !m->ops)
			return -EINVAL;
		if (grpc_server_method(server, m->path))
			return -EEXIST;
		entry = calloc(1, sizeof(*entry));
		if (!entry)
			return -ENOMEM;
		entry->method = m;
		rp_hmap_add(&server->methods_by_path, &entry->by_path, path_hash(m->path));
		rp_list_init(&entry->node);
		rp_list_push_back(&server->methods, &entry->node);
	}
	return 0;
}

void grpc_server_methods_free(struct rp_grpc_server *server)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&server->methods)) != NULL) {
		struct grpc_method_entry *entry = rp_list_entry(n, struct grpc_method_entry, node);

		rp_hmap_remove(&server->methods_by_path, &entry->by_path);
		free(entry);
	}
	rp_hmap_free(&server->methods_by_path);
}

void rp_grpc_server_each_method(const struct rp_grpc_server *server,
	void (*fn)(void *ctx, const struct rp_grpc_method *method,
		const struct rp_grpc_method_stats *stats),
	void *ctx)
{
	struct rp_list *n;

	rp_list_foreach (n, &server->methods) {
		struct grpc_method_entry *entry = rp_list_entry(n, struct grpc_method_entry, node);

		fn(ctx, entry->method, &entry->stats);
	}
}
