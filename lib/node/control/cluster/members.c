/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Maintains the member list; see members.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <model/key.h>
#include <node/control/security/auth.h>
#include <node/control/control_priv.h>

typedef char peer_url_t[300];

bool control_has_peers(struct rp_control *ctl)
{
	return rp_repl_has_peers(rp_broker_repl(ctl->broker));
}

const char *control_own_peer_url(const struct rp_control *ctl)
{
	return ctl->members.own_url[0] ? ctl->members.own_url : ctl->config.peer_url;
}

static int peer_add(struct rp_control *ctl, const char *address, rp_repl_peer_id *id)
{
	*id = rp_broker_peer_add(ctl->broker, address, control_now(ctl));
	control_kick(ctl);
	if (*id == RP_REPL_NO_PEER)
		return -ENOSPC;
	ctl->members.ids[*id] = 0;
	return 0;
}

/* ---- announcements ---- */

static bool same_endpoint(const char *a, const char *b)
{
	struct rp_conf_endpoint x, y;

	return rp_conf_endpoint_parse(a, 2379, &x) == 0 &&
	       rp_conf_endpoint_parse(b, 2379, &y) == 0 && rp_conf_endpoint_equal(&x, &y);
}

/*
 * Checks a node that announces itself at `url`. Returns 0 for a new node, 1 for a member (whose
 * slot is stored in *peer), or -EPERM for a member that an operator has removed.
 */
static int announcement_check(struct rp_control *ctl, const char *url, rp_repl_peer_id *peer)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (!rp_repl_peer_get(rp_broker_repl(ctl->broker), i, &info) ||
			!same_endpoint(info.address, url))
			continue;
		*peer = i;
		return 1;
	}
	for (uint32_t i = 0; i < CONTROL_REMOVED_MAX; i++)
		if (ctl->members.removed[i][0] && same_endpoint(ctl->members.removed[i], url))
			return -EPERM;
	return 0;
}

/* Records that an operator has removed the member at `url`, or has added that member again. */
static void set_removed(struct rp_control *ctl, const char *url, bool removed)
{
	char *slot;

	for (uint32_t i = 0; i < CONTROL_REMOVED_MAX; i++)
		if (ctl->members.removed[i][0] && same_endpoint(ctl->members.removed[i], url))
			ctl->members.removed[i][0] = '\0';
	if (!removed)
		return;
	slot = ctl->members.removed[ctl->members.removed_next++ % CONTROL_REMOVED_MAX];
	snprintf(slot, sizeof(ctl->members.removed[0]), "%s", url);
}

/* ---- the Cluster service ---- */

/*
 * Returns the id to show for a member. A peer that has never responded has no node id yet. Such a
 * peer keeps the id that it had before a MemberUpdate, or else gets a hash of its URL.
 */
static uint64_t member_id(
	const struct rp_control *ctl, uint32_t peer, uint64_t node, const char *peer_url)
{
	if (node != 0)
		return node;
	if (peer < RP_PEERS_MAX && ctl->members.ids[peer] != 0)
		return ctl->members.ids[peer];
	return rp_queue_hash(peer_url, strlen(peer_url));
}

/* Fills entry i of the member list. `peer` is the member's slot, or RP_PEERS_MAX for this node. */
static void member_fill(
	struct rp_control *ctl, uint32_t i, uint32_t peer, uint64_t node, const char *peer_url)
{
	struct control_member *t = &ctl->members.strings[i];
	struct rp_node_record r;
	bool known = node == ctl->config.self.node;
	uint32_t clients = 0;
	char *rest = t->client_url;

	if (known)
		r = ctl->config.self;
	else
		known = node != 0 && rp_broker_node_get(ctl->broker, node, &r);
	snprintf(t->name, sizeof(t->name), "%s", known ? r.name : "");
	snprintf(t->client_url, sizeof(t->client_url), "%s",
		known && r.client_url[0] ? r.client_url : peer_url);
	snprintf(t->peer_url, sizeof(t->peer_url), "%s", peer_url);
	t->peer = t->peer_url;
	while (known && rest && rest[0] != '\0' && clients < CONTROL_MEMBER_URLS_MAX)
		t->clients[clients++] = strsep(&rest, ",");
	ctl->members.list[i] = (struct rp_api_member){
		.id = member_id(ctl, peer, node, peer_url),
		.name = t->name,
		.peer_urls = &t->peer,
		.client_urls = t->clients,
		.peer_url_count = t->peer_url[0] != '\0',
		.client_url_count = clients,
	};
}

