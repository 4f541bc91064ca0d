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
 *
 * In Raft mode, the links use the address of the node's peer URL. Debian's installer maps a host's
 * own name to 127.0.1.1 in /etc/hosts, so that name can mean another address here than at the
 * peers.
 *
 * The links never depend on rule 4 or on such a name, because the host may get its address later.
 * The node then advertises a wildcard, and each peer dials the address at which the peer's gRPC
 * connection has reached this node.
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

#include <base/tls/edge_name.h>
#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/startup/advertise.h>

/** A TCP URL of the configuration, with the address that its host resolves to. */
struct url {
	struct rp_conf_endpoint text;
	struct rp_endpoint address;
};

struct urls {
	bool has_unknown_name; /**< a URL is missing because its host did not resolve */
	struct url *items;
	unsigned count;
};

/** The names that have been looked up. A lookup can take seconds, so none is repeated. */
struct names {
	struct name {
		char host[sizeof(((struct rp_conf_endpoint *)0)->host)];
		struct rp_endpoint address; /**< family 0 for an unknown name */
	} * items;
	uint32_t count, size;
};

/** The link address of a node that leaves the choice to its peers. */
static const struct rp_endpoint any_address = {.family = 4};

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

/* Returns the first address of a host, or family 0 for an unknown name. */
static struct rp_endpoint address_of(struct names *names, const char *host)
{
	const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
	struct addrinfo *found;
	struct name *name;
	int rc;

	for (uint32_t i = 0; i < names->count; i++)
		if (strcmp(names->items[i].host, host) == 0)
			return names->items[i].address;
	names->items = rp_array_grow(
		names->items, &names->size, (uint64_t)names->count + 1, sizeof(*name));
	name = &names->items[names->count++];
	*name = (struct name){0};
	snprintf(name->host, sizeof(name->host), "%s", host);
	rc = getaddrinfo(strcmp(host, "localhost") == 0 ? "127.0.0.1" : host, NULL, &hints, &found);
	if (rc == 0) {
		name->address = endpoint_of(found->ai_addr);
		freeaddrinfo(found);
	}
	return name->address;
}

/* Returns true for a name other than localhost that resolves to a loopback address. */
static bool is_loopback_alias(struct names *names, const struct rp_conf_endpoint *e)
{
	struct rp_endpoint address;

	if (e->is_unix || rp_conf_endpoint_is_loopback(e) || strcasestr(e->host, "localhost"))
		return false;
	address = address_of(names, e->host);
	return is_loopback(&address);
}

/* Resolves the URLs, and skips unix sockets and unknown names. The caller frees `items`. */
static struct urls urls_resolve(struct names *names, const struct rp_conf_list *list)
{
	struct urls urls = {.items = calloc(list->count + 1, sizeof(struct url))};

