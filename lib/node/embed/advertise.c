/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Chooses the address at which peers reach this node. The first rule that applies wins:
 *
 *   1. this node's own entry in initial_advertise_peer_urls, because peers dial that address;
 *   2. the first entry of advertise_client_urls that is not a loopback address;
 *   3. the first listener that is neither a loopback address nor a wildcard;
 *   4. with a wildcard listener, the source address of the route to a peer, or else the address of
 *      the first network interface;
 *   5. a loopback address.
 */

#include <arpa/inet.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/embed/advertise.h>

/** A TCP URL of the configuration, with the address that its host resolves to. */
struct url {
	struct rp_conf_endpoint text;
	struct rp_endpoint address;
};

struct urls {
	struct url *items;
	unsigned count;
};

static bool same_host(const struct rp_endpoint *a, const struct rp_endpoint *b)
{
	return a->family == b->family && memcmp(a->addr, b->addr, sizeof(a->addr)) == 0;
}

static bool is_wildcard(const struct rp_endpoint *e)
{
	/* ::ffff:0.0.0.0, the IPv4 wildcard as an IPv4-mapped address. */
	static const struct rp_endpoint mapped = {.family = 6, .addr = {[10] = 0xff, 0xff}};

	return same_host(e, &(struct rp_endpoint){.family = e->family}) || same_host(e, &mapped);
}

static bool is_loopback(const struct rp_endpoint *e)
{
	return e->family == 4 ? e->addr[0] == 127 : memcmp(e->addr, &in6addr_loopback, 16) == 0;
}

/* Returns true if another host can dial the address. An IPv6 link-local address lacks its scope. */
static bool is_routable(const struct rp_endpoint *e)
{
	bool link_local = e->family == 6 && e->addr[0] == 0xfe && (e->addr[1] & 0xc0) == 0x80;

	return e->family != 0 && !is_wildcard(e) && !is_loopback(e) && !link_local;
}

static struct rp_endpoint endpoint_of(const struct sockaddr *address)
{
	struct rp_endpoint e = {0};

	if (address && address->sa_family == AF_INET) {
		e.family = 4;
		memcpy(e.addr, &((const struct sockaddr_in *)address)->sin_addr, 4);
	} else if (address && address->sa_family == AF_INET6) {
		e.family = 6;
		memcpy(e.addr, &((const struct sockaddr_in6 *)address)->sin6_addr, 16);
	}
	return e;
}

/* Resolves the URLs, and skips unix sockets and unknown names. The caller frees `items`. */
static struct urls urls_resolve(const struct rp_conf_list *list)
{
	const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
	struct urls urls = {.items = calloc(list->count + 1, sizeof(struct url))};

	RP_ASSERT(urls.items != NULL);
	for (unsigned i = 0; i < list->count; i++) {
		struct url *u = &urls.items[urls.count];
		struct addrinfo *found;

		if (rp_conf_endpoint_parse(list->items[i], 2379, &u->text) != 0 || u->text.is_unix)
			continue;
		if (getaddrinfo(strcmp(u->text.host, "localhost") == 0 ? "127.0.0.1" : u->text.host,
			    NULL, &hints, &found) != 0)
			continue;
		u->address = endpoint_of(found->ai_addr);
		freeaddrinfo(found);
		urls.count++;
	}
	return urls;
}

static const struct url *urls_find(
	const struct urls *urls, bool (*fits)(const struct rp_endpoint *))
{
	for (unsigned i = 0; i < urls->count; i++)
		if (fits(&urls->items[i].address))
			return &urls->items[i];
	return NULL;
}

/* Returns the source address of the route to `to`, or family 0. Connecting UDP sends nothing. */
static struct rp_endpoint source_towards(const struct rp_endpoint *to)
{
	union {
		struct sockaddr any;
		struct sockaddr_in v4;
		struct sockaddr_in6 v6;
	} a;
	socklen_t length = sizeof(a);
	struct rp_endpoint source = {0};
	int fd;

	memset(&a, 0, sizeof(a));
	if (to->family == 4) {
		a.v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(9)};
		memcpy(&a.v4.sin_addr, to->addr, 4);
	} else {
		a.v6 = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = htons(9)};
		memcpy(&a.v6.sin6_addr, to->addr, 16);
	}
	fd = socket(a.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return source;
	if (connect(fd, &a.any, length) == 0 && getsockname(fd, &a.any, &length) == 0)
		source = endpoint_of(&a.any);
	close(fd);
	return source;
}

