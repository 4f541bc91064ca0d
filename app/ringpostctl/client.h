/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <protobuf-c/protobuf-c.h>

#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <api/grpc/client.h>
#include <base/loop/loop.h>

#include "options.h"

struct client {
	struct rp_loop *loop;
	struct rp_grpc_channel *channel;
	struct rp_tls_config *tls;
	const char *endpoint;
	char *user, *password;
	char *token;
	bool logged_in;
	uint64_t timeout_ns;
	bool ready, lost;
	char reason[256];
};

#define ESCAPED(text) \
	rp_escape((char[RP_ESCAPE_BYTES(512)]){0}, RP_ESCAPE_BYTES(512), text, strlen(text))
#define NODE_TEXT(node) ESCAPED(RP_NODE_TEXT(node))

struct response {
	bool done, failed;
	enum rp_grpc_code code;
	uint8_t *data;
	size_t length;
	char text[512];
};

int client_open(struct client *c, const struct options *o);
void client_close(struct client *c);
int client_connect(struct client *c);
int call(struct client *c, const char *path, const ProtobufCMessage *request, struct response *a);

void *call_unpack(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response);

void pause_for(struct client *c, uint64_t ns, const bool *woken);

int client_load_node_names(struct client *c);
