/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Detects the health conditions that health.h lists. Each check reports the faults that exist now.
 * A fault becomes an active condition when consecutive checks have reported the fault for
 * health.grace_ms.
 */

#include <arpa/inet.h>
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <base/util/log.h>
#include <base/util/node_name.h>
#include <cluster/raft/clocks.h>
#include <node/admin/admin.h>
#include <node/control/monitor/health.h>
#include <node/control/cluster/link_reason.h>
#include <node/control/raft/raft.h>
#include <api/gateway/health.h>

/* The message memory counts as nearly full above this level. Refusals begin at 87.5 %. */
#define MEMORY_LOW_PERCENT 75

/* A link is reported as full for this long after it has last made a job or a message fail. */
#define FULL_LINK_NS (60 * RP_NS_PER_S)

static const struct rp_api_condition kinds[] = {
#define X(name, fails, description) {#name, description, fails},
	CONTROL_CONDITIONS(X)
#undef X
};

enum fault_state {
	FAULT_NONE,
	FAULT_PENDING, /**< the fault has not lasted for health.grace_ms yet */
	FAULT_ACTIVE,
};

/** The state of one health condition for one object, such as a port or a peer. */
struct fault {
	struct rp_list link;
	enum control_condition_kind kind;
	uint32_t object; /**< the index of a port or an address, a peer's id, or 0 for the node */
	enum fault_state state;
	bool seen; /**< the current check has found the fault */
	uint64_t since_ns;
	char message[800];
	/* As in struct rp_admin_condition. */
	uint64_t lost_peer;
	int port;
};

/*
 * The addresses of the ports, as one shard sees them. Another host's claim of an address can arrive
 * on any shard that polls a port.
 */
struct address_check {
	struct rp_datapath_snapshot snapshot;
	struct rp_datapath_address_view filling[RP_DATAPATH_ADDRESSES_MAX];
	bool snapshot_open;
	/** The result of the last snapshot. All shards list the addresses in the same order. */
	struct rp_datapath_address_view addresses[RP_DATAPATH_ADDRESSES_MAX];
	uint32_t address_count;
};

struct control_health {
	struct control_env *env;

	struct rp_list faults;
	uint32_t active[CONTROL_CONDITION_COUNT];
	struct rp_api_condition active_kinds[CONTROL_CONDITION_COUNT];
	uint32_t active_kind_count;
	bool fails_readiness;
	uint64_t duplicate_ns;	   /**< when another node last had this node's id, or 0 */
	struct rp_stutter stutter; /**< the stalls of the control thread */
	struct rp_loop_timer stutter_timer;

	/*
	 * The link shard fills this snapshot, which leaves out the queues and is therefore cheap.
	 */
	struct rp_datapath_snapshot snapshot;
	struct rp_datapath_peer_view links[RP_PEERS_MAX];
	bool snapshot_open;
	/** The bundles in the last snapshot. The shard may be writing to `links`. */
	struct rp_link_info bundles[RP_PEERS_MAX];
	uint32_t bundle_count;
	struct rp_queue_budget memory;	      /**< the message memory in the last snapshot */
	uint64_t snapshot_ns;		      /**< the shard's time in the last snapshot */
	struct address_check *address_checks; /**< one for each shard that polls a port */
};

/* ---- detection ---- */

/* Records that a fault exists now. Returns the fault, to which the caller may add details. */
__attribute__((format(printf, 4, 5))) static struct fault *report(struct control_health *h,
	enum control_condition_kind kind, uint32_t object, const char *format, ...)
{
	struct fault *f = NULL;
	struct rp_list *n;
	va_list args;

	rp_list_foreach (n, &h->faults) {
		struct fault *known = rp_list_entry(n, struct fault, link);

		if (known->kind == kind && known->object == object)
			f = known;
	}
	if (!f) {
		f = rp_zalloc(sizeof(*f));
		f->kind = kind;
		f->object = object;
		f->since_ns = rp_loop_now_ns(h->env->loop);
		rp_list_push_back(&h->faults, &f->link);
	}
	f->seen = true;
	f->lost_peer = 0;
	f->port = kind == CONTROL_CONDITION_port_down ? (int)object : -1;
	va_start(args, format);
	vsnprintf(f->message, sizeof(f->message), format, args);
	va_end(args);
	/* A message may quote the error text of a remote host. */
	for (char *c = f->message; *c; c++)
		if (*c < ' ' || *c > '~')
			*c = '?';
	return f;
}

static void check_ports(struct control_health *h)
{
	for (uint32_t i = 0; i < h->env->config.port_count; i++) {
		struct rp_port_info info;

		rp_port_info(h->env->config.ports[i], &info);
		if (!info.link_up)
			report(h, CONTROL_CONDITION_port_down, i,
				"the link of port %u (%.100s) is down; check the cable, the switch "
				"and the other end",
				i, h->env->conf->ports[i].device);
		else if (info.members_up < info.members)
			report(h, CONTROL_CONDITION_port_down, i,
				"only %u of the %u members of port %u (%.100s) are up; check their "
				"cables and the switch",
				info.members_up, info.members, i, h->env->conf->ports[i].device);
		else if (info.is_refusing)
			report(h, CONTROL_CONDITION_port_down, i,
				"the driver of port %u (%.100s) refuses frames; check the switch for "
				"pause frames, or set `chains: false` in a copy of the driver file and "
				"name that copy in ports[].driver_config",
				i, h->env->conf->ports[i].device);
	}
}

