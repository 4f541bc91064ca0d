/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Validates a configuration as a whole. value.c checks each value against its type and range; this
 * file checks the rules that involve several values, such as a gateway that must be in its port's
 * network.
 */

#include "conf_priv.h"

#include <stdarg.h>
#include <string.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/glob.h>
#include <catalog/inherit.h>
#include <model/inbox.h>
#include <node/conf/policies.h>
#include <node/conf/prefixes.h>

/* The largest number of NICs in one bond. */
#define BOND_MEMBERS_MAX 4u
/* The limit for one port. The IP layer has a further slot for the derived link-local address. */
#define RP_CONF_ADDRESSES_MAX 15u
#define RP_CONF_NEIGHBOURS_MAX 64u

/* The default port for links is this far above the peer port, as 7400 is above 2380. */
#define LINK_PORT_OFFSET 5020
/* A Raft entry must fit into the output buffer of the connection to a peer. */
#define RAFT_REQUEST_BYTES_MAX (32u << 20)
/* A queue stores this much with a message: the key, the headers and the fields of a job. */
#define MESSAGE_EXTRA_BYTES_MAX (128u << 10)

struct checker {
	struct rp_conf *conf;
	struct rp_conf_report *report;
};

static struct conf_at at_option(const char *section, const char *name)
{
	struct conf_at at = {.entry = conf_find(section, name)};

	RP_ASSERT(at.entry && at.entry->kind == CONF_OPTION);
	return at;
}

static struct conf_at at_item(
	const char *section, const char *list, unsigned index, const char *name)
{
	const struct conf_entry *l = conf_find(section, list);
	struct conf_at at;

	RP_ASSERT(l && l->kind == CONF_LIST);
	at = conf_at_item(l, index, conf_item_find(l->item, name));
	RP_ASSERT(at.entry);
	return at;
}

static struct conf_place place_of(const struct rp_conf *conf, struct conf_at at)
{
	const struct conf_origin *o = conf_origin(conf, at);
	bool in_file = o->kind == CONF_FROM_FILE || o->line > 0;

	return (struct conf_place){in_file		       ? conf->memory->file
				   : o->kind == CONF_FROM_FLAG ? "flag"
							       : "",
		o->line, o->column};
}

/*
 * Reports a problem with an option, unless the option's value has already been reported as invalid.
 */
__attribute__((format(printf, 4, 5))) static void report_option(const struct checker *c,
	enum rp_conf_severity severity, struct conf_at at, const char *format, ...)
{
	char path[128], text[512];
	va_list args;

	if (conf_origin(c->conf, at)->bad)
		return;
	va_start(args, format);
	vsnprintf(text, sizeof(text), format, args);
	va_end(args);
	conf_path(at, path, sizeof(path));
	conf_report_add(c->report, severity, place_of(c->conf, at), path, "%s", text);
}

/*
 * An IPv4 or IPv6 address with a prefix length. IPv4 is stored as ::ffff:a.b.c.d, with 96 added to
 * the prefix length.
 */
struct address {
	uint8_t bytes[16];
	unsigned bits;
	bool six;
};

static struct address address_of(const uint8_t *bytes, bool six, unsigned bits)
{
	struct address a = {.six = six, .bits = six ? bits : 96 + bits};

	if (!six)
		memset(a.bytes + 10, 0xff, 2);
	memcpy(a.bytes + (six ? 0 : 12), bytes, six ? 16 : 4);
	return a;
}

/* Writes up to `max` of the port's addresses to `out`, and their number to `count`. */
static void addresses_of(
	const struct rp_conf_port *p, struct address *out, unsigned max, unsigned *count)
{
	uint8_t bytes[16], bits;

	*count = 0;
	for (unsigned i = 0; i < p->ipv4.count && *count < max; i++)
		if (rp_conf_ip4net_parse(p->ipv4.items[i], bytes, &bits) == 0)
			out[(*count)++] = address_of(bytes, false, bits);
	for (unsigned i = 0; i < p->ipv6.count && *count < max; i++)
		if (rp_conf_ip6net_parse(p->ipv6.items[i], bytes, &bits) == 0)
			out[(*count)++] = address_of(bytes, true, bits);
}

static bool same_bits(const uint8_t *a, const uint8_t *b, unsigned bits)
{
	for (unsigned i = 0; i < bits; i++)
		if ((a[i / 8] ^ b[i / 8]) & (0x80 >> (i % 8)))
			return false;
	return true;
}

static bool is_link_local(const struct address *a)
{
	return a->six && a->bytes[0] == 0xfe && (a->bytes[1] & 0xc0) == 0x80;
}

/* Returns true if a host can be configured with the address. */
static bool is_unicast(const struct address *a)
{
	static const uint8_t zeros[8];
	uint8_t first = a->bytes[12];

	if (a->six)
		return a->bytes[0] != 0xff && memcmp(a->bytes, zeros, 8) != 0;
	return first != 0 && first != 127 && first < 224;
}

static bool is_gateway(const struct rp_conf_port *p, const struct address *a)
{
	for (unsigned k = 0; k < p->gateway.count; k++) {
		struct address gateway;
		uint8_t bytes[16];
		bool six;

		if (rp_conf_ip_parse(p->gateway.items[k], bytes, &six) < 0)
			continue;
		gateway = address_of(bytes, six, 0);
		if (memcmp(gateway.bytes, a->bytes, 16) == 0)
			return true;
	}
	return false;
}

/* Returns true if the address belongs to another host in a network of the port. */
static bool on_link(const struct rp_conf_port *p, const struct address *a)
{
	struct address own[RP_CONF_ADDRESSES_MAX];
	unsigned n;
	bool in = is_link_local(a) && p->ipv6.count > 0;

	addresses_of(p, own, RP_ARRAY_SIZE(own), &n);
	for (unsigned i = 0; i < n; i++) {
		if (own[i].six != a->six)
			continue;
		if (memcmp(own[i].bytes, a->bytes, 16) == 0)
			return false;
		in |= same_bits(own[i].bytes, a->bytes, own[i].bits);
		/* The gateway is the only neighbour of a /32 or a /128. */
		in |= own[i].bits == 128 && is_gateway(p, a);
	}
	return in && is_unicast(a);
}