/* Returns true if a listener would accept connections to an address of this host. */
static bool listener_covers(const struct url *listener, const struct rp_endpoint *e)
{
	const struct rp_endpoint *own = &listener->address;

	/* A listener on :: accepts IPv4 as well. */
	return same_host(own, e) || (is_wildcard(own) && (own->family == 6 || e->family == 4));
}

/* Returns the listener that a URL of the peer list leads to, or NULL for another node's URL. */
static const struct url *listener_behind(const struct urls *listeners, const struct url *peer)
{
	struct rp_endpoint source = source_towards(&peer->address);
	bool local = is_loopback(&peer->address) || same_host(&source, &peer->address);

	for (unsigned i = 0; i < listeners->count; i++) {
		const struct url *l = &listeners->items[i];

		if (l->text.port == peer->text.port && !is_wildcard(&peer->address) &&
			listener_covers(l, &peer->address) && (local || !is_wildcard(&l->address)))
			return l;
	}
	return NULL;
}

/* Applies rule 4. Returns family 0 if the host has no routable address. */
static struct rp_endpoint address_of_wildcard(const struct url *listener, const struct urls *peers)
{
	struct rp_endpoint best = {0};
	struct ifaddrs *all;

	for (unsigned i = 0; i < peers->count; i++) {
		struct rp_endpoint e = source_towards(&peers->items[i].address);

		if (is_routable(&e) && listener_covers(listener, &e))
			return e;
	}
	if (getifaddrs(&all) != 0)
		return best;
	for (const struct ifaddrs *i = all; i && best.family == 0; i = i->ifa_next) {
		struct rp_endpoint e = endpoint_of(i->ifa_addr);

		if ((i->ifa_flags & IFF_UP) && is_routable(&e) && listener_covers(listener, &e))
			best = e;
	}
	freeifaddrs(all);
	return best;
}

/* Applies the rules, and returns the listener that serves *address. `listeners` is not empty. */
static const struct url *choose(const struct urls *listeners, const struct urls *advertised,
	const struct urls *peers, struct rp_endpoint *address)
{
	const struct url *configured = urls_find(advertised, is_routable);
	const struct url *routable = urls_find(listeners, is_routable);
	const struct url *wildcard = urls_find(listeners, is_wildcard);
	const struct url *l = routable ? routable : wildcard ? wildcard : listeners->items;
	bool remote_peers = urls_find(peers, is_routable) != NULL;

	for (unsigned i = 0; i < peers->count; i++) {
		const struct url *own = listener_behind(listeners, &peers->items[i]);

		*address = peers->items[i].address;
		if (own && (is_routable(address) || !remote_peers))
			return own;
	}
	if (configured) {
		*address = configured->address;
		for (unsigned i = 0; i < listeners->count; i++)
			if (listener_covers(&listeners->items[i], address))
				return &listeners->items[i];
		return l;
	}
	*address = is_wildcard(&l->address) ? address_of_wildcard(l, peers) : l->address;
	if (address->family == 0)
		*address = (struct rp_endpoint){.family = 4, .addr = {127, 0, 0, 1}};
	if (remote_peers && !is_routable(address))
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"this node advertises a loopback address, which peers on other hosts cannot "
			"reach; check listen_client_urls and set advertise_client_urls");
	return l;
}

/* Appends a URL to a comma-separated list, unless the URL does not fit. */
static void url_append(char list[RP_CONF_ADVERTISE_BYTES_MAX], const struct rp_conf_endpoint *e)
{
	const char *scheme = e->is_unix ? "" : e->tls ? "https://" : "http://";
	size_t used = strlen(list), left = RP_CONF_ADVERTISE_BYTES_MAX - used;
	char address[280];

	rp_conf_endpoint_format(e, address, sizeof(address));
	if (snprintf(list + used, left, "%s%s%s", used ? "," : "", scheme, address) >= (int)left)
		list[used] = '\0';
}