static void report_address(
	struct control_health *h, uint32_t index, const struct rp_datapath_address_view *v)
{
	const uint8_t *mac = v->info.conflict_mac;
	bool four = rp_ip_is4(&v->info.ip);
	char ip[INET6_ADDRSTRLEN];

	inet_ntop(four ? AF_INET : AF_INET6, v->info.ip.b + (four ? 12 : 0), ip, sizeof(ip));
	report(h, CONTROL_CONDITION_duplicate_address, index,
		"the host with MAC address %02x:%02x:%02x:%02x:%02x:%02x also uses the address %s of "
		"port %u (%.100s), so %s; give that host or this port another address%s",
		mac[0], mac[1], mac[2], mac[3], mac[4], mac[5], ip, v->port,
		h->env->conf->ports[v->port].device,
		v->info.disabled ? "the port has disabled the address"
				 : "traffic for this node may go to that host",
		v->info.disabled ? ", and restart the node" : "");
}

static void on_address_snapshot(void *ctx)
{
	struct address_check *c = ctx;

	c->snapshot_open = false;
	c->address_count = c->snapshot.address_count;
	memcpy(c->addresses, c->filling, c->address_count * sizeof(c->addresses[0]));
}

static void check_addresses(struct control_health *h)
{
	struct address_check *c = h->address_checks;

	for (uint64_t left = h->env->config.port_shards; left; left &= left - 1, c++) {
		for (uint32_t i = 0; i < c->address_count; i++)
			if (c->addresses[i].info.conflict)
				report_address(h, i, &c->addresses[i]);
		if (c->snapshot_open)
			continue;
		c->snapshot.addresses = c->filling;
		c->snapshot_open = rp_queue_proxy_snapshot(control_queue_proxy(h->env->host),
					   (unsigned)__builtin_ctzll(left), &c->snapshot,
					   on_address_snapshot, c) == 0;
		control_kick(h->env->host);
	}
}

/* Reports a link that loses packets, that fails repeatedly, or whose path drops large packets. */
static void check_link_quality(struct control_health *h, const struct control_peer_info *p,
	const struct rp_link_info *bundle)
{
	if (bundle->loss_percent > 0)
		report(h, CONTROL_CONDITION_path_degraded, p->id,
			"the link to node %s loses %u %% of its packets%s; check the cables, transceivers and switch ports of both nodes for errors, and the switches for congestion",
			RP_NODE_TEXT(p->node), bundle->loss_percent,
			bundle->held_until_ns != 0
				? ", so messages use the gRPC fallback until the link is clean"
				: "");
	/* Two nodes with one id replace each other's links, which is no fault of the network. */
	if (bundle->flaps > 0 && bundle->flap_ns > h->duplicate_ns)
		report(h, CONTROL_CONDITION_link_flapping, p->id,
			"the link to node %s is flapping: it has failed %u times in a row (%s)%s; "
			"check the cables, the switches and their MTU, and that neither node is short "
			"of CPU time or reports damaged bytes",
			RP_NODE_TEXT(p->node), bundle->flaps, rp_link_down_text(bundle->last_down),
			bundle->held_until_ns != 0 ? ", and is held down" : "");
	if (bundle->black_hole_mtu != 0)
		report(h, CONTROL_CONDITION_mtu_black_hole, p->id,
			"the path to node %s silently drops full-sized packets, so the link sends "
			"packets of %u bytes; raise the MTU of the switches on the path, or lower "
			"links.mtu on both nodes",
			RP_NODE_TEXT(p->node), bundle->black_hole_mtu);
	else if (bundle->last_refusal == RP_LINK_REFUSAL_PROBE)
		report(h, CONTROL_CONDITION_mtu_black_hole, p->id,
			"the path to node %s silently drops full-sized packets, so the link stays "
			"down; raise the MTU of the switches on the path, or lower the MTU of both "
			"nodes (links.mtu, or the interface's MTU for kernel sockets)",
			RP_NODE_TEXT(p->node));
}

/* Returns true if jobs or messages have lately failed because the link to `node` is full. */
static bool is_link_full(const struct control_health *h, uint64_t node)
{
	for (unsigned i = 0; i < RP_FULL_LINKS_MAX; i++) {
		const struct rp_full_link *link = &h->memory.full_links[i];

		if (link->node == node && link->at_ns + FULL_LINK_NS > h->snapshot_ns)
			return true;
	}
	return false;
}

static void check_link_load(struct control_health *h, const struct control_peer_info *p)
{
	if (is_link_full(h, p->node))
		report(h, CONTROL_CONDITION_link_full, p->id,
			"the link from this node to node %s is full, so jobs or messages have been refused or have arrived late during the last minute; "
			"send less or smaller data, connect the requesters and the workers to the queue's dispatcher, or use a faster link, because more workers do not help",
			RP_NODE_TEXT(p->node));
}