static void check_gateways(const struct checker *c, unsigned i)
{
	const struct rp_conf_port *p = &c->conf->ports[i];
	struct conf_at at = at_item("", "ports", i, "gateway");
	unsigned seen[2] = {0, 0};

	for (unsigned k = 0; k < p->gateway.count; k++) {
		const char *text = p->gateway.items[k];
		uint8_t bytes[16];
		struct address a;
		bool six;

		if (rp_conf_ip_parse(text, bytes, &six) < 0)
			continue;
		a = address_of(bytes, six, 0);
		if (seen[six]++ == 1)
			report_option(c, RP_CONF_ERROR, at,
				"%s is a second gateway for its address family; keep only one",
				text);
		if (!on_link(p, &a))
			report_option(c, RP_CONF_ERROR, at,
				"%s is not in the port's network, expected another host's address within %s; "
				"only a /%d address may have its gateway elsewhere",
				text, six ? "ipv6" : "ipv4", six ? 128 : 32);
	}
}

static void check_neighbours(const struct checker *c, unsigned i)
{
	const struct rp_conf_port *p = &c->conf->ports[i];
	struct conf_at at = at_item("", "ports", i, "neighbours");
	uint8_t seen[RP_CONF_NEIGHBOURS_MAX][16];

	if (p->neighbours.count > RP_CONF_NEIGHBOURS_MAX)
		report_option(c, RP_CONF_ERROR, at, "more than %u entries", RP_CONF_NEIGHBOURS_MAX);
	for (unsigned k = 0; k < p->neighbours.count && k < RP_CONF_NEIGHBOURS_MAX; k++) {
		const char *text = p->neighbours.items[k];
		uint8_t bytes[16], mac[6];
		struct address a = {0};
		bool six;

		if (rp_conf_neighbour_parse(text, bytes, &six, mac) == 0)
			a = address_of(bytes, six, 0);
		memcpy(seen[k], a.bytes, 16);
		if (!on_link(p, &a))
			report_option(c, RP_CONF_ERROR, at,
				"%s is not in the port's network, expected another host's address",
				text);
		if (mac[0] & 1)
			report_option(c, RP_CONF_ERROR, at,
				"%s has a multicast MAC address, expected a unicast one", text);
		for (unsigned j = 0; j < k; j++)
			if (memcmp(seen[j], a.bytes, 16) == 0)
				report_option(c, RP_CONF_ERROR, at, "%s is listed twice", text);
	}
}

/* Checks that the addresses of port `i` are unicast and unique among all ports. */
static void check_addresses(const struct checker *c, unsigned i)
{
	const struct rp_conf_port *p = &c->conf->ports[i];
	struct address own[RP_CONF_ADDRESSES_MAX + 1], others[RP_CONF_ADDRESSES_MAX];
	unsigned n, m;
	bool has_wide = false;

	addresses_of(p, own, RP_ARRAY_SIZE(own), &n);
	if (n > RP_CONF_ADDRESSES_MAX)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "ipv4"),
			"more than %u addresses", RP_CONF_ADDRESSES_MAX);
	for (unsigned k = 0; k < n; k++) {
		struct conf_at at = at_item("", "ports", i, own[k].six ? "ipv6" : "ipv4");

		has_wide |= !is_link_local(&own[k]);
		if (!is_unicast(&own[k]))
			report_option(c, RP_CONF_ERROR, at, "not a unicast address");
		for (unsigned j = 0; j < k; j++)
			if (memcmp(own[j].bytes, own[k].bytes, 16) == 0)
				report_option(c, RP_CONF_ERROR, at, "an address is listed twice");
		for (unsigned q = 0; q < i; q++) {
			addresses_of(&c->conf->ports[q], others, RP_ARRAY_SIZE(others), &m);
			for (unsigned j = 0; j < m && !is_link_local(&own[k]); j++) {
				if (memcmp(others[j].bytes, own[k].bytes, 16) != 0)
					continue;
				report_option(c, RP_CONF_ERROR, at,
					"ports[%u] has the same address; give each port its own",
					q);
				break;
			}
		}
	}
	if (n > 0 && p->ipv4.count == 0 && !has_wide)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "ipv6"),
			"has only link-local addresses; add an address that the node can advertise to peers");
	if (p->ipv6.count > 0 && p->mtu < 1280)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "mtu"),
			"got %u, expected 1280 or more with ipv6 (RFC 8200)", p->mtu);
}

static void check_bond(const struct checker *c, unsigned i)
{
	const struct rp_conf_port *p = &c->conf->ports[i];
	bool is_bond = strncmp(p->device, "net_bonding", strlen("net_bonding")) == 0;

	if (is_bond && (p->members.count < 2 || p->members.count > BOND_MEMBERS_MAX))
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "members"),
			"the bond %s has %u members; list 2 to %u NICs", p->device,
			p->members.count, BOND_MEMBERS_MAX);
	if (!is_bond && p->members.count > 0)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "members"),
			"only a bond has members; set device to net_bonding%u, or remove them", i);
	if (!is_bond && p->bond_mode != RP_CONF_BOND_ACTIVE_BACKUP)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "bond_mode"),
			"only a bond has a mode; set device to net_bonding%u and list its members",
			i);
	if (is_bond && p->flow_isolation == RP_CONF_TRI_ON)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "flow_isolation"),
			"a bond cannot share its members with the kernel; remove this option");
}