	RP_ASSERT(urls.items != NULL);
	for (unsigned i = 0; i < list->count; i++) {
		struct url *u = &urls.items[urls.count];

		if (rp_conf_endpoint_parse(list->items[i], 2379, &u->text) != 0 || u->text.is_unix)
			continue;
		u->address = address_of(names, u->text.host);
		if (u->address.family != 0)
			urls.count++;
		else
			urls.has_unknown_name = true;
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

/* Applies the rules, and returns the listener that serves out->link. `listeners` is not empty. */
static const struct url *choose(const struct urls *listeners, const struct urls *advertised,
	const struct urls *peers, struct node_advertise *out)
{
	struct rp_endpoint *address = &out->link;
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
	/* No name in the DNS resolves while this host has no address. */
	remote_peers |= peers->has_unknown_name;
	if (!remote_peers || is_routable(address))
		return l;
	if (is_wildcard(&l->address))
		out->lacks_address = true;
	else
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"this node advertises a loopback address, which peers on other hosts cannot "
			"reach; check listen_client_urls and set advertise_client_urls");
	return l;
}

/* Returns true if one of the URLs gives this address, and other hosts can dial the address. */
static bool urls_give(const struct urls *urls, const struct rp_endpoint *address)
{
	for (unsigned i = 0; i < urls->count; i++)
		if (same_host(&urls->items[i].address, address))
			return is_routable(address);
	return false;
}

/* Returns this node's entry in the peer list, if that is a name for a loopback address, or NULL. */
static const struct url *own_alias(
	struct names *names, const struct urls *listeners, const struct urls *peers)
{
	for (const struct url *u = peers->items; u < peers->items + peers->count; u++)
		if (is_loopback_alias(names, &u->text) && listener_behind(listeners, u))
			return u;
	return NULL;
}

/* Returns the wildcard that covers all address families of this host. */
static struct rp_endpoint widest_wildcard(void)
{
	int fd = socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return (struct rp_endpoint){.family = 4};
	close(fd);
	return (struct rp_endpoint){.family = 6};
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

/* Returns the first address that serves other hosts on a DPDK port or on the kernel, or NULL. */
static const struct rp_conf_endpoint *first_for_other_hosts(
	const struct rp_conf *conf, const struct rp_conf_endpoints *all, bool on_port)
{
	for (const struct rp_conf_endpoint *e = all->items; e < all->items + all->count; e++) {
		bool is_on_port = rp_conf_endpoint_port(conf, e) != RP_CONF_KERNEL;

		if (is_on_port == on_port && !rp_conf_endpoint_is_loopback(e))
			return e;
	}
	return NULL;
}

/* Returns true if a name or an address stands for one of the node's DPDK ports. */
static bool resolves_to_port(const struct rp_conf *conf, struct names *names, const char *host)
{
	struct rp_endpoint address = address_of(names, host);
	struct rp_conf_endpoint e = {0};

	inet_ntop(address.family == 6 ? AF_INET6 : AF_INET, address.addr, e.host, sizeof(e.host));
	return rp_conf_endpoint_port(conf, &e) != RP_CONF_KERNEL;
}

/* Formats an address for NATS clients, or "" if it does not fit. `host` replaces a wildcard. */
static void format_nats(
	struct rp_conf_endpoint e, const char *host, char out[NODE_ADVERTISE_NATS_BYTES])
{
	int length;

	if (rp_conf_endpoint_is_wildcard(&e))
		snprintf(e.host, sizeof(e.host), "%s", host);
	length = rp_conf_endpoint_format(&e, out, NODE_ADVERTISE_NATS_BYTES);
	if (length >= NODE_ADVERTISE_NATS_BYTES)
		out[0] = '\0';
}

/* Chooses the addresses for the NATS clients on DPDK ports, and for all other NATS clients. */
static void choose_nats(const struct rp_conf *conf, struct names *names, const char *host,
	struct node_advertise *out)
{
	struct rp_conf_endpoints all, advertised, port_advertised;
	const struct rp_conf_endpoint *general, *port;

	if (rp_conf_endpoints_parse(conf->nats.listen, &all) != 0 || all.count == 0)
		return;
	rp_conf_endpoints_parse(conf->nats.advertise, &advertised);
	rp_conf_endpoints_parse(conf->nats.port_advertise, &port_advertised);
	general = first_for_other_hosts(conf, &all, /* on_port= */ false);
	port = first_for_other_hosts(conf, &all, /* on_port= */ true);
	if (advertised.count > 0) {
		/* The option applies to the port too if it can only lead to the port. */
		if (port && (!general || resolves_to_port(conf, names, advertised.items[0].host)))
			port = &advertised.items[0];
		general = &advertised.items[0];
	}
	if (port_advertised.count > 0)
		port = &port_advertised.items[0];
	if (!general)
		general = port ? port : &all.items[0];
	format_nats(*general, host, out->nats);
	if (port)
		format_nats(*port, host, out->port_nats);
}

/* Resolves the peer URLs of the other members. An unknown name gets the family 0. */
static struct urls members_resolve(struct names *names, const struct rp_conf_members *m)
{
	struct urls others = {.items = rp_zalloc(m->count * sizeof(struct url))};