/* Reports damaged bytes. The sender is the first suspect, because its NIC checksums any bytes. */
static void check_link_damage(struct control_health *h, const struct control_peer_info *p,
	const struct rp_link_info *bundle)
{
	const struct rp_link_damage *last = &bundle->last_damage;

	if (bundle->damages == 0)
		return;
	if (last->port < 0 || last->peer_port < 0)
		report(h, CONTROL_CONDITION_link_damage, p->id,
			"damaged bytes from node %s were discarded (checksum errors: %u); turn off TSO and "
			"checksum offload on that node's NIC (`ethtool -K INTERFACE tso off tx off`), "
			"and if that does not help, LRO and checksum offload on this node's NIC",
			RP_NODE_TEXT(p->node), bundle->damages);
	else
		report(h, CONTROL_CONDITION_link_damage, p->id,
			"damaged bytes from ports[%d] of node %s were discarded (checksum errors: %u); "
			"set `tso: off` and `checksum: sw` for that port and any other with its driver, "
			"and if that does not help, "
			"`lro: off` and `checksum: sw` for ports[%d] of this node",
			last->peer_port, RP_NODE_TEXT(p->node), bundle->damages, last->port);
}

/* Reports the worst of several paths to a peer. check_link() reports a peer that has none left. */
static void check_paths(struct control_health *h, const struct control_peer_info *p,
	const struct rp_link_info *bundle)
{
	const struct rp_link_path_info *worst = bundle->paths;
	char address[64] = "an unknown address", loss[32] = "";
	unsigned up = 0;
	struct fault *f;

	for (unsigned i = 0; i < bundle->path_count; i++) {
		up += bundle->paths[i].state == RP_LINK_PATH_UP;
		if (bundle->paths[i].state > worst->state)
			worst = &bundle->paths[i];
	}
	if (bundle->path_count < 2 || worst->state <= RP_LINK_PATH_UP || (!bundle->up && up == 0))
		return;
	if (worst->peer.family != 0)
		rp_endpoint_format(&worst->peer, address, sizeof(address));
	if (worst->state == RP_LINK_PATH_LOSSY)
		snprintf(loss, sizeof(loss), " (%u %% of the packets)", worst->loss_percent);
	f = report(h, CONTROL_CONDITION_path_degraded, p->id,
		"the path from ports[%u] to node %s at %s is %s%s, and %u of %u paths are up; check "
		"the cables and switches of that path, and see `ringpostctl links`",
		worst->port, RP_NODE_TEXT(p->node), address, rp_link_path_state_text(worst->state),
		loss, up, bundle->path_count);
	if (worst->state == RP_LINK_PATH_DOWN) {
		f->lost_peer = p->node;
		f->port = worst->port;
	}
}

/* Reports a link that is down although the peer's link address and the configuration seem right. */
static struct fault *report_broken_link(struct control_health *h, const struct control_peer_info *p,
	const struct rp_link_info *bundle, const char *reason)
{
	char address[64] = "an unknown address";
	struct rp_node_record r;

	if (bundle->path_count > 0)
		rp_endpoint_format(&bundle->paths[0].peer, address, sizeof(address));
	else if (rp_queue_proxy_node_get(control_queue_proxy(h->env->host), p->node, &r))
		rp_endpoint_format(&r.ktcp, address, sizeof(address));
	return report(h, CONTROL_CONDITION_peer_without_link, p->id,
		"no link to node %s at %s, although it is online (%s); %s; check the "
		"network path to that address and links.listen, and see `ringpostctl links`",
		RP_NODE_TEXT(p->node), address, reason,
		h->env->conf->deliver.grpc_fallback ? "messages use the slower gRPC fallback"
						    : "messages cannot reach it");
}

/* Returns the remedy for a cause that lies in the configuration, or NULL for any other cause. */
static const char *link_configuration_remedy(enum control_link_cause cause)
{
	if (cause == CONTROL_LINK_MISMATCH)
		return "give both nodes the same links.per_peer and shards, or the same ports[].rings";
	if (cause == CONTROL_LINK_NO_ROUTE)
		return "correct the addresses of the ports, or set `gateway` in their entries of `ports`, and restart the nodes that have changed";
	return NULL;
}

static void check_link(struct control_health *h, const struct control_peer_info *p)
{
	struct rp_link_info bundle = {.node = p->node};
	enum control_link_cause cause;
	const char *remedy;
	char reason[256];
	struct fault *f;

	for (uint32_t i = 0; i < h->bundle_count; i++)
		if (h->bundles[i].node == p->node)
			bundle = h->bundles[i];
	check_link_damage(h, p, &bundle);
	check_link_quality(h, p, &bundle);
	check_paths(h, p, &bundle);
	/* An edge node may just have vanished. If it runs, it reports its missing links itself. */
	if (bundle.up || (p->is_edge && bundle.downs > 0))
		return;
	cause = control_link_reason(h->env, &bundle, reason, sizeof(reason));
	remedy = link_configuration_remedy(cause);
	if (cause == CONTROL_LINK_NOT_OFFERED)
		return;
	if (cause == CONTROL_LINK_OTHER_TRANSPORT)
		f = report(h, CONTROL_CONDITION_peer_without_link, p->id,
			"no link to node %s, because %s; give every node a port, or none",
			RP_NODE_TEXT(p->node), reason);
	else if (remedy)
		f = report(h, CONTROL_CONDITION_peer_without_link, p->id,
			"no link to node %s: %s; %s", RP_NODE_TEXT(p->node), reason, remedy);
	else
		f = report_broken_link(h, p, &bundle, reason);
	/* With the other causes, packets pass through the port, or were never meant to. */
	if (cause == CONTROL_LINK_NO_ROUTE || cause == CONTROL_LINK_PORT_DOWN ||
		cause == CONTROL_LINK_SILENT) {
		f->lost_peer = p->node;
		f->port = control_link_only_port(h->env, &bundle);
	}
}