static void check_port(const struct checker *c, unsigned i)
{
	const struct rp_conf_port *p = &c->conf->ports[i];

	if (p->device[0] == '\0')
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "device"),
			"missing, expected a PCI address, a MAC address or a virtual device such as net_memif0,role=server");
	/* An invalid address has been reported already and must not also be reported as missing. */
	if (p->ipv4.count == 0 && p->ipv6.count == 0 &&
		!conf_origin(c->conf, at_item("", "ports", i, "ipv6"))->bad)
		report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "ipv4"),
			"missing, expected an ipv4 or ipv6 address such as 10.0.0.1/24");
	check_bond(c, i);
	check_addresses(c, i);
	check_gateways(c, i);
	check_neighbours(c, i);
	if (p->impair[0])
		report_option(c, RP_CONF_WARNING, at_item("", "ports", i, "impair"),
			"this port loses or delays packets on purpose: %s", p->impair);
	for (unsigned j = 0; j < i; j++) {
		if (p->device[0] && strcmp(p->device, c->conf->ports[j].device) == 0) {
			report_option(c, RP_CONF_ERROR, at_item("", "ports", i, "device"),
				"ports[%u] uses the same device; give each port its own", j);
			break;
		}
	}
}

/*
 * Follows the chain of dead-letter queues, and reports a cycle in which messages would circulate
 * forever.
 */
static void check_dead_letter_cycle(
	const struct checker *c, const struct rp_catalog *catalog, unsigned i)
{
	const char *first = catalog->policies[i].dead_letter;
	struct rp_span queue = rp_span_of(first);

	for (unsigned hops = 0; queue.length > 0 && hops <= catalog->policy_count; hops++) {
		queue = rp_settings_dead_letter(catalog, queue);
		if (!rp_span_is(queue, first))
			continue;
		report_option(c, RP_CONF_ERROR, at_item("queues", "policies", i, "dead_letter"),
			"the dead-letter queues form a cycle through \"%.64s\"; remove one dead_letter option",
			first);
		return;
	}
}

/* Checks that the other options let the node serve the storage that a policy asks for. */
static void check_storage(const struct checker *c, const struct rp_catalog *catalog, unsigned i)
{
	const struct rp_queue_policy *p = &catalog->policies[i];
	char name[RP_NAME_BYTES_MAX + 1];

	if (p->durability == RP_QUEUE_MEMORY) {
		bool stays_in_memory = p->sets_durability || c->conf->data_dir[0] == '\0';

		if (stays_in_memory && (p->copies || p->min_copies))
			report_option(c, RP_CONF_ERROR,
				at_item("queues", "policies", i,
					p->copies ? "copies" : "min_copies"),
				"a memory queue has no copies; set durability to replicated or disk");
	} else if (c->conf->data_dir[0] == '\0') {
		report_option(c, RP_CONF_ERROR, at_item("queues", "policies", i, "durability"),
			"a durable queue needs Raft mode; set data_dir, or set this option to memory");
	} else if (rp_conf_policy_has_local_queue(c->conf, catalog, i, name)) {
		report_option(c, RP_CONF_ERROR, at_item("queues", "policies", i, "durability"),
			"the policy applies to the queue \"%.64s\" under local_prefix, but a durable queue belongs to the whole cluster; change local_prefix, or put a policy with durability: memory for the local queues before this policy",
			name);
	}
}

/* Returns true if `outer` certainly matches every name that the pattern `inner` matches. */
static bool pattern_covers(const char *outer, const char *inner)
{
	/* A '?' would match the character '*', which stands for any number of characters. */
	if (strchr(outer, '?') && strchr(inner, '*'))
		return strcmp(outer, inner) == 0;
	return rp_glob_match(outer, inner, strlen(inner));
}

static bool sets_only_storage(const struct rp_queue_policy *p)
{
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		bool is_storage = i == RP_FIELD_durability || i == RP_FIELD_copies ||
				  i == RP_FIELD_min_copies;

		if (!is_storage && rp_queue_field_is_set(&rp_queue_fields[i], p))
			return false;
	}
	return true;
}

/*
 * Warns about a policy whose settings never apply, because an earlier one matches all its queues.
 */
static void check_hidden(const struct checker *c, const struct rp_catalog *catalog, unsigned i)
{
	const struct rp_queue_policy *p = &catalog->policies[i];

	for (const struct rp_queue_policy *earlier = catalog->policies; earlier < p; earlier++) {
		bool supplies_storage = p->sets_durability && !earlier->sets_durability;

		if (!pattern_covers(earlier->match, p->match))
			continue;
		if (supplies_storage && sets_only_storage(p))
			continue;
		report_option(c, RP_CONF_WARNING, at_item("queues", "policies", i, "match"),
			"this entry never applies%s, because the earlier entry \"%.64s\" matches all its queues; move this entry before that one",
			supplies_storage ? " beyond its durability and copies" : "",
			earlier->match);
		return;
	}
}

static void check_policy(const struct checker *c, const struct rp_catalog *catalog, unsigned i)
{
	const struct rp_queue_policy *p = &catalog->policies[i];
	char error[RP_FIELD_ERROR_BYTES];

	if (p->match[0] == '\0')
		report_option(c, RP_CONF_ERROR, at_item("queues", "policies", i, "match"),
			"missing, expected a pattern of queue names such as jobs-*");
	else
		check_hidden(c, catalog, i);
	for (unsigned field = 0; field < RP_FIELD_COUNT; field++) {
		const struct rp_queue_field *f = &rp_queue_fields[field];

		if (!rp_queue_field_check(f, p, error))
			report_option(c, RP_CONF_ERROR, at_item("queues", "policies", i, f->name),
				"%s", error);
	}
	check_storage(c, catalog, i);
	check_dead_letter_cycle(c, catalog, i);
}

/* Checks the policies as the only layer of a catalog, because the definitions are not known yet. */
static void check_policies(const struct checker *c)
{
	struct rp_catalog catalog = {0};

	rp_catalog_set_cluster_version(&catalog, RP_CLUSTER_VERSION_MAX, /* has_raft= */ false);
	rp_conf_set_policies(c->conf, &catalog);
	for (unsigned i = 0; i < catalog.policy_count; i++)
		check_policy(c, &catalog, i);
	rp_catalog_fini(&catalog);
}

static void check_store(const struct checker *c)
{
	if (c->conf->store.url[0] && c->conf->store.twin == 0)
		report_option(c, RP_CONF_ERROR, at_option("store", "url"),
			"Redis serves only the rmb bus; set store.twin, or remove this option and use durable queues to keep messages across restarts");
	if (c->conf->store.url[0] == '\0' && c->conf->store.twin != 0)
		report_option(c, RP_CONF_ERROR, at_option("store", "twin"),
			"an rmb twin needs the Redis server of this host's programs; set store.url");
}