static void choose_nats(const struct rp_conf *conf, struct node_advertise *out)
{
	const char *text = conf->nats.advertise[0] ? conf->nats.advertise : conf->nats.listen;
	struct rp_conf_endpoint e;

	if (text[0] == '\0' || rp_conf_endpoint_parse(text, 0, &e) != 0)
		return;
	if (rp_conf_endpoint_is_wildcard(&e))
		inet_ntop(out->link.family == 4 ? AF_INET : AF_INET6, out->link.addr, e.host,
			sizeof(e.host));
	if (rp_conf_endpoint_format(&e, out->nats, sizeof(out->nats)) >= (int)sizeof(out->nats))
		out->nats[0] = '\0';
}

/* Resolves one endpoint. Returns false for an unknown name. */
static bool endpoint_resolve(const struct rp_conf_endpoint *e, struct rp_endpoint *out)
{
	char text[280];
	const char *item = text;
	struct urls urls;

	rp_conf_endpoint_format(e, text, sizeof(text));
	urls = urls_resolve(&(struct rp_conf_list){.items = &item, .count = 1});
	if (urls.count > 0)
		*out = urls.items[0].address;
	free(urls.items);
	return urls.count > 0;
}

/* In Raft mode, the links use the addresses of the peer URLs, and not those of the client URLs. */
static void choose_for_raft(const struct rp_conf *conf, struct node_advertise *out)
{
	struct rp_conf_endpoint own, listener;
	struct rp_conf_members m;

	if (!rp_conf_peer_listener(conf, 0, &listener) || rp_conf_members(conf, &m) ||
		rp_conf_member_endpoint(m.at[m.own].urls, &own) != 0)
		return;
	out->peer_url[0] = '\0';
	url_append(out->peer_url, &own);
	if (endpoint_resolve(&own, &out->link) && endpoint_resolve(&listener, &out->link_listen) &&
		is_wildcard(&out->link_listen))
		out->link_listen.family = out->link.family;
}

static void choose_host(struct node_advertise *out)
{
	struct rp_conf_endpoint e;
	struct in6_addr address;

	if (rp_conf_endpoint_parse(out->peer_url, 2379, &e) == 0 &&
		inet_pton(AF_INET, e.host, &address) != 1 &&
		inet_pton(AF_INET6, e.host, &address) != 1)
		snprintf(out->host, sizeof(out->host), "%s", e.host);
}

void node_advertise_choose(const struct rp_conf *conf, struct node_advertise *out)
{
	const struct rp_conf_list none = {0};
	struct urls listeners = urls_resolve(&conf->listen_client_urls), advertised, peers;
	bool clustered = conf->cluster[0] != '\0';
	struct rp_conf_endpoint e;

	/* A single specific listener leaves no choice, so the peers' names need not be resolved. */
	bool obvious = listeners.count == 1 && is_routable(&listeners.items[0].address) &&
		       conf->advertise_client_urls.count == 0;

	advertised = urls_resolve(&conf->advertise_client_urls);
	peers = urls_resolve(clustered && !obvious ? &conf->initial_advertise_peer_urls : &none);
	*out = (struct node_advertise){.link = {.family = 4, .addr = {127, 0, 0, 1}}};
	out->link_listen = out->link;
	for (unsigned i = 0; i < conf->advertise_client_urls.count; i++)
		if (rp_conf_endpoint_parse(conf->advertise_client_urls.items[i], 2379, &e) == 0)
			url_append(out->client_urls, &e);
	if (listeners.count > 0) {
		const struct url *l = choose(&listeners, &advertised, &peers, &out->link);

		out->link_listen = l->address;
		e = l->text;
		if (is_wildcard(&l->address)) {
			out->link_listen.family = out->link.family;
			inet_ntop(out->link.family == 4 ? AF_INET : AF_INET6, out->link.addr,
				e.host, sizeof(e.host));
		}
		for (unsigned i = advertised.count; i-- > 0;)
			if (same_host(&advertised.items[i].address, &out->link))
				e = advertised.items[i].text;
		url_append(out->peer_url, &e);
		if (conf->advertise_client_urls.count == 0)
			url_append(out->client_urls, &e);
	}
	choose_nats(conf, out);
	choose_for_raft(conf, out);
	choose_host(out);
	out->link.port = out->link_listen.port = conf->links.listen;
	free(listeners.items);
	free(advertised.items);
	free(peers.items);
}