/* Returns true if this node can commit no change of the members or of the durable queues. */
static bool lacks_leader(const struct control_health *h)
{
	return h->env->raft->kv && h->env->raft->status->leader == 0;
}

/* Returns the end of the remedy for an unreachable peer, which says how to give up that peer. */
static const char *lost_peer_remedy(const struct control_health *h)
{
	if (!h->env->raft->kv)
		return "remove its URL from initial_advertise_peer_urls on every node, and run "
		       "`ringpostctl reload` there";
	/* The condition no_leader, which has the full remedy, can appear later than this one. */
	if (lacks_leader(h))
		return "resolve no_leader first; without a majority, see `ringpostctl force-new-cluster --help`";
	return "run `ringpostctl member remove NAME` or `ringpostctl member replace NAME`, with "
	       "--user root if auth is on";
}

/*
 * Reports why a peer is not connected. `alias` means that the address leads to a node that is known
 * under another address.
 */
static void check_disconnected(
	struct control_health *h, const struct control_peer_info *p, bool alias)
{
	if (p->dial_result == CONTROL_DIAL_OWN_ID)
		report(h, CONTROL_CONDITION_duplicate_node_id, p->id,
			"the node at %.200s has the same node id as this node; %s", p->address,
			h->env->raft->kv ? "stop the node whose data_dir is a copy of the other's"
					 : "give each node its own UUID in the option node");
	else if (p->dial_result == CONTROL_DIAL_REJECTED && !h->env->conf->links.secret_file[0])
		report(h, CONTROL_CONDITION_peer_rejected, p->id,
			"cannot join peer %.200s: %s; this node has no secret, so set links.secret_file to "
			"the same secret on all nodes, and check that the nodes belong to the same cluster",
			p->address, p->dial_error);
	else if (p->dial_result == CONTROL_DIAL_REJECTED)
		report(h, CONTROL_CONDITION_peer_rejected, p->id,
			"cannot join peer %.200s: %s; all nodes need %s", p->address, p->dial_error,
			h->env->raft->kv
				? "the same links.secret_file, and their own data_dir from the same cluster"
				: "the same cluster and links.secret_file, and different node UUIDs");
	else if (!alias)
		report(h, CONTROL_CONDITION_peer_unreachable, p->id,
			"peer %.200s is unreachable: %s; start it, check the network and the peer "
			"certificates, or if it is lost for good, %s",
			p->address, p->dial_error[0] ? p->dial_error : "no response",
			lost_peer_remedy(h));
}

/* Reports a peer without a common version, which the streams notice only with a message. */
static void check_version(struct control_health *h, const struct control_peer_info *p)
{
	struct rp_node_record r;

	if (!rp_queue_proxy_node_get(control_queue_proxy(h->env->host), p->node, &r))
		return;
	if (r.newest_version >= RP_CLUSTER_VERSION_MIN &&
		r.oldest_version <= RP_CLUSTER_VERSION_MAX)
		return;
	report(h, CONTROL_CONDITION_peer_version, p->id,
		"node %s at %.200s runs version %s, and cannot exchange messages with this node, "
		"which runs version %s; stop that node, and start it with this version",
		RP_NODE_TEXT(p->node), p->address, r.version, RP_VERSION);
}

static void check_clock(struct control_health *h, const struct control_peer_info *p,
	const struct rp_repl_peer_info *info)
{
	const struct rp_repl_now now = control_now(h->env);
	int64_t skew_us = info->wall_offset_us + (int64_t)(now.ns / 1000) - (int64_t)now.wall_us;

	if (!info->connected || info->wall_offset_us == 0)
		return;
	if (llabs(skew_us) <= RP_CLOCKS_SKEW_MAX_US)
		return;
	report(h, CONTROL_CONDITION_clock_skew, p->id,
		"the clock of peer %.200s is %lld s %s this node's clock%s; synchronize the clocks of all hosts with NTP",
		p->address, llabs(skew_us) / 1000000, skew_us > 0 ? "ahead of" : "behind",
		info->clock_skew_s != 0 ? ", so keys and consumers do not replicate" : "");
}