static void check_routes(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;

	for (unsigned i = 0; i < conf->tcp.routes_count; i++) {
		const struct rp_conf_route *r = &conf->tcp.routes[i];
		uint8_t address[16], bits;
		bool six;

		if (rp_conf_ipnet_parse(r->peers, address, &six, &bits) != 0)
			report_option(c, RP_CONF_ERROR, at_item("tcp", "routes", i, "peers"),
				"got \"%.64s\", expected address/prefix length such as 10.0.0.0/8",
				r->peers);
	}
}

const char *rp_conf_peer_fault(const struct rp_conf *conf, const struct rp_conf_endpoint *peer)
{
	if (peer->tls && conf->tls.peer_ca_file[0] == '\0')
		return "the peer's URL is https, but no CA verifies its certificate; set tls.peer_ca_file";
	if (!peer->tls && conf->links.tls)
		return "links.tls is on, but the peer's URL is plaintext and would expose keys and messages; use an https URL";
	return NULL;
}

static bool is_set(const struct checker *c, struct conf_at at)
{
	return conf_origin(c->conf, at)->kind != CONF_FROM_DEFAULT;
}

static bool has_https_url(const struct rp_conf_list *list)
{
	for (unsigned i = 0; i < list->count; i++) {
		if (strcasestr(list->items[i], "https://"))
			return true;
	}
	return false;
}

bool rp_conf_has_https_peers(const struct rp_conf *conf)
{
	if (conf->data_dir[0] != '\0' && has_https_url(&conf->listen_peer_urls))
		return true;
	return has_https_url(&conf->initial_cluster) ||
	       has_https_url(&conf->initial_advertise_peer_urls);
}

static void check_peer_tls(
	const struct checker *c, const struct rp_conf_endpoint *peers, unsigned count)
{
	struct conf_at urls = at_option("", "initial_advertise_peer_urls");
	const struct rp_conf *conf = c->conf;
	unsigned https = 0;

	for (unsigned i = 0; i < count; i++) {
		const char *fault = rp_conf_peer_fault(conf, &peers[i]);
		char address[300];

		https += peers[i].tls;
		rp_conf_endpoint_format(&peers[i], address, sizeof(address));
		if (fault)
			report_option(c, RP_CONF_ERROR, urls, "%s: %s", address, fault);
	}
	if (conf->links.tls || conf->tls.peer_ca_file[0] == '\0')
		return;
	if (https < count)
		report_option(c, RP_CONF_WARNING, urls,
			"tls.peer_ca_file is set, but %u of %u peer URLs are plaintext; use https URLs",
			count - https, count);
}

bool rp_conf_needs_stored_auth(const struct rp_conf *conf)
{
	return !conf->auth.required && !conf->auth.allow_unauthenticated;
}

static void check_auth(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;
	bool has_password = conf->auth.root_password_file[0] != '\0';

	if (rp_conf_needs_stored_auth(conf) && conf->data_dir[0] == '\0')
		report_option(c, RP_CONF_ERROR, at_option("auth", "allow_unauthenticated"),
			RP_CONF_TEXT_OPEN);
	if (conf->auth.required && !has_password && !conf->edge)
		report_option(c, RP_CONF_ERROR, at_option("auth", "required"),
			"nobody could log in; set auth.root_password_file");
	if (!conf->auth.required && has_password)
		report_option(c, RP_CONF_ERROR, at_option("auth", "root_password_file"),
			"the node would start with authentication off; set auth.required, or remove this option");
	if (conf->auth.required && rp_conf_is_clustered(conf) && conf->links.secret_file[0] == '\0')
		report_option(c, RP_CONF_ERROR, at_option("auth", "required"),
			"without a cluster secret, a stranger could join as a peer and add users; set links.secret_file");
	if (conf->admin_socket[0] == '@')
		report_option(c, RP_CONF_ERROR, at_option("", "admin_socket"),
			"an abstract socket has no file permissions, so every local account could use it; give a file path");
}

static void check_links(const struct checker *c)
{
	struct rp_conf_endpoint peers[RP_PEERS_MAX + 1];
	unsigned count = rp_conf_peers(c->conf, peers, RP_PEERS_MAX + 1);
	const struct rp_conf *conf = c->conf;

	if (count > conf->limits.peers)
		report_option(c, RP_CONF_ERROR, at_option("", "initial_advertise_peer_urls"),
			"%u peers, expected at most limits.peers = %u", count, conf->limits.peers);
	else if (conf->links.per_peer != RP_CONF_AUTO_U32 &&
		 count * conf->links.per_peer > RP_PEERS_MAX)
		report_option(c, RP_CONF_ERROR, at_option("links", "per_peer"),
			"%u links to each of %u peers make %u links, expected at most %u",
			conf->links.per_peer, count, count * conf->links.per_peer, RP_PEERS_MAX);
	if (conf->links.dead_after_ms < 2 * conf->links.heartbeat_ms)
		report_option(c, RP_CONF_ERROR, at_option("links", "dead_after_ms"),
			"%u, expected at least twice links.heartbeat_ms = %u",
			conf->links.dead_after_ms, conf->links.heartbeat_ms);
	if (conf->links.transport == RP_CONF_TRANSPORT_TCP && conf->ports_count == 0)
		report_option(c, RP_CONF_ERROR, at_option("links", "transport"),
			"tcp needs a DPDK port; add one to ports, or set the transport to ktcp");
	if (conf->links.previous_secret_file[0] && conf->links.secret_file[0] == '\0')
		report_option(c, RP_CONF_ERROR, at_option("links", "previous_secret_file"),
			"needs links.secret_file; set that option, or remove this one");
	if (conf->links.tls && (!conf->tls.peer_cert_file[0] || !conf->tls.peer_key_file[0] ||
				       !conf->tls.peer_ca_file[0]))
		report_option(c, RP_CONF_ERROR, at_option("links", "tls"),
			"TLS needs certificates; set tls.peer_cert_file, tls.peer_key_file and tls.peer_ca_file");
	/* No default would do, because a rolling restart cannot change the option. */
	if (rp_conf_has_https_peers(conf) && !is_set(c, at_option("links", "tls")))
		report_option(c, RP_CONF_ERROR, at_option("links", "tls"),
			"missing, and https peer URLs alone leave the messages in plaintext; set true on all nodes at once to encrypt them, or false to join nodes that run without the option");
	check_peer_tls(c, peers, count);
	if (count > 0 && conf->cluster[0] == '\0')
		report_option(c, RP_CONF_WARNING, at_option("", "cluster"),
			"no cluster UUID is set, so the node runs standalone and ignores its %u peers; set the same UUID on every node",
			count);
}