static uint32_t backend_members(void *ctx, const struct rp_api_member **members)
{
	struct rp_control *ctl = ctx;
	struct rp_repl *repl = rp_broker_repl(ctl->broker);
	uint32_t n = 0;

	member_fill(ctl, n++, RP_PEERS_MAX, ctl->config.self.node, control_own_peer_url(ctl));
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (rp_repl_peer_get(repl, i, &info) && !info.self)
			member_fill(ctl, n++, i, info.node, info.address);
	}
	*members = ctl->members.list;
	return n;
}

/* Returns 0 if the node may dial this URL, or a gRPC status with a text in *message. */
static int check_peer_url(struct rp_control *ctl, const char *url, const char **message)
{
	struct rp_conf_endpoint e;

	if (rp_conf_endpoint_parse(url, 2379, &e) != 0) {
		*message = "etcdserver: given member URLs are invalid";
		return RP_GRPC_INVALID_ARGUMENT;
	}
	*message = control_auth_dial_refusal(ctl, &e);
	return *message ? RP_GRPC_FAILED_PRECONDITION : RP_GRPC_OK;
}

/* Handles MemberAdd. The caller is an operator, or a node that announces itself (caller->peer). */
static int backend_member_add(void *ctx, const char *const *peer_urls, uint32_t count,
	bool is_learner, const struct rp_api_caller *caller, struct rp_api_member *member,
	const char **message)
{
	struct rp_control *ctl = ctx;
	struct rp_repl *repl = rp_broker_repl(ctl->broker);
	rp_repl_peer_id id;

	if (!ctl->config.has_cluster) {
		*message =
			"ringpost: this node has no cluster UUID and runs standalone; set the option cluster to add members";
		return RP_GRPC_FAILED_PRECONDITION;
	}
	for (uint32_t u = 0; u < count; u++) {
		int code = check_peer_url(ctl, peer_urls[u], message);

		if (code != RP_GRPC_OK)
			return code;
		for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
			struct rp_repl_peer_info info;

			if (!caller->peer && rp_repl_peer_get(repl, i, &info) &&
				!strcmp(info.address, peer_urls[u])) {
				*message = "etcdserver: Peer URLs already exists";
				return RP_GRPC_FAILED_PRECONDITION;
			}
		}
	}
	if (caller->peer && count > 0) {
		int rc = announcement_check(ctl, peer_urls[0], &id);

		if (rc == -EPERM) {
			*message =
				"ringpost: the member was removed; run `etcdctl member add` to add it again";
			return RP_GRPC_PERMISSION_DENIED;
		}
		if (rc == 1) {
			struct rp_repl_peer_info info;

			rp_repl_peer_get(repl, id, &info);
			member_fill(ctl, RP_PEERS_MAX, id, info.node, info.address);
			*member = ctl->members.list[RP_PEERS_MAX];
			return 0;
		}
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "%s announced itself", peer_urls[0]);
	} else if (count > 0) {
		set_removed(ctl, peer_urls[0], false);
	}
	/* Only the first URL is used, because a member's other URLs lead to the same node. */
	if (count == 0 || peer_add(ctl, peer_urls[0], &id) != 0) {
		*message =
			count ? "ringpost: limits.peers is reached; remove a member or raise that option"
			      : "etcdserver: given member URLs are invalid";
		return count ? RP_GRPC_RESOURCE_EXHAUSTED : RP_GRPC_INVALID_ARGUMENT;
	}
	member_fill(ctl, RP_PEERS_MAX, id, 0, peer_urls[0]);
	*member = ctl->members.list[RP_PEERS_MAX];
	return 0;
}

/* Returns the slot of the peer with a given member id, or RP_REPL_NO_PEER. */
static rp_repl_peer_id peer_of_member(struct rp_control *ctl, uint64_t id)
{
	struct rp_repl *repl = rp_broker_repl(ctl->broker);

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (rp_repl_peer_get(repl, i, &info) && !info.self &&
			id == member_id(ctl, i, info.node, info.address))
			return i;
	}
	return RP_REPL_NO_PEER;
}

static int backend_member_remove(
	void *ctx, uint64_t id, const struct rp_api_caller *caller, const char **message)
{
	struct rp_control *ctl = ctx;
	rp_repl_peer_id peer = peer_of_member(ctl, id);
	struct rp_repl_peer_info info;

	if (peer == RP_REPL_NO_PEER) {
		*message = "etcdserver: member not found";
		return RP_GRPC_NOT_FOUND;
	}
	rp_repl_peer_get(rp_broker_repl(ctl->broker), peer, &info);
	set_removed(ctl, info.address, true);
	rp_broker_peer_remove(ctl->broker, peer, control_now(ctl));
	control_kick(ctl);
	return RP_GRPC_OK;
}