static void check_peers(struct control_health *h)
{
	struct rp_repl *repl = rp_queue_proxy_repl(control_queue_proxy(h->env->host));

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct control_peer_info peer, *p = &peer;
		struct rp_repl_peer_info info;

		if (!control_peer_get(h->env->peers, i, p) || !rp_repl_peer_get(repl, i, &info) ||
			info.self)
			continue;
		/* An edge node may vanish at any time. */
		if (info.is_edge && !info.connected)
			continue;
		if (!info.connected)
			check_disconnected(
				h, p, p->dial_result == CONTROL_DIAL_OK && info.node == 0);
		if (p->lookup_fault)
			report(h, CONTROL_CONDITION_dns_failing, 0,
				"the lookup of the host name of peer %.200s %s, so this node cannot follow a "
				"change of that address; check the name server and /etc/resolv.conf",
				p->address, p->lookup_fault);
		if (info.state == RP_REPL_ONLINE) {
			check_version(h, p);
			check_link(h, p);
			check_link_load(h, p);
		}
		check_clock(h, p, &info);
	}
	if (!control_reaches_no_peer(h->env->host))
		return;
	if (!h->env->raft->kv)
		report(h, CONTROL_CONDITION_isolated, 0,
			"this node is cut off from all of its peers; it still accepts writes, but "
			"no peer confirms them; see the conditions of the peers for the cause");
	else if (h->env->raft->status->leader != 0 && h->env->raft->status->voters > 1)
		report(h, CONTROL_CONDITION_isolated, 0,
			"the other members reach this member, but this member cannot connect to any of "
			"them; check the firewall and the name server for its outgoing connections");
}

/* Returns what becomes of a failed message log, and the remedy. */
static const char *failed_log_outlook(
	const struct control_health *h, enum rp_durable_log_state state)
{
	if (state == RP_DURABLE_LOG_FULL)
		return "the disk has no space for a restart; free more than queues.disk_reserve_bytes";
	if (state == RP_DURABLE_LOG_RELAPSED)
		return "a restart in the last ten minutes has not cured that; repair or replace the disk";
	if (state != RP_DURABLE_LOG_CURABLE)
		return "the disk still fails; repair or replace the disk";
	if (!h->env->config.process_exits)
		return "the disk works again; restart the program";
	return "the node exits for a restart once that is safe and loses no message in memory; see the log and `ringpostctl safe-to-stop`";
}

/* Advises to accept a loss only if nothing else keeps the queues offline. */
static const char *offline_remedy(const struct control_health *h, bool has_failed_log)
{
	if (has_failed_log)
		return "resolve disk_failed first";
	if (lacks_leader(h))
		return "resolve no_leader first";
	return "check the loss with `ringpostctl recover --all --dry-run`, and accept it with `ringpostctl recover --all --accept-loss`";
}

static void check_durable(struct control_health *h)
{
	const struct control_durable_report *d = control_durable_report(h->env->durable);
	const struct rp_durable_stats *s = &d->stats;
	const uintmax_t lacking = s->queues_degraded + s->queues_few_copies;

	if (d->clock_error_s != 0)
		report(h, CONTROL_CONDITION_wrong_clock, 0,
			"the clock of this member is %lld s %s the clocks of a majority, so durable queues do without this member; correct the clock with NTP, and the member returns by itself",
			llabs(d->clock_error_s), d->clock_error_s > 0 ? "ahead of" : "behind");
	/* The reserve is for copies, of which an edge node has none. */
	if (s->disk_full > 0 && !h->env->conf->edge)
		report(h, CONTROL_CONDITION_disk_full, 0,
			"the disk of data_dir %.200s has no free space beyond queues.disk_reserve_bytes, or has reached a quota or its last inodes, so queues on disk do without this node or refuse puts; consume messages or free space",
			h->env->conf->data_dir);
	if (d->write_us != 0)
		report(h, CONTROL_CONDITION_slow_disk, 0,
			"synced writes have taken %u ms on this node and at most about %u ms on most others, so queues on disk do without this node where they can; give data_dir %.200s a faster disk",
			d->write_us / 1000, d->others_write_us / 1000, h->env->conf->data_dir);
	else if (d->slow_ns != 0)
		report(h, CONTROL_CONDITION_slow_disk, 0,
			"a write to the message log took %llu ms; give data_dir %.200s a faster disk",
			d->slow_ns / RP_NS_PER_MS, h->env->conf->data_dir);
	if (s->disk_failed > 0)
		report(h, CONTROL_CONDITION_disk_failed, 0,
			"a write to the message log in %.200s has failed, and %s",
			h->env->conf->data_dir, failed_log_outlook(h, d->log_state));
	else if (s->copies_unreadable > 0)
		report(h, CONTROL_CONDITION_disk_failed, 0,
			"the files of %ju durable queues in %.200s cannot be read, and the log says why; check the disk and the permissions",
			(uintmax_t)s->copies_unreadable, h->env->conf->data_dir);
	if (s->messages_damaged + s->messages_missing + s->copies_damaged + s->files_set_aside >
			0 &&
		s->disk_failed == 0)
		report(h, CONTROL_CONDITION_data_damaged, 0,
			"since its start, this node has found %ju damaged messages and %ju incomplete copies in %.200s, and has set %ju files aside; %ju messages await a repair; check the disk, and restart the node when `ringpostctl copies` shows that all queues are ok",
			(uintmax_t)s->messages_damaged, (uintmax_t)s->copies_damaged,
			h->env->conf->data_dir, (uintmax_t)s->files_set_aside,
			(uintmax_t)s->messages_missing);
	if (lacking > 0)
		report(h, CONTROL_CONDITION_few_copies, 0,
			"%ju durable %s copies, and %ju of those %s stopped; see `ringpostctl copies`, and wait for a copy that is syncing, start the missing nodes, or %s",
			lacking, lacking == 1 ? "queue lacks" : "queues lack",
			(uintmax_t)s->queues_few_copies, s->queues_few_copies == 1 ? "has" : "have",
			lacks_leader(h)
				? "resolve no_leader first"
				: "add members with free space, or lower copies and min_copies with `ringpostctl queue set`");
	if (s->queues_offline > 0)
		report(h, CONTROL_CONDITION_queue_offline, 0,
			"%ju durable %s offline; see `ringpostctl copies`, and start the missing nodes, or %s",
			(uintmax_t)s->queues_offline,
			s->queues_offline == 1 ? "queue is" : "queues are",
			offline_remedy(h, s->disk_failed > 0));
}