static void check_tls(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;
	const struct rp_conf_tls *t = &conf->tls;

	if ((t->cert_file[0] == '\0') != (t->key_file[0] == '\0'))
		report_option(c, RP_CONF_ERROR,
			at_option("tls", t->cert_file[0] ? "key_file" : "cert_file"),
			"missing, expected cert_file and key_file together");
	if ((t->peer_cert_file[0] == '\0') != (t->peer_key_file[0] == '\0'))
		report_option(c, RP_CONF_ERROR,
			at_option("tls", t->peer_cert_file[0] ? "peer_key_file" : "peer_cert_file"),
			"missing, expected peer_cert_file and peer_key_file together");
	if (t->client_cert_auth && t->ca_file[0] == '\0')
		report_option(c, RP_CONF_ERROR, at_option("tls", "ca_file"),
			"missing, but tls.client_cert_auth needs a CA to verify client certificates");
	for (unsigned i = 0; i < conf->listen_client_urls.count; i++) {
		struct rp_conf_endpoint e;

		if (rp_conf_endpoint_parse(conf->listen_client_urls.items[i], 2379, &e) == 0 &&
			e.tls && t->cert_file[0] == '\0')
			report_option(c, RP_CONF_ERROR, at_option("", "listen_client_urls"),
				"%s needs a certificate, expected tls.cert_file and tls.key_file",
				conf->listen_client_urls.items[i]);
	}
}

static void check_advertise(const struct checker *c)
{
	const struct rp_conf_list *urls = &c->conf->advertise_client_urls;
	struct conf_at at = at_option("", "advertise_client_urls");
	size_t length = 0;

	for (unsigned i = 0; i < urls->count; i++) {
		struct rp_conf_endpoint e;

		if (rp_conf_endpoint_parse(urls->items[i], 2379, &e) != 0)
			continue;
		if (rp_conf_endpoint_is_wildcard(&e))
			report_option(c, RP_CONF_ERROR, at,
				"%s is a wildcard address, which nobody can connect to; give an address or a name of this host",
				urls->items[i]);
		length += (size_t)rp_conf_endpoint_format(&e, NULL, 0) + sizeof("https://");
	}
	if (length > RP_CONF_ADVERTISE_BYTES_MAX)
		report_option(c, RP_CONF_ERROR, at,
			"the URLs are longer than %u bytes together; list fewer",
			RP_CONF_ADVERTISE_BYTES_MAX);
}

static bool has_address(const struct rp_conf_list *networks, const uint8_t address[16], bool six)
{
	for (unsigned i = 0; i < networks->count; i++) {
		uint8_t own[16], prefix_bits;
		bool own_six;

		if (rp_conf_ipnet_parse(networks->items[i], own, &own_six, &prefix_bits) == 0 &&
			own_six == six && memcmp(own, address, six ? 16 : 4) == 0)
			return true;
	}
	return false;
}

int rp_conf_endpoint_port(const struct rp_conf *conf, const struct rp_conf_endpoint *e)
{
	uint8_t address[16];
	bool six;

	if (rp_conf_ip_parse(e->host, address, &six) != 0)
		return RP_CONF_KERNEL;
	for (unsigned i = 0; i < conf->ports_count; i++) {
		if (has_address(six ? &conf->ports[i].ipv6 : &conf->ports[i].ipv4, address, six))
			return (int)i;
	}
	return RP_CONF_KERNEL;
}

unsigned rp_conf_nats_addresses_on(const struct rp_conf *conf, int port)
{
	struct rp_conf_endpoints all;
	unsigned count = 0;

	rp_conf_endpoints_parse(conf->nats.listen, &all);
	for (unsigned i = 0; i < all.count; i++) {
		if (rp_conf_endpoint_port(conf, &all.items[i]) == port)
			count++;
	}
	return count;
}

bool rp_conf_has_https_client_url(const struct rp_conf *conf)
{
	const struct rp_conf_list *urls = &conf->listen_client_urls;
	struct rp_conf_endpoint e;

	for (unsigned i = 0; i < urls->count; i++)
		if (rp_conf_endpoint_parse(urls->items[i], 2379, &e) == 0 && e.tls)
			return true;
	return false;
}

/* Returns the port of the first client URL that is not a unix socket, or 0. */
static uint16_t first_client_port(const struct rp_conf *conf)
{
	const struct rp_conf_list *urls = &conf->listen_client_urls;
	struct rp_conf_endpoint e;

	for (unsigned i = 0; i < urls->count; i++)
		if (rp_conf_endpoint_parse(urls->items[i], 2379, &e) == 0 && !e.is_unix)
			return e.port;
	return 0;
}

bool rp_conf_data_dir_is_default(const struct rp_conf *conf)
{
	return conf_origin(conf, at_option("", "data_dir"))->kind == CONF_FROM_DEFAULT;
}

bool rp_conf_nats_is_default(const struct rp_conf *conf)
{
	const struct conf_at at = at_option("nats", "listen");

	if (conf_origin(conf, at)->kind != CONF_FROM_DEFAULT)
		return false;
	/* An address from --default-nats-listen is served as a configured address is. */
	return conf->nats.listen[0] == '\0' || strcmp(conf->nats.listen, at.entry->text) == 0;
}

void rp_conf_nats_withdraw(struct rp_conf *conf)
{
	conf->nats.listen = "";
	conf_origin(conf, at_option("nats", "listen"))->withdrawn = true;
}