	for (unsigned i = 0; i < m->count; i++) {
		struct url *u = &others.items[others.count];

		if (i == m->own || rp_conf_member_endpoint(m->at[i].urls, &u->text) != 0)
			continue;
		u->address = address_of(names, u->text.host);
		others.count++;
	}
	return others;
}

bool node_advertise_edge(struct rp_conf *conf)
{
	struct rp_endpoint source = {0};
	char host[INET6_ADDRSTRLEN];
	struct names names = {0};
	struct rp_conf_members m;
	struct urls others;

	if (!conf->edge || rp_conf_members(conf, &m) || !m.lacks_own_host)
		return true;
	others = members_resolve(&names, &m);
	for (unsigned i = 0; i < others.count && !is_routable(&source); i++)
		if (others.items[i].address.family != 0)
			source = source_towards(&others.items[i].address);
	free(others.items);
	free(names.items);
	if (source.family == 0)
		return false;
	inet_ntop(source.family == 4 ? AF_INET : AF_INET6, source.addr, host, sizeof(host));
	rp_conf_set_edge_host(conf, host);
	return true;
}

/* A member whose name is unknown counts as remote, because /etc/hosts would know a local one. */
static bool may_be_remote(const struct rp_endpoint *e)
{
	return !is_loopback(e);
}

/*
 * Corrects the addresses of a member whose own peer URL, or whose peer listener, has no routable
 * address on this host.
 */
static void choose_for_other_hosts(struct names *names, const struct rp_conf_members *m,
	struct url *listener, const struct rp_conf_endpoint *own, struct node_advertise *out)
{
	struct urls others = members_resolve(names, m);
	bool has_remote = urls_find(&others, may_be_remote) != NULL;
	bool needs_address = !is_routable(&out->link) && !rp_conf_endpoint_is_loopback(own);

	if (has_remote && is_loopback_alias(names, &listener->text)) {
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"listen_peer_urls: %s is a loopback address on this host, so the node listens "
			"for the other members on all addresses; to choose one, set this option or "
			"correct /etc/hosts",
			listener->text.host);
		snprintf(out->wildcard_host, sizeof(out->wildcard_host), "%s", listener->text.host);
		listener->address = widest_wildcard();
	}
	if (needs_address)
		out->link = is_wildcard(&listener->address) ? any_address : listener->address;
	if (has_remote && is_loopback(&listener->address))
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"listen_peer_urls: the node listens on the loopback address %s, which members "
			"on other hosts cannot reach; give an address of this host",
			listener->text.host);
	free(others.items);
}

/* In Raft mode, the links use the addresses of the peer URLs, and not those of the client URLs. */
static void choose_for_raft(
	const struct rp_conf *conf, struct names *names, struct node_advertise *out)
{
	struct rp_conf_endpoint own;
	struct rp_conf_members m;
	struct url listener;

	if (!rp_conf_peer_listener(conf, 0, &listener.text) || rp_conf_members(conf, &m) ||
		rp_conf_member_endpoint(m.at[m.own].urls, &own) != 0)
		return;
	out->peer_url[0] = '\0';
	url_append(out->peer_url, &own);
	listener.address = address_of(names, listener.text.host);
	/* The start fails at a listener without an address. */
	if (listener.address.family == 0)
		return;
	out->link = address_of(names, own.host);
	if (!is_routable(&out->link) || is_loopback(&listener.address))
		choose_for_other_hosts(names, &m, &listener, &own, out);
	out->link_listen = listener.address;
}

static void warn_if_alias(struct names *names, const char *option, const struct rp_conf_endpoint *e)
{
	if (is_loopback_alias(names, e))
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"%s: %s is a loopback address on this host, so other hosts cannot connect; "
			"correct /etc/hosts, or give an IP address",
			option, e->host);
}

/*
 * Warns about the listeners that only seem to serve other hosts. Listening on all addresses instead
 * could expose a node that has no authentication.
 */