#define TEXT_BEHIND "this member is behind the Raft leader and refuses clients, because "

static void check_behind(struct control_health *h)
{
	switch (h->env->raft->status->behind) {
	case RP_RAFT_BEHIND_NONE:
		break;
	case RP_RAFT_BEHIND_DISK_FULL:
		report(h, CONTROL_CONDITION_behind, 0,
			TEXT_BEHIND "the disk of data_dir %.200s is full; free space there",
			h->env->conf->data_dir);
		break;
	case RP_RAFT_BEHIND_DISK_HUNG:
		report(h, CONTROL_CONDITION_behind, 0,
			TEXT_BEHIND
			"the disk of data_dir %.200s hangs; repair the disk, or stop and replace the member",
			h->env->conf->data_dir);
		break;
	case RP_RAFT_BEHIND_LAG:
		report(h, CONTROL_CONDITION_behind, 0,
			TEXT_BEHIND
			"it receives or applies the log too slowly; check its disk, its CPU time and its network path to the leader");
		break;
	case RP_RAFT_BEHIND_STUTTER:
		report(h, CONTROL_CONDITION_behind, 0,
			"this member has stepped aside and refuses clients, because it stutters; resolve the condition stuttering, and the member returns by itself");
		break;
	}
}

/* Returns the remedy for a member without a leader. */
static const char *no_leader_remedy(struct control_health *h)
{
	struct rp_repl *repl = rp_queue_proxy_repl(control_queue_proxy(h->env->host));
	struct rp_repl_peer_info info;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		if (rp_repl_peer_get(repl, i, &info) && !info.self && !info.is_edge &&
			!info.connected)
			return "start or reconnect a majority of the members, or if a majority is lost "
			       "for good and stays off, run `ringpostctl force-new-cluster SURVIVOR... "
			       "--accept-loss` with the names of all running members";
	}
	return "no member is missing, so check the members' disks, and the network between the "
	       "members in both directions";
}

static void check_raft(struct control_health *h)
{
	const struct control_raft_view *r = h->env->raft;

	if (r->kv)
		check_behind(h);
	if (lacks_leader(h))
		report(h, CONTROL_CONDITION_no_leader, 0,
			"this member knows no Raft leader, so writes and linearizable reads of keys fail, "
			"and queues keep their last definitions; %s",
			no_leader_remedy(h));
	if (r->kv && (r->status->disk_full || r->snapshot_failed))
		report(h, CONTROL_CONDITION_disk_full, 0,
			"the disk of data_dir %.200s is full; free space there",
			h->env->conf->data_dir);
	if (r->slow_ns != 0)
		report(h, CONTROL_CONDITION_slow_disk, 0,
			"a write to the Raft log took %llu ms; give data_dir %.200s a faster disk, or one of its own",
			r->slow_ns / RP_NS_PER_MS, h->env->conf->data_dir);
}

static void on_stutter_timer(void *ctx)
{
	struct control_health *h = ctx;
	uint64_t now_ns = rp_loop_clock_ns();
	struct timespec cpu;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &cpu);
	rp_stutter_tick(
		&h->stutter, now_ns, (uint64_t)cpu.tv_sec * RP_NS_PER_S + (uint64_t)cpu.tv_nsec);
	control_raft_set_stutter(h->env->member, rp_stutter_level(&h->stutter));
	rp_loop_timer_at(h->env->loop, &h->stutter_timer, now_ns + RP_STUTTER_TICK_NS);
}

static void check_stutter(struct control_health *h)
{
	bool is_active = h->active[CONTROL_CONDITION_stuttering] > 0;

	if (rp_stutter_level(&h->stutter) >= (is_active ? RP_STUTTER_SLIGHT : RP_STUTTER_SEVERE))
		report(h, CONTROL_CONDITION_stuttering, 0,
			"this node keeps losing time in stalls, of which the last took %" PRIu64
			" ms; check its host for swapping, for CPU time that a hypervisor or other processes take, and for a low CPU limit",
			h->stutter.stall_ns / (uint64_t)RP_NS_PER_MS);
}

