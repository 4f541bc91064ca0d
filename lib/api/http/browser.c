/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks that keep web pages away from the plain HTTP handlers.
 *
 * A page can send a POST of text/plain to any address without a preflight request, so the server
 * refuses a foreign Origin instead of only omitting the CORS headers. A page can also point its own
 * DNS name at the server (DNS rebinding), so the server refuses an unknown Host on plaintext TCP.
 */

#include <arpa/inet.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "http_priv.h"

#define BROWSER_HOST_BYTES 256

static void names_free(struct http_names *names)
{
	for (size_t i = 0; i < names->count; i++)
		free(names->items[i]);
	free(names->items);
	*names = (struct http_names){0};
}

static int names_copy(struct http_names *names, const char *const *items, size_t count)
{
	names->items = calloc(count + 1, sizeof(names->items[0]));
	if (!names->items)
		return -ENOMEM;
	for (; names->count < count; names->count++) {
		names->items[names->count] = strdup(items[names->count]);
		if (!names->items[names->count])
			return -ENOMEM;
	}
	return 0;
}

static bool names_contain(const struct http_names *names, const char *name)
{
	for (size_t i = 0; i < names->count; i++)
		if (strcasecmp(names->items[i], name) == 0)
			return true;
	return false;
}

int http_server_allow_browsers(struct http_server *server, const char *const *origins,
	size_t origin_count, const char *const *hosts, size_t host_count)
{
	http_browser_free(server);
	if (names_copy(&server->origins, origins, origin_count) == 0 &&
		names_copy(&server->hosts, hosts, host_count) == 0)
		return 0;
	http_browser_free(server);
	return -ENOMEM;
}

void http_browser_free(struct http_server *server)
{
	names_free(&server->origins);
	names_free(&server->hosts);
}

/* Returns whether the host in `authority`, which is "host" or "host:port", is allowed. */
static bool authority_allowed(const struct http_server *server, const char *authority)
{
	bool bracket = authority[0] == '[';
	size_t length = strcspn(authority + bracket, bracket ? "]" : ":");
	const char *rest = authority + bracket + length;
	char host[BROWSER_HOST_BYTES];
	struct in6_addr address;

	if (names_contain(&server->hosts, "*"))
		return true;
	if (length >= sizeof(host) || (bracket && *rest++ != ']'))
		return false;
	if (*rest && (*rest != ':' || rest[1 + strspn(rest + 1, "0123456789")] != '\0'))
		return false;
	memcpy(host, authority + bracket, length);
	/* A fully qualified name ends with a dot, and an IPv6 address may end with a zone. */
	host[length - (length > 0 && host[length - 1] == '.')] = '\0';
	if (bracket) {
		host[strcspn(host, "%")] = '\0';
		return inet_pton(AF_INET6, host, &address) == 1;
	}
	return inet_pton(AF_INET, host, &address) == 1 || strcasecmp(host, "localhost") == 0 ||
	       names_contain(&server->hosts, host);
}

static const char *request_authority(const struct rp_http_request *r)
{
	const char *authority = http_headers_get(r->headers, ":authority", NULL);

	return authority ? authority : http_headers_get(r->headers, "host", NULL);
}

bool http_browser_host_allowed(const struct rp_http_request *r)
{
	const char *authority = request_authority(r);

	/* A browser always names a host, cannot reach a unix socket, and verifies certificates. */
	return !authority || r->conn->is_unix || r->conn->io.socket.tls ||
	       authority_allowed(r->conn->server, authority);
}

const char *http_browser_cors_origin(const struct rp_http_request *r)
{
	const struct http_names *origins = &r->conn->server->origins;
	const char *origin = http_headers_get(r->headers, "origin", NULL);

	if (names_contain(origins, "*"))
		return "*";
	return origin && names_contain(origins, origin) ? origin : NULL;
}

bool http_browser_origin_allowed(const struct rp_http_request *r)
{
	const char *origin = http_headers_get(r->headers, "origin", NULL),
		   *authority = request_authority(r);
	const char *scheme = r->conn->io.socket.tls ? "https://" : "http://";

	if (!origin || http_browser_cors_origin(r))
		return true;
	/* The server's own origin is not foreign. */
	return authority && strncasecmp(origin, scheme, strlen(scheme)) == 0 &&
	       strcasecmp(origin + strlen(scheme), authority) == 0 &&
	       authority_allowed(r->conn->server, authority);
}