static void warn_about_aliases(
	const struct rp_conf *conf, struct names *names, const struct node_advertise *chosen)
{
	struct rp_conf_endpoints nats;
	struct rp_conf_endpoint e;

	for (unsigned i = 0; i < conf->listen_client_urls.count; i++)
		if (rp_conf_endpoint_parse(conf->listen_client_urls.items[i], 2379, &e) == 0)
			warn_if_alias(names, "listen_client_urls", &e);
	for (unsigned i = 0; rp_conf_peer_listener(conf, i, &e); i++)
		if (strcmp(e.host, chosen->wildcard_host) != 0)
			warn_if_alias(names, "listen_peer_urls", &e);
	rp_conf_endpoints_parse(conf->nats.listen, &nats);
	for (unsigned i = 0; i < nats.count; i++)
		warn_if_alias(names, "nats.listen", &nats.items[i]);
	if (rp_conf_endpoint_parse(conf->metrics.listen, 0, &e) == 0)
		warn_if_alias(names, "metrics.listen", &e);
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

/* Returns true if a certificate for the address in `out->link` can belong only to this host. */
static bool is_identified_by_address(const struct node_advertise *out)
{
	static const struct rp_endpoint localhost4 = {.family = 4, .addr = {127, 0, 0, 1}};
	static const struct rp_endpoint localhost6 = {.family = 6, .addr = {[15] = 1}};

	/* The address has come from a name server, which must not choose the certificate. */
	if (out->host[0] != '\0')
		return false;
	/* The node has only guessed the address in its URL. */
	if (is_wildcard(&out->link))
		return false;
	/* Many certificates have these addresses for local clients, as that of edge nodes does. */
	return !same_host(&out->link, &localhost4) && !same_host(&out->link, &localhost6);
}

/* Returns the URL of a listener, with `host` in place of a wildcard. */
static struct rp_conf_endpoint url_of_listener(const struct url *listener, const char *host)
{
	struct rp_conf_endpoint e = listener->text;

	if (is_wildcard(&listener->address))
		snprintf(e.host, sizeof(e.host), "%s", host);
	return e;
}

/* Makes an address the host of `e`. */
static void host_set(struct rp_conf_endpoint *e, const struct rp_endpoint *address)
{
	inet_ntop(
		address->family == 4 ? AF_INET : AF_INET6, address->addr, e->host, sizeof(e->host));
}

void node_advertise_choose(const struct rp_conf *conf, struct node_advertise *out)
{
	const struct rp_conf_list none = {0};
	struct names names = {0};
	struct urls listeners = urls_resolve(&names, &conf->listen_client_urls), advertised, peers;
	bool clustered = conf->cluster[0] != '\0';
	/* The host of `self` replaces the wildcard of a listener for clients. */
	struct rp_conf_endpoint e, self = {.host = "127.0.0.1"};
	const struct url *l = NULL;
	bool is_guess = false, has_address = false;

	/* A single specific listener leaves no choice, so the peers' names need not be resolved. */
	bool obvious = listeners.count == 1 && is_routable(&listeners.items[0].address) &&
		       conf->advertise_client_urls.count == 0;

	advertised = urls_resolve(&names, &conf->advertise_client_urls);
	peers = urls_resolve(
		&names, clustered && !obvious ? &conf->initial_advertise_peer_urls : &none);
	*out = (struct node_advertise){.link = {.family = 4, .addr = {127, 0, 0, 1}}};
	out->link_listen = out->link;
	for (unsigned i = 0; i < conf->advertise_client_urls.count; i++)
		if (rp_conf_endpoint_parse(conf->advertise_client_urls.items[i], 2379, &e) == 0)
			url_append(out->client_urls, &e);
	if (listeners.count > 0) {
		const struct url *alias = own_alias(&names, &listeners, &peers);

		l = choose(&listeners, &advertised, &peers, out);
		has_address = is_routable(&out->link);
		is_guess = is_wildcard(&l->address) && !urls_give(&advertised, &out->link) &&
			   !urls_give(&peers, &out->link);
		host_set(&self, &out->link);
		if (is_guess && alias)
			self = alias->text;
		e = url_of_listener(l, self.host);
		for (unsigned i = advertised.count; i-- > 0;)
			if (same_host(&advertised.items[i].address, &out->link))
				e = advertised.items[i].text;
		url_append(out->peer_url, &e);
		out->link_listen = l->address;
		if (is_guess)
			out->link = any_address;
	}
	choose_for_raft(conf, &names, out);
	choose_host(out);
	if (!has_address && is_routable(&out->link))
		host_set(&self, &out->link);
	else if ((is_guess || !has_address) && is_wildcard(&out->link) && out->host[0] != '\0')
		strcpy(self.host, out->host);
	if (l && conf->advertise_client_urls.count == 0) {
		e = url_of_listener(l, self.host);
		url_append(out->client_urls, &e);
	}
	choose_nats(conf, &names, self.host, out);
	if (is_identified_by_address(out))
		out->host_address = out->link;
	/* The peers' links accept a certificate with either this name or the node's address. */
	if (conf->edge && out->host[0] == '\0')
		strcpy(out->host, RP_TLS_EDGE_NAME);
	if (is_wildcard(&out->link_listen) && !is_wildcard(&out->link))
		out->link_listen = (struct rp_endpoint){.family = out->link.family};
	warn_about_aliases(conf, &names, out);
	out->link.port = out->link_listen.port = conf->links.listen;
	out->host_address.port = conf->links.listen;
	free(listeners.items);
	free(advertised.items);
	free(peers.items);
	free(names.items);
}