/* DCTCP needs ECN, so an explicit choice of DCTCP turns ECN on, unless links.ecn is set too. */
static void derive_ecn(struct rp_conf *conf)
{
	if (conf_origin(conf, at_option("links", "ecn"))->kind != CONF_FROM_DEFAULT)
		return;
	if (conf_origin(conf, at_option("links", "congestion"))->kind != CONF_FROM_DEFAULT)
		conf->links.ecn = conf->links.congestion == RP_CONF_CONGESTION_DCTCP;
	for (unsigned i = 0; i < conf->tcp.routes_count; i++) {
		struct rp_conf_route *r = &conf->tcp.routes[i];

		if (r->congestion == RP_CONF_ROUTE_CONGESTION_DCTCP &&
			r->ecn == RP_CONF_ROUTE_ECN_AUTO)
			r->ecn = RP_CONF_ROUTE_ECN_INSIST;
	}
}

/* Returns the data directory of a node whose file and flags name none. */
static const char *default_data_dir(struct rp_conf *conf, bool embedded)
{
	uint16_t port = first_client_port(conf);
	char name[32];

	/* A cluster UUID selects broadcast mode, which --default-data-dir must not override. */
	if (conf->cluster[0] != '\0')
		return "";
	if (conf_origin(conf, at_option("", "data_dir"))->has_default_flag)
		return conf->data_dir;
	/* Only broadcast mode lists the URLs of other nodes in this option. */
	if (embedded || conf->initial_advertise_peer_urls.count > 1)
		return "";
	/*
	 * A member that starts in another folder would forget its votes, so a check refuses this.
	 */
	if (conf->initial_cluster.count > 0)
		return "";
	if (port == 0)
		return "ringpost.data";
	/* The port keeps the nodes of one folder apart. */
	snprintf(name, sizeof(name), "ringpost-%u.data", port);
	return conf_text_copy(conf->memory, name, strlen(name));
}

void conf_derive_defaults(struct rp_conf *conf, bool embedded)
{
	if (rp_conf_data_dir_is_default(conf))
		conf->data_dir = default_data_dir(conf, embedded);
	if (conf->edge && conf_origin(conf, at_option("", "name"))->kind == CONF_FROM_DEFAULT) {
		char host[128] = "";

		gethostname(host, sizeof(host) - 1);
		conf->name = conf_text_copy(conf->memory, host, strlen(host));
	}
	/*
	 * A node that is guarded by the permissions of its socket files must not open a TCP port.
	 */
	if (conf_origin(conf, at_option("nats", "listen"))->kind == CONF_FROM_DEFAULT &&
		(embedded || first_client_port(conf) == 0))
		conf->nats.listen = "";
	if (conf_origin(conf, at_option("nats", "tls"))->kind == CONF_FROM_DEFAULT)
		conf->nats.tls = conf->nats.listen[0] != '\0' && rp_conf_has_https_client_url(conf);
	derive_ecn(conf);
}

uint64_t rp_conf_nats_clients_in_memory(const struct rp_conf *conf)
{
	/* An idle client with a requester and a worker takes less than this. */
	const uint64_t plain_bytes = 6 << 10, tls_bytes = 25 << 10;

	return conf->nats.memory_bytes / 2 / (conf->nats.tls ? tls_bytes : plain_bytes);
}

/* Reports a limit on NATS connections that is set but cannot be reached. */
static void check_nats_limits(const struct checker *c)
{
	const struct rp_conf_nats *nats = &c->conf->nats;
	struct conf_at all = at_option("nats", "connections");
	struct conf_at per_address = at_option("nats", "connections_per_address");
	uint64_t in_memory = rp_conf_nats_clients_in_memory(c->conf);

	if (is_set(c, all) && nats->connections > in_memory)
		report_option(c, RP_CONF_WARNING, all,
			"only %u clients can log in, because idle clients may take only half of nats.memory_bytes; raise nats.memory_bytes",
			(unsigned)in_memory);
	if (is_set(c, per_address) && nats->connections_per_address > nats->connections)
		report_option(c, RP_CONF_WARNING, per_address,
			"has no effect, because nats.connections admits only %u clients in all; raise nats.connections",
			nats->connections);
}

/* Returns true if an address of a list equals an earlier address. */
static bool is_repeated(const struct rp_conf_endpoints *all, const struct rp_conf_endpoint *e)
{
	for (const struct rp_conf_endpoint *earlier = all->items; earlier < e; earlier++) {
		if (earlier->port == e->port && strcmp(earlier->host, e->host) == 0)
			return true;
	}
	return false;
}

static void check_nats_addresses(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;
	struct conf_at at = at_option("nats", "listen");
	struct rp_conf_endpoints all;

	rp_conf_endpoints_parse(conf->nats.listen, &all);
	for (const struct rp_conf_endpoint *e = all.items; e < all.items + all.count; e++) {
		bool is_on_port = rp_conf_endpoint_port(conf, e) != RP_CONF_KERNEL;

		if (e->is_unix || e->tls)
			report_option(c, RP_CONF_ERROR, at,
				"%s, expected host:port; for TLS, set nats.tls", conf->nats.listen);
		if (is_on_port && e->port == conf->links.listen)
			report_option(c, RP_CONF_ERROR, at,
				"links use port %u on the same address; choose another port",
				e->port);
		if (is_repeated(&all, e))
			report_option(c, RP_CONF_ERROR, at,
				"port %u of %s is listed twice; remove one", e->port, e->host);
	}
	if (conf->nats.port_advertise[0] != '\0' &&
		rp_conf_nats_addresses_on(conf, RP_CONF_KERNEL) == all.count)
		report_option(c, RP_CONF_ERROR, at_option("nats", "port_advertise"),
			"nats.listen has no address of a DPDK port; add the port to `ports` and its IP address to nats.listen, or remove this option");
}