static void check_memory(struct control_health *h)
{
	const struct rp_queue_budget *memory = &h->memory;

	if (memory->used_bytes > memory->limit_bytes / 100 * MEMORY_LOW_PERCENT)
		report(h, CONTROL_CONDITION_memory_low, 0,
			"messages use %" PRIu64 " of %" PRIu64
			" MiB, and large queues refuse puts at "
			"seven eighths of that limit; find the deep queues with `ringpostctl queues`, "
			"and add consumers, purge the queues (with --outcomes for finished tasks), or "
			"raise limits.queue_memory_bytes and restart the node",
			memory->used_bytes >> 20, memory->limit_bytes >> 20);
}

/*
 * Records the memory in use and which peers have a link, from the snapshot that the shard
 * has filled.
 */
static void on_link_snapshot(void *ctx)
{
	struct control_health *h = ctx;

	h->snapshot_open = false;
	h->memory = h->snapshot.queue.budget;
	h->snapshot_ns = h->snapshot.now_ns;
	h->bundle_count = 0;
	for (uint32_t i = 0; i < h->snapshot.link_count; i++)
		if (h->links[i].linked)
			h->bundles[h->bundle_count++] = h->links[i].info;
	control_peers_review_reach(h->env->peers, &h->snapshot);
}

/* ---- state ---- */

static void set_state(
	struct control_health *h, struct fault *f, enum fault_state state, uint64_t now_ns)
{
	const struct rp_api_condition *kind = &kinds[f->kind];

	if (state == FAULT_ACTIVE && f->state != FAULT_ACTIVE) {
		h->active[f->kind]++;
		RP_LOG(RP_LOG_NODE, kind->fails_readiness ? RP_LOG_ERROR : RP_LOG_WARNING,
			"health: %s: %s", kind->name, f->message);
	} else if (state != FAULT_ACTIVE && f->state == FAULT_ACTIVE) {
		h->active[f->kind]--;
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "health: %s ended after %" PRIu64 " s (%.*s)",
			kind->name, (uint64_t)((now_ns - f->since_ns) / RP_NS_PER_S),
			(int)strcspn(f->message, ";"), f->message);
	}
	f->state = state;
}

/*
 * Activates the faults that have outlasted the grace period, and drops those that the check no
 * longer found.
 */
static void update_states(struct control_health *h)
{
	uint64_t now_ns = rp_loop_now_ns(h->env->loop);
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &h->faults) {
		struct fault *f = rp_list_entry(n, struct fault, link);
		bool due = now_ns - f->since_ns >= h->env->conf->health.grace_ms * RP_NS_PER_MS;

		/* The member has waited already, and refuses its clients from now on. */
		if (f->kind == CONTROL_CONDITION_behind)
			due = true;
		/* A member that has started with a wrong clock must never count as ready. */
		if (f->kind == CONTROL_CONDITION_wrong_clock &&
			control_durable_report(h->env->durable)->awaits_clock)
			due = true;
		if (f->kind == CONTROL_CONDITION_duplicate_node_id)
			h->duplicate_ns = now_ns;
		/* The peers may still have the other node's link address under this node's id. */
		if (f->kind == CONTROL_CONDITION_duplicate_node_id && !f->seen) {
			rp_queue_proxy_restore_self(
				control_queue_proxy(h->env->host), control_now(h->env));
			control_kick(h->env->host);
		}
		set_state(h, f, !f->seen ? FAULT_NONE : due ? FAULT_ACTIVE : FAULT_PENDING, now_ns);
		f->seen = false;
		if (f->state == FAULT_NONE) {
			rp_list_unlink(n);
			free(f);
		}
	}
	h->active_kind_count = 0;
	h->fails_readiness = false;
	for (unsigned k = 0; k < CONTROL_CONDITION_COUNT; k++) {
		if (h->active[k] == 0)
			continue;
		h->active_kinds[h->active_kind_count++] = kinds[k];
		h->fails_readiness |= kinds[k].fails_readiness;
	}
}

/*
 * Makes the peers treat a member as down if only its own connections fail. The peers would
 * otherwise wait for the frames of its memory queues forever.
 */
static void announce_isolation(struct control_health *h)
{
	uint64_t limit_ns = h->env->conf->links.dead_after_ms * RP_NS_PER_MS;
	bool is_isolated = false;
	struct rp_list *n;

	rp_list_foreach (n, &h->faults) {
		const struct fault *f = rp_list_entry(n, struct fault, link);

		if (f->kind == CONTROL_CONDITION_isolated)
			is_isolated = rp_loop_now_ns(h->env->loop) - f->since_ns >= limit_ns;
	}
	rp_repl_set_isolated(rp_queue_proxy_repl(control_queue_proxy(h->env->host)), is_isolated);
}

void control_health_check(struct control_health *h)
{
	/* A node that stops closes its links on purpose. */
	if (control_is_stopping(h->env->phase))
		return;
	check_ports(h);
	check_addresses(h);
	check_peers(h);
	check_durable(h);
	check_raft(h);
	check_stutter(h);
	check_memory(h);
	if (!h->snapshot_open) {
		h->snapshot_open =
			rp_queue_proxy_snapshot(control_queue_proxy(h->env->host),
				h->env->config.link_shard, &h->snapshot, on_link_snapshot, h) == 0;
		control_kick(h->env->host);
	}
	update_states(h);
	if (h->env->raft->kv)
		announce_isolation(h);
	control_health_publish(h);
}