static int backend_member_update(void *ctx, uint64_t id, const char *const *peer_urls,
	uint32_t count, const struct rp_api_caller *caller, const char **message)
{
	struct rp_control *ctl = ctx;
	rp_repl_peer_id peer = peer_of_member(ctl, id);
	int code;

	/*
	 * Updating this node changes only the URL that this node shows and announces. Each peer
	 * keeps its own list.
	 */
	if (id == ctl->config.self.node) {
		snprintf(ctl->members.own_url, sizeof(ctl->members.own_url), "%s", peer_urls[0]);
		return RP_GRPC_OK;
	}
	if (peer == RP_REPL_NO_PEER) {
		*message = "etcdserver: member not found";
		return RP_GRPC_NOT_FOUND;
	}
	code = check_peer_url(ctl, peer_urls[0], message);
	if (code != RP_GRPC_OK)
		return code;
	rp_broker_peer_remove(ctl->broker, peer, control_now(ctl));
	if (peer_add(ctl, peer_urls[0], &peer) == 0) {
		ctl->members.ids[peer] = id;
		return RP_GRPC_OK;
	}
	*message = "ringpost: limits.peers is reached; remove a member or raise that option";
	return RP_GRPC_RESOURCE_EXHAUSTED;
}

void control_members_backend(struct rp_api_backend *backend)
{
	backend->members = backend_members;
	backend->member_add = backend_member_add;
	backend->member_remove = backend_member_remove;
	backend->member_update = backend_member_update;
}

/* ---- configured peers ---- */

/* Returns the URLs of the peers that a configuration names. The caller frees the array. */
static peer_url_t *configured_urls(
	struct rp_control *ctl, const struct rp_conf *conf, unsigned *count)
{
	struct rp_conf_endpoint *peers = calloc(RP_PEERS_MAX, sizeof(*peers));
	peer_url_t *urls = calloc(RP_PEERS_MAX, sizeof(*urls));
	struct rp_conf_members founders;

	RP_ASSERT(peers && urls);
	*count = ctl->config.has_cluster ? rp_conf_peers(conf, peers, RP_PEERS_MAX) : 0;
	if (conf->data_dir[0] != '\0' && !rp_conf_members(conf, &founders))
		for (unsigned i = 0; i < founders.count; i++)
			*count += i != founders.own &&
				  rp_conf_member_endpoint(founders.at[i].urls, &peers[*count]) == 0;
	for (unsigned i = 0; i < *count; i++) {
		char address[280];

		rp_conf_endpoint_format(&peers[i], address, sizeof(address));
		snprintf(urls[i], sizeof(urls[i]), "%s%s", peers[i].tls ? "https://" : "http://",
			address);
	}
	free(peers);
	return urls;
}

static bool url_among(const char *url, peer_url_t *urls, unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		if (strcmp(url, urls[i]) == 0)
			return true;
	return false;
}

static void remove_url(struct rp_control *ctl, const char *url)
{
	struct rp_repl_peer_info info;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (rp_repl_peer_get(rp_broker_repl(ctl->broker), i, &info) && !info.self &&
			strcmp(info.address, url) == 0)
			rp_broker_peer_remove(ctl->broker, i, control_now(ctl));
}

static void members_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	unsigned old_count, new_count, failed = 0;
	peer_url_t *old = configured_urls(ctl, ctl->conf, &old_count);
	peer_url_t *new = configured_urls(ctl, next, &new_count);
	rp_repl_peer_id id;

	/* Remove peers first, so that their slots are free for the new peers. */
	for (unsigned i = 0; i < old_count; i++)
		if (!url_among(old[i], new, new_count))
			remove_url(ctl, old[i]);
	for (unsigned i = 0; i < new_count; i++)
		if (!url_among(new[i], old, old_count))
			failed += peer_add(ctl, new[i], &id) != 0;
	free(old);
	free(new);
	control_kick(ctl);
	if (failed > 0)
		RP_LOG(RP_LOG_CONF, RP_LOG_ERROR,
			"%u configured peers were not added because the member list is full; remove unused members",
			failed);
}

void control_members_add_configured(struct rp_control *ctl)
{
	unsigned count;
	peer_url_t *urls = configured_urls(ctl, ctl->conf, &count);
	rp_repl_peer_id id;

	for (unsigned i = 0; i < count; i++)
		peer_add(ctl, urls[i], &id);
	free(urls);
}

const struct control_component control_members_component = {
	.name = "members",
	.reload = members_reload,
};