static void check_nats_advertised(const struct checker *c, const char *option, const char *address)
{
	struct rp_conf_endpoint e;

	if (address[0] == '\0' || rp_conf_endpoint_parse(address, 0, &e) != 0)
		return;
	if (e.is_unix || rp_conf_endpoint_is_wildcard(&e) ||
		strlen(e.host) > RP_CONF_NATS_HOST_BYTES_MAX)
		report_option(c, RP_CONF_ERROR, at_option("nats", option),
			"clients cannot connect to %s; give an address or a name of this host, of at most %d bytes",
			address, RP_CONF_NATS_HOST_BYTES_MAX);
}

static void check_nats(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;
	const struct rp_conf_nats *nats = &conf->nats;
	size_t pattern_bytes = 0;

	for (unsigned i = 0; i < nats->as_workqueue.count; i++)
		pattern_bytes += strlen(nats->as_workqueue.items[i]) + 1;
	if (pattern_bytes >= RP_CONF_NATS_PATTERNS_BYTES)
		report_option(c, RP_CONF_ERROR, at_option("nats", "as_workqueue"),
			"the patterns must have less than %d bytes in all; use wildcards",
			RP_CONF_NATS_PATTERNS_BYTES);
	check_nats_limits(c);
	if (conf_origin(conf, at_option("nats", "listen"))->withdrawn)
		return;
	if (nats->listen[0] == '\0' && (nats->tls || nats->advertise[0] != '\0'))
		report_option(c, RP_CONF_ERROR, at_option("nats", "listen"),
			"missing, so nats.tls and nats.advertise have no effect; set an address or remove those options");
	else if (nats->advertise[0] != '\0' && rp_conf_nats_is_default(conf))
		report_option(c, RP_CONF_ERROR, at_option("nats", "listen"),
			"the default serves only this host, but nats.advertise is set; set the address to listen on");
	check_nats_addresses(c);
	check_nats_advertised(c, "advertise", nats->advertise);
	check_nats_advertised(c, "port_advertise", nats->port_advertise);
	/* For an https client URL, check_tls() has reported the missing certificate. */
	if (nats->tls && conf->tls.cert_file[0] == '\0' && !rp_conf_has_https_client_url(conf))
		report_option(c, RP_CONF_ERROR, at_option("nats", "tls"),
			"TLS needs a certificate; set tls.cert_file and tls.key_file");
	if (nats->listen[0] != '\0' && !nats->tls && rp_conf_has_https_client_url(conf))
		report_option(c, RP_CONF_WARNING, at_option("nats", "tls"),
			"a client URL is https, but NATS clients send passwords and messages in plaintext and need no certificate; remove the option to require TLS");
}

/* Reports the options of Raft mode that a node without data_dir would ignore. */
static void check_without_data_dir(const struct checker *c)
{
	static const char *const names[][2] = {{"", "listen_peer_urls"},
		{"", "initial_cluster_state"}, {"", "initial_cluster_token"},
		{"", "force_new_cluster"}, {"", "restore_accept_loss"},
		{"", "restore_without_messages"}, {"", "heartbeat_interval"},
		{"", "snapshot_count"}, {"", "rack"}, {"queues", "durable_max"},
		{"queues", "disk_reserve_bytes"}, {"queues", "rebalance_s"},
		{"queues", "stop_wait_s"}, {"queues", "refill_bytes_per_s"},
		{"kv", "compaction_min_bytes"}};

	/* Ignoring this option would start several unrelated nodes that all look healthy. */
	if (c->conf->initial_cluster.count > 0)
		report_option(c, RP_CONF_ERROR, at_option("", "initial_cluster"),
			"a Raft cluster needs a directory for its log; set data_dir");
	for (size_t i = 0; i < RP_ARRAY_SIZE(names); i++)
		if (is_set(c, at_option(names[i][0], names[i][1])))
			report_option(c, RP_CONF_WARNING, at_option(names[i][0], names[i][1]),
				"ignored, because only Raft mode uses this option; set data_dir, or remove the option");
}

static void check_peer_listeners(const struct checker *c)
{
	struct rp_conf *conf = c->conf;
	struct rp_conf_endpoint e;

	for (unsigned i = 0; rp_conf_peer_listener(conf, i, &e); i++) {
		const char *fault = rp_conf_peer_fault(conf, &e);

		if (e.is_unix)
			fault = "a unix socket cannot serve other members; give host:port";
		if (e.tls && conf->tls.peer_cert_file[0] == '\0')
			fault = "an https URL needs a certificate; set tls.peer_cert_file and tls.peer_key_file";
		if (fault)
			report_option(
				c, RP_CONF_ERROR, at_option("", "listen_peer_urls"), "%s", fault);
		/* Members on one host then need no option beyond etcd's options. */
		if (i == 0 && !is_set(c, at_option("links", "listen")) &&
			e.port + LINK_PORT_OFFSET <= UINT16_MAX)
			conf->links.listen = (uint16_t)(e.port + LINK_PORT_OFFSET);
	}
}

static void check_raft(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;
	struct rp_conf_members members;
	const char *fault = rp_conf_members(conf, &members);

	for (unsigned i = 0; !fault && i < members.count; i++) {
		struct rp_conf_endpoint e;

		if (i != members.own && rp_conf_member_endpoint(members.at[i].urls, &e) == 0)
			fault = rp_conf_peer_fault(conf, &e);
	}
	if (fault)
		report_option(c, RP_CONF_ERROR, at_option("", "initial_cluster"), "%s", fault);
	if (conf->cluster[0] != '\0')
		report_option(c, RP_CONF_ERROR, at_option("", "cluster"),
			"with data_dir, the members derive the cluster's id; remove the option, and set initial_cluster");
	if (conf->node[0] != '\0' && conf->initial_cluster.count > 0)
		report_option(c, RP_CONF_ERROR, at_option("", "node"),
			"with initial_cluster, the members derive each other's ids; remove the option");
	if (strcasecmp(conf->initial_cluster_state, "new") != 0 &&
		strcasecmp(conf->initial_cluster_state, "existing") != 0)
		report_option(c, RP_CONF_ERROR, at_option("", "initial_cluster_state"),
			"got \"%.64s\", expected new or existing", conf->initial_cluster_state);
	if (conf->election_timeout < 5 * conf->heartbeat_interval)
		report_option(c, RP_CONF_ERROR, at_option("", "election_timeout"),
			"%u, expected at least five times heartbeat_interval = %u",
			conf->election_timeout, conf->heartbeat_interval);
	if (conf->max_request_bytes > RAFT_REQUEST_BYTES_MAX)
		report_option(c, RP_CONF_ERROR, at_option("", "max_request_bytes"),
			"with data_dir, expected at most 32 MiB");
	check_peer_listeners(c);
}