static int health_init(void *ctx, struct control_error *error)
{
	struct control_health *h = ctx;
	size_t port_shards = (size_t)__builtin_popcountll(h->env->config.port_shards);

	rp_loop_timer_setup(&h->stutter_timer, on_stutter_timer, h);
	rp_loop_timer_in(h->env->loop, &h->stutter_timer, RP_STUTTER_TICK_NS);
	h->snapshot.links_known = h->links;
	h->address_checks = calloc(port_shards, sizeof(*h->address_checks));
	return h->address_checks || port_shards == 0 ? 0 : -ENOMEM;
}

static void health_fini(void *ctx)
{
	struct control_health *h = ctx;
	struct rp_list *n;

	rp_loop_timer_cancel(&h->stutter_timer);
	while ((n = rp_list_pop_front(&h->faults)))
		free(rp_list_entry(n, struct fault, link));
	free(h->address_checks);
}

/* ---- reporting ---- */

void control_health_publish(struct control_health *h)
{
	control_services_set_serving(h->env->services,
		control_is_ready(h->env->phase) && !control_is_draining(h->env->phase) &&
			control_phase_stop(h->env->phase) == CONTROL_STOP_NONE &&
			!control_safety_report(h->env->safety)->awaits_refill &&
			!h->fails_readiness);
}

bool control_health_next(
	const struct control_health *h, uint32_t *cursor, struct rp_admin_condition *out)
{
	uint32_t skip = (*cursor)++;
	struct rp_list *n;

	rp_list_foreach (n, &h->faults) {
		const struct fault *f = rp_list_entry(n, struct fault, link);

		if (f->state != FAULT_ACTIVE || skip-- > 0)
			continue;
		*out = (struct rp_admin_condition){.name = kinds[f->kind].name,
			.fails_readiness = kinds[f->kind].fails_readiness,
			.message = f->message,
			.since_ns = f->since_ns,
			.lost_peer = f->lost_peer,
			.port = f->port};
		return true;
	}
	return false;
}

const char *control_health_state(const struct control_health *h)
{
	if (h->fails_readiness)
		return "unhealthy";
	return h->active_kind_count > 0 ? "degraded" : "ready";
}

static bool needs_restart(const struct control_health *h)
{
	enum rp_durable_log_state state = control_durable_report(h->env->durable)->log_state;

	if (state == RP_DURABLE_LOG_SOUND || state == RP_DURABLE_LOG_FULL)
		return false;
	/* Restarts that cure nothing would only take a voter from the other members. */
	return state == RP_DURABLE_LOG_CURABLE || h->env->raft->status->voters <= 1;
}

void control_health_status(const struct control_health *h, struct rp_api_status *status)
{
	status->needs_restart = needs_restart(h);
	status->conditions = h->active_kinds;
	status->condition_count = h->active_kind_count;
}

/* Adds a sample for each peer that has sent damaged bytes, so that an alert can name the port. */
static void add_damaging_ports(const struct control_health *h, struct rp_metrics *m)
{
	for (const struct rp_link_info *b = h->bundles; b < h->bundles + h->bundle_count; b++) {
		char labels[96];

		if (b->damages == 0)
			continue;
		snprintf(labels, sizeof(labels),
			"condition=\"link_damage\",peer=\"%" RP_PRI_NODE "\",peer_port=\"%d\"",
			b->node, b->last_damage.peer_port);
		rp_metrics_add(m, RP_METRIC_health_condition, labels, 1);
	}
}

/* Adds the samples of link_full, whose label names the peer. */
static void add_full_links(const struct control_health *h, struct rp_metrics *m)
{
	char labels[96];

	for (unsigned i = 0; i < RP_FULL_LINKS_MAX; i++) {
		uint64_t node = h->memory.full_links[i].node;

		if (node == 0 || !is_link_full(h, node))
			continue;
		snprintf(labels, sizeof(labels),
			"condition=\"link_full\",peer=\"%" RP_PRI_NODE "\"", node);
		rp_metrics_add(m, RP_METRIC_health_condition, labels, 1);
	}
}

void control_health_metrics(const struct control_health *h, struct rp_metrics *m)
{
	char labels[64];

	for (unsigned k = 0; k < CONTROL_CONDITION_COUNT; k++) {
		snprintf(labels, sizeof(labels), "condition=\"%s\"", kinds[k].name);
		if (k == CONTROL_CONDITION_link_damage && h->active[k] > 0)
			add_damaging_ports(h, m);
		else if (k == CONTROL_CONDITION_link_full && h->active[k] > 0)
			add_full_links(h, m);
		else
			rp_metrics_add(m, RP_METRIC_health_condition, labels, h->active[k]);
	}
}

static void health_drain(void *ctx, bool on)
{
	struct control_health *h = ctx;

	control_health_publish(h);
}

struct control_health *control_health_create(struct control_env *env)
{
	struct control_health *h = rp_zalloc(sizeof(*h));

	h->env = env;
	rp_list_init(&h->faults);
	return h;
}

const struct control_component control_health_component = {
	.name = "health",
	.init = health_init,
	.drain = health_drain,
	.fini = health_fini,
};