static void check_edge(const struct checker *c)
{
	const struct rp_conf *conf = c->conf;
	struct rp_conf_members members;
	bool is_list_valid = rp_conf_members(conf, &members) == NULL;
	const char *fault = NULL;

	if (conf->data_dir[0] == '\0')
		fault = "only a Raft cluster has edge nodes; set data_dir and initial_cluster, or remove the option";
	else if (is_list_valid && members.count == 1)
		fault = "an edge node cannot found a cluster; list the permanent members in initial_cluster";
	else if (conf->links.secret_file[0] == '\0')
		fault = "an edge node needs the cluster's secret to join; set links.secret_file on all nodes";
	if (fault)
		report_option(c, RP_CONF_ERROR, at_option("", "edge"), "%s", fault);
}

/* A file outlives the one start that the option is meant for, so only the flag is obeyed. */
static void ignore_force_in_file(const struct checker *c)
{
	struct conf_at at = at_option("", "force_new_cluster");

	if (!c->conf->force_new_cluster || conf_origin(c->conf, at)->kind != CONF_FROM_FILE)
		return;
	report_option(c, RP_CONF_WARNING, at, CONF_TEXT_FORCE_IS_COMMAND);
	c->conf->force_new_cluster = false;
}

static uint64_t stored_message_bytes(const struct rp_conf *conf)
{
	return conf->limits.message_bytes +
	       RP_MIN(conf->limits.message_bytes, MESSAGE_EXTRA_BYTES_MAX);
}

void conf_fit_message_bytes(struct rp_conf *conf, struct rp_conf_report *report)
{
	conf_derive_message_bytes(conf);
	if (stored_message_bytes(conf) > conf->limits.queue_bytes)
		conf_lower_message_bytes(conf, "limits.queue_bytes", report);
	if (conf->limits.message_bytes > conf->limits.queue_memory_bytes / 2)
		conf_lower_message_bytes(conf, "limits.queue_memory_bytes", report);
}

static void check_message_bytes(const struct checker *c)
{
	struct rp_conf *conf = c->conf;
	/* A durable publish is charged twice until its commit, and the node keeps a reserve. */
	uint64_t durable_bytes = 3 * conf->limits.message_bytes;

	if (stored_message_bytes(conf) > conf->limits.queue_bytes)
		report_option(c, RP_CONF_ERROR, at_option("limits", "queue_bytes"),
			"%llu bytes, expected at least %llu bytes for one message with its key and headers; raise the option, or lower limits.message_bytes",
			(unsigned long long)conf->limits.queue_bytes,
			(unsigned long long)stored_message_bytes(conf));
	if (conf->limits.message_bytes > conf->limits.queue_memory_bytes / 2)
		report_option(c, RP_CONF_ERROR, at_option("limits", "queue_memory_bytes"),
			"%llu bytes, expected at least the size of two messages, %llu bytes",
			(unsigned long long)conf->limits.queue_memory_bytes,
			2 * (unsigned long long)conf->limits.message_bytes);
	else if (conf->data_dir[0] != '\0' && durable_bytes > conf->limits.queue_memory_bytes)
		report_option(c, RP_CONF_WARNING, at_option("limits", "queue_memory_bytes"),
			"a durable queue may refuse the largest messages; raise the option to the size of three messages, %llu bytes, or lower limits.message_bytes",
			(unsigned long long)durable_bytes);
}

void conf_check(struct rp_conf *conf, struct rp_conf_report *report)
{
	const struct checker c = {conf, report};
	uint8_t uuid[RP_UUID_BYTES];

	if (rp_conf_uuid_parse(conf->node, uuid) == 0 && rp_conf_uuid_id(uuid) == 0)
		report_option(&c, RP_CONF_ERROR, at_option("", "node"),
			"the two halves of the UUID are equal, which gives the invalid node id 0; choose another UUID");
	/* Only the peers in a cluster recognize a node by its id. */
	if (conf->node[0] == '\0' && conf->data_dir[0] == '\0' && conf->cluster[0] != '\0')
		report_option(&c, RP_CONF_WARNING, at_option("", "node"),
			"no UUID is set, so the node gets a new id at each start; set a UUID to keep its identity across restarts");
	ignore_force_in_file(&c);
	if (conf->edge)
		check_edge(&c);
	if (conf->data_dir[0] != '\0')
		check_raft(&c);
	else
		check_without_data_dir(&c);
	if (conf->listen_client_urls.count == 0)
		report_option(&c, RP_CONF_ERROR, at_option("", "listen_client_urls"),
			"empty, expected at least one host:port");
	for (unsigned i = 0; i < conf->ports_count; i++)
		check_port(&c, i);
	check_advertise(&c);
	check_policies(&c);
	check_routes(&c);
	check_links(&c);
	check_tls(&c);
	check_auth(&c);
	check_nats(&c);
	check_store(&c);
	check_message_bytes(&c);
	if (conf->keepalive.timeout_s != 0 &&
		conf->keepalive.timeout_s < conf->keepalive.idle_s + 2)
		report_option(&c, RP_CONF_ERROR, at_option("keepalive", "timeout_s"),
			"%u leaves no time for probes, expected 0 or at least keepalive.idle_s + 2 = %u",
			conf->keepalive.timeout_s, conf->keepalive.idle_s + 2);
	if (conf->watch_progress_notify_interval > 0 &&
		conf->watch_progress_notify_interval < RP_CONF_PROGRESS_MIN_NS)
		report_option(&c, RP_CONF_WARNING, at_option("", "watch_progress_notify_interval"),
			"the interval is below the minimum, so the node uses 100ms; give a longer interval with its unit, such as 5s");
}
