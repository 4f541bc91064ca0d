/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The module nats: core NATS, jobs and tasks over NATS, and the part of JetStream that work queues
 * need. nats.h describes the listener, which runs on every shard unless nats.listen is empty.
 *
 * This file is the half on the control thread. The thread accepts kernel connections and deals them
 * out to the shards. Connections on a DPDK port start on the shard whose TCP stack receives them.
 * The thread also writes the definitions of streams and consumers for the shards, and sends the
 * current settings to the shards.
 */

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <unistd.h>

#include <api/auth/auth.h>
#include <api/http/addr.h>
#include <modules/nats/socket.h>
#include <modules/nats/tcp.h>
#include <base/loop/pool.h>
#include <base/tls/tls.h>
#include <base/util/accept_log.h>
#include <base/util/alloc.h>
#include <base/util/latest.h>
#include <base/util/log.h>
#include <dataplane/shard/shard.h>
#include <model/subject.h>
#include <node/admin/admin.h>
#include <node/conf/budget.h>
#include <dataplane/ring/handshaker.h>
#include <node/control/catalog/catalog_write.h>
#include <node/control/clients/logins.h>
#include <node/control/core/module.h>
#include <node/control/core/server_limits.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/control/durable/durable.h>
#include <node/metrics/metrics.h>
#include <service/channel.h>

#define UPDATE_NS (250 * RP_NS_PER_MS)
/*
 * Stock clients are advised to move after this long without a leader, which outlasts an election.
 */
#define LEADER_WAIT_NS (5 * RP_NS_PER_S)
#define ACCEPTS_MAX 32
/* A shard greets this many new clients in a loop iteration, each with three system calls. */
#define GREETINGS_MAX 4
#define ACCEPT_PAUSE_NS (2 * RP_NS_PER_MS)
/* The requests of one shard that can wait for the handshake threads. */
#define HANDSHAKER_SLOTS 4095
/* A shard lends enough sessions that a thread finds its next step without waiting. */
#define LENT_PER_THREAD 4

/*
 * The listener of one shard. After the start, only the shard uses `datapath` and the later fields.
 */
struct nats_shard {
	const struct rp_queues *queues;
	struct nats_module *owner;
	uint32_t index;
	struct rp_latest next_settings, next_tls; /* From the control thread to the shard. */
	_Atomic uint32_t dealt;			  /* This shard's part of nats_module.dealt. */
	struct rp_datapath *datapath;
	struct rp_nats *nats;
	struct rp_nats_tcp *tcp; /* One for each DPDK port. */
	struct rp_nats_sockets sockets;
	/* The sockets that wait for their greeting. The two counters only grow. */
	int arrivals[CONTROL_NATS_DEALT_MAX];
	uint32_t arrived, greeted;
};

struct nats_acceptor {
	struct nats_module *owner;
	struct rp_loop_fd watch;
};

struct nats_module {
	struct control_env *env;

	bool is_enabled; /* The other fields are unused without a listener. */
	/*
	 * While this flag is false, the shards do not run, and the control thread configures their
	 * listeners directly. A client of a DPDK port could arrive before a message.
	 */
	bool has_started;
	struct rp_conf_endpoints addresses; /* Those of nats.listen. */
	struct rp_nats_node node;
	uint64_t leader_lost_ns; /* The time since which the leader is missing, or 0. */
	struct nats_shard shards[RP_SHARDS_MAX];
	uint32_t shard_count;
	/* The indexes of the shards that serve clients, which divide nats.memory_bytes. */
	uint32_t serving[RP_SHARDS_MAX];
	uint32_t serving_count, next_serving;
	struct nats_acceptor acceptors[RP_CONF_ENDPOINTS_MAX * HTTP_ADDR_MAX];
	uint32_t acceptor_count;
	struct rp_loop_timer accept_timer;
	struct rp_log_limit accept_log;
	_Atomic uint32_t dealt;
	struct rp_handshaker *handshaker; /* NULL without TLS. */

	struct rp_kv_hook hook, raft_hook;
	struct rp_list writes;	   /* The proposals without a result. */
	uint64_t proposed_version; /* The catalog's version when the last proposal was made. */
	struct rp_list deferred; /* The proposals that wait until that proposal has been applied. */

	struct rp_nats_settings settings; /* The value that was last sent. */
	uint64_t tls_stamp;		  /* The certificates that the shards have. */
	/* The addresses for which those certificates are not valid, separated by commas. */
	char uncertified[RP_NATS_URLS_BYTES];
	struct rp_loop_timer update_timer;
};

/* A shard's write of definitions, from its arrival until its result. */
struct nats_proposal {
	struct rp_list link;
	struct nats_shard *shard;
	struct rp_nats_write *write;
	struct rp_kv_txn txn;
	struct rp_kv_compare compares[2];
	struct rp_arena arena;
	int rc;
	char reason[RP_DEFINITION_ERROR_BYTES];
};

static uint64_t random_u64(void)
{
	uint64_t value = 0;

	RP_ASSERT(getrandom(&value, sizeof(value), 0) == sizeof(value));
	return value;
}

/* ---- On a shard ---- */

static bool shard_receive(void *ctx, uint64_t now_ns)
{
	struct nats_shard *s = ctx;

	for (unsigned i = 0; i < GREETINGS_MAX && s->greeted != s->arrived; i++) {
		rp_nats_socket_add(
			s->nats, &s->sockets, s->arrivals[s->greeted++ % CONTROL_NATS_DEALT_MAX]);
		atomic_fetch_sub(&s->dealt, 1);
		atomic_fetch_sub(&s->owner->dealt, 1);
	}
	rp_nats_socket_poll(&s->sockets, now_ns);
	return rp_nats_receive(s->nats, now_ns);
}

static bool shard_flush(void *ctx, uint64_t now_ns)
{
	return rp_nats_flush(((struct nats_shard *)ctx)->nats, now_ns);
}

static uint64_t shard_sleep_begin(void *ctx, uint64_t now_ns)
{
	const struct nats_shard *s = ctx;

	return s->greeted != s->arrived ? 0 : rp_nats_next_deadline(s->nats);
}

static void shard_sleep_end(void *ctx, bool readable)
{
	struct nats_shard *s = ctx;

	if (readable)
		rp_poll_pace_wake(&s->sockets.pace);
	rp_nats_set_time(s->nats, rp_loop_clock_ns());
}

static void shard_on_socket(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_shard *s = ctx;

	RP_ASSERT(s->arrived - s->greeted < CONTROL_NATS_DEALT_MAX);
	s->arrivals[s->arrived % CONTROL_NATS_DEALT_MAX] = m->nats_socket.fd;
	s->arrived++;
}

static void shard_on_settings(
	void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_shard *s = ctx;
	struct rp_nats_settings *settings = rp_latest_take(&s->next_settings);

	RP_ASSERT(settings != NULL);
	rp_nats_configure(s->nats, settings);
	free(settings);
}

static void shard_on_tls(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_shard *s = ctx;
	struct rp_tls_config *tls = rp_latest_take(&s->next_tls);

	RP_ASSERT(tls != NULL);
	rp_nats_set_tls(s->nats, tls);
}

static void shard_write(void *ctx, struct rp_nats_write *write)
{
	struct nats_shard *s = ctx;
	const struct rp_ring_msg m = {.type = RP_RING_MSG_NATS_WRITE, .nats_write.write = write};

	rp_datapath_send(s->datapath, RP_DATAPATH_CONTROL, &m);
}

static void shard_on_written(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const char *reason = (const char *)m->bytes->data;

	rp_nats_write_done(m->nats_written.write, m->nats_written.rc, reason);
	rp_ring_msg_free(m);
}

static void shard_handshake(void *ctx, struct rp_nats_conn *conn, struct rp_tls_session *session)
{
	struct nats_shard *s = ctx;

	rp_handshaker_step(s->owner->handshaker, s->index, conn, session);
}

static void shard_on_step_done(
	void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_nats_handshake_done(m->tls_step_done.conn, m->tls_step_done.rc);
}

static void shard_release(void *ctx, struct rp_tls_session *session)
{
	struct nats_shard *s = ctx;

	rp_handshaker_release(s->owner->handshaker, s->index, session);
}

/* ---- To a shard ---- */

static void send_to_shard(struct nats_shard *s, const struct rp_ring_msg *m)
{
	rp_queue_proxy_send(control_queue_proxy(s->owner->env->host), s->index, m);
}

static void send_settings_to_shard(struct nats_shard *s, const struct rp_nats_settings *settings)
{
	struct rp_nats_settings *copy, *unread;

	if (!s->owner->has_started) {
		rp_nats_configure(s->nats, settings);
		return;
	}
	copy = rp_malloc(sizeof(*copy));
	*copy = *settings;
	unread = rp_latest_put(&s->next_settings, copy);
	if (unread)
		free(unread);
	else
		send_to_shard(s, &(struct rp_ring_msg){.type = RP_RING_MSG_NATS_SETTINGS});
}

/* The shard takes over the reference to `tls`. */
static void send_tls_to_shard(struct nats_shard *s, struct rp_tls_config *tls)
{
	struct rp_tls_config *unread;

	if (!s->owner->has_started) {
		rp_nats_set_tls(s->nats, tls);
		return;
	}
	unread = rp_latest_put(&s->next_tls, tls);
	if (unread)
		rp_tls_config_unref(unread);
	else
		send_to_shard(s, &(struct rp_ring_msg){.type = RP_RING_MSG_NATS_TLS});
}

/* ---- Definitions ---- */

/* A hidden key can hold a node's record or the state of auth, on which the settings depend. */
static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	struct nats_module *n = ctx;

	if (count > 0 && rp_kv_is_hidden(rp_kv_version_key(events[0].kv)))
		rp_loop_timer_in(n->env->loop, &n->update_timer, 0);
}

/*
 * Reports the outcome of a write to its shard, after the definitions that the outcome rests on, and
 * frees the proposal.
 */
static void proposal_finish(struct nats_proposal *p)
{
	const struct rp_span reason = {(const uint8_t *)p->reason, strlen(p->reason) + 1};
	const struct rp_ring_msg m = {.type = RP_RING_MSG_NATS_WRITTEN,
		.bytes = rp_ring_bytes_join(&reason, 1),
		.nats_written = {.write = p->write, .rc = p->rc}};

	control_catalog_publish(p->shard->owner->env->catalog);
	send_to_shard(p->shard, &m);
	free(p);
}

static void propose(struct nats_proposal *p);
static void update(void *ctx);

static void on_proposed(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct nats_proposal *p = ctx;
	const struct rp_catalog *catalog = control_catalog_current(p->shard->owner->env->catalog);
	struct rp_list deferred, *link;

	rp_list_init(&deferred);
	rp_list_splice_back(&deferred, &p->shard->owner->deferred);
	if (status == RP_GRPC_INVALID_ARGUMENT && p->write->version < catalog->stream_version) {
		/*
		 * The shard finds the conflict with the newer definitions, and knows its
		 * error code.
		 */
		p->rc = -ESTALE;
	} else if (status != RP_GRPC_OK || r->error) {
		bool is_full = status == RP_GRPC_OK ? r->error == RP_KV_NO_SPACE
						    : status == RP_GRPC_RESOURCE_EXHAUSTED;

		p->rc = is_full || status == RP_GRPC_INVALID_ARGUMENT ? -EPERM : -EIO;
		snprintf(p->reason, sizeof(p->reason), "%s",
			status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
	} else if (!r->txn.succeeded) {
		p->rc = -ESTALE;
	}
	rp_list_remove(&p->link);
	rp_arena_free(&p->arena);
	proposal_finish(p);
	while ((link = rp_list_pop_front(&deferred)))
		propose(rp_list_entry(link, struct nats_proposal, link));
}

static struct rp_span proposal_key(struct nats_proposal *p, struct rp_span path)
{
	return rp_definition_key_format(rp_arena_alloc(&p->arena, RP_DEFINITION_KEY_BYTES), path);
}

static struct rp_kv_op op_of(struct nats_proposal *p, const struct rp_nats_change *change)
{
	struct rp_span key = proposal_key(p, rp_span_of(change->path)), end = {0};

	if (change->value)
		return (struct rp_kv_op){
			.type = RP_KV_OP_PUT, .put = {key, rp_span_of(change->value)}};
	if (key.data[key.length - 1] == '/') {
		end = proposal_key(p, rp_span_of(change->path));
		((uint8_t *)end.data)[end.length - 1]++;
	}
	return (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {key, end}};
}

/*
 * Writes a shard's changes, unless the shard has checked the changes against outdated definitions.
 */
static void propose(struct nats_proposal *p)
{
	struct nats_module *n = p->shard->owner;
	const struct rp_catalog *catalog = control_catalog_current(n->env->catalog);
	const struct rp_nats_write *w = p->write;
	struct rp_span rest = rp_span_of(w->changes[0].path), queue = rp_subject_cut(&rest, '/');
	struct rp_kv_op *ops;

	/* Raft applies a proposal later, and the two proposals may conflict. */
	if (!rp_list_empty(&n->writes) && n->proposed_version == catalog->stream_version) {
		rp_list_push_back(&n->deferred, &p->link);
		return;
	}
	/* The writer checks for conflicts with other queues, whose changes thus do no harm. */
	if (w->version < control_catalog_queue_version(n->env->catalog, queue)) {
		p->rc = -ESTALE;
		proposal_finish(p);
		return;
	}
	if (w->expects_no_record && control_queue_is_durable(n->env->catalog, queue)) {
		p->rc = -EEXIST;
		proposal_finish(p);
		return;
	}
	ops = rp_arena_alloc(&p->arena, w->count * sizeof(*ops));
	for (uint32_t i = 0; i < w->count; i++)
		ops[i] = op_of(p, &w->changes[i]);
	/* The last change is that of the stream itself, or of one consumer. */
	p->compares[0] = control_catalog_unchanged(n->env->catalog, proposal_key(p, queue));
	p->compares[1] = control_catalog_unchanged(
		n->env->catalog, proposal_key(p, rp_span_of(w->changes[w->count - 1].path)));
	p->txn = (struct rp_kv_txn){.compares = p->compares,
		.compare_count = RP_ARRAY_SIZE(p->compares),
		.success = ops,
		.success_count = w->count,
		.unchecked = true,
		.is_confined = control_catalog_quota(n->env->catalog, queue) != NULL};
	rp_list_push_back(&n->writes, &p->link);
	n->proposed_version = catalog->stream_version;
	control_writer_propose_for_shard(n->env->writer, &p->txn, w->author, on_proposed, p);
}

static void on_write(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct nats_module *n = ctx;
	struct nats_proposal *p = rp_zalloc(sizeof(*p));

	*p = (struct nats_proposal){.shard = &n->shards[from], .write = m->nats_write.write};
	propose(p);
}

/* ---- Settings ---- */

static bool is_loopback(const char *address)
{
	struct rp_conf_endpoint e;

	return rp_conf_endpoint_parse(address, 2379, &e) == 0 && rp_conf_endpoint_is_loopback(&e);
}

static void list_append(char list[RP_NATS_URLS_BYTES], const char *address)
{
	size_t used = strlen(list);

	if (address[0] && used + strlen(address) + 2 <= RP_NATS_URLS_BYTES)
		snprintf(list + used, RP_NATS_URLS_BYTES - used, "%s%s", used ? "," : "", address);
}

static void advertise(struct rp_nats_settings *s, const char *address)
{
	list_append(s->local_urls, address);
	if (!is_loopback(address))
		list_append(s->remote_urls, address);
}

static enum rp_nats_leader leader_state(const struct nats_module *n)
{
	if (!n->env->raft->kv)
		return RP_NATS_LEADER_UNUSED;
	if (n->env->raft->status->leader == 0)
		return RP_NATS_LEADER_MISSING;
	/*
	 * Raft also works over the connections that the peers have opened, but the queues do not.
	 */
	if (n->env->raft->status->voters > 1 && control_reaches_no_peer(n->env->host))
		return RP_NATS_LEADER_MISSING;
	return RP_NATS_LEADER_KNOWN;
}

/*
 * Lists the NATS addresses of the peers that serve. A node without a leader may be the one that is
 * cut off, and therefore lists its unreachable peers too. Returns true if any peer is known to
 * serve. Edge nodes are only for the clients on their own hosts.
 */
static bool list_peers(struct nats_module *n, struct rp_nats_settings *s)
{
	/* Peers that reach this node at a loopback address are on this host. */
	bool one_host = is_loopback(control_own_peer_url(n->env->members)), any = false;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;
		struct rp_node_record record;

		if (!rp_repl_peer_get(
			    rp_queue_proxy_repl(control_queue_proxy(n->env->host)), i, &info) ||
			info.self || info.is_edge ||
			!rp_queue_proxy_node_get(
				control_queue_proxy(n->env->host), info.node, &record) ||
			record.draining)
			continue;
		if (info.state == RP_REPL_ONLINE)
			any = true;
		else if (s->leader != RP_NATS_LEADER_MISSING)
			continue;
		if (one_host || !is_loopback(record.nats))
			advertise(s, record.nats);
		list_append(s->port_urls, record.port_nats);
	}
	return any;
}

/*
 * Completes the lists of list_peers(). Clients forget the addresses that are missing from a list,
 * so this node is listed too.
 */
static void list_self(const struct nats_module *n, struct rp_nats_settings *s)
{
	const struct rp_node_record *self = &n->env->config.self;

	/* The clients of a port leave the ports only if no other node serves on a port. */
	if (s->port_urls[0] == '\0')
		strcpy(s->port_urls, s->remote_urls);
	if (s->local_urls[0] == '\0' || s->lame_duck)
		return;
	advertise(s, self->nats);
	list_append(s->port_urls, self->port_nats);
}

/* Adds an address for other hosts to `uncertified`, unless the certificate is valid for it. */
static void check_certified(
	struct nats_module *n, const struct rp_tls_config *tls, const char *address)
{
	struct rp_conf_endpoint e;

	if (rp_conf_endpoint_parse(address, 0, &e) != 0 || strstr(n->uncertified, address))
		return;
	if (rp_conf_endpoint_is_loopback(&e) || rp_conf_endpoint_is_wildcard(&e))
		return;
	if (!rp_tls_config_has_host(tls, e.host))
		list_append(n->uncertified, address);
}

/* Finds the addresses at which a client that verifies the certificate would refuse this node. */
static void find_uncertified(struct nats_module *n, const struct rp_tls_config *tls)
{
	const struct rp_node_record *self = &n->env->config.self;
	const struct rp_conf *conf = n->env->conf;

	n->uncertified[0] = '\0';
	check_certified(n, tls, self->nats);
	check_certified(n, tls, self->port_nats);
	for (unsigned i = 0; i < n->addresses.count; i++) {
		const struct rp_conf_endpoint *e = &n->addresses.items[i];
		bool is_on_port = rp_conf_endpoint_port(conf, e) != RP_CONF_KERNEL;
		const char *advertised = is_on_port ? self->port_nats : self->nats;
		char address[300];

		/* Clients know the listener under another address, such as a DNS name. */
		if (!strstr(conf->nats.listen, advertised))
			continue;
		rp_conf_endpoint_format(e, address, sizeof(address));
		check_certified(n, tls, address);
	}
}

/* Gives each shard its own TLS configuration, because two shards must not share one. */
static int send_tls(struct nats_module *n, char *error, size_t error_size)
{
	n->tls_stamp = control_tls_current(n->env->tls)->stamp;
	for (uint32_t i = 0; i < n->shard_count; i++) {
		struct rp_tls_config *tls =
			control_tls_server(n->env->conf, &rp_tls_openssl, error, error_size);

		if (!tls)
			return -EINVAL;
		if (i == 0)
			find_uncertified(n, tls);
		send_tls_to_shard(&n->shards[i], tls);
	}
	return 0;
}

_Static_assert(RP_CONF_NATS_PATTERNS_BYTES <= RP_NATS_PATTERNS_BYTES, "valid patterns must fit");

static void list_patterns(char *out, const struct rp_conf_list *patterns)
{
	for (unsigned i = 0; i < patterns->count; i++)
		out = stpcpy(out, patterns->items[i]) + 1;
}

/* Fills in the settings that only describe the node to its clients. */
static void describe_node(const struct nats_module *n, struct rp_nats_settings *s)
{
	const struct rp_conf *conf = n->env->conf;
	const struct rp_conf_endpoint *first = &n->addresses.items[0];

	snprintf(s->name, sizeof(s->name), "%s", conf->name);
	if (n->env->config.has_cluster || n->env->raft->kv)
		s->cluster = n->env->cluster_id;
	snprintf(s->host, sizeof(s->host), "%s", first->host);
	s->port = first->port;
	s->verifies_certificates = conf->tls.client_cert_auth || conf->tls.ca_file[0] != '\0';
}

/* Records whether the leader is missing, and returns for how long it has been. */
static uint64_t time_without_leader_ns(struct nats_module *n, enum rp_nats_leader leader)
{
	uint64_t now_ns = rp_loop_now_ns(n->env->loop);

	if (leader != RP_NATS_LEADER_MISSING) {
		n->leader_lost_ns = 0;
		return 0;
	}
	if (n->leader_lost_ns == 0)
		n->leader_lost_ns = now_ns;
	return now_ns - n->leader_lost_ns;
}

static uint32_t ping_interval_s(const struct rp_conf *conf)
{
	/* The default of nats-server's ping_interval. */
	static const uint32_t default_s = 120;

	if (conf->keepalive.ping_interval_s == RP_CONF_AUTO_U32)
		return default_s;
	return conf->keepalive.ping_interval_s;
}

/* Sends the settings to the shards if the settings have changed. */
static void update(void *ctx)
{
	struct nats_module *n = ctx;
	const struct rp_conf *conf = n->env->conf;
	struct control_nats_limit limit = control_limits_nats_connections(conf);
	struct rp_nats_settings s;
	char error[256];
	uint64_t leaderless_ns;
	bool has_successor;

	/* The padding takes part in the comparison below. */
	memset(&s, 0, sizeof(s));
	s.node = n->env->config.self.node;
	if (n->env->raft->kv)
		s.replicas_max = RP_MIN(
			RP_MAX(n->env->raft->status->voters, 1u), (uint32_t)RP_RAFT_VOTERS_MAX);
	describe_node(n, &s);
	s.leader = leader_state(n);
	leaderless_ns = time_without_leader_ns(n, s.leader);
	s.has_long_lacked_leader = leaderless_ns >= LEADER_WAIT_NS;
	has_successor = list_peers(n, &s);
	s.wall_offset_ns = n->env->config.clock->wall_offset_ns / 1000000 * 1000000;
	s.memory_bytes = rp_conf_nats_shard_memory_bytes(conf, n->serving_count);
	s.ping_interval_ns = ping_interval_s(conf) * RP_NS_PER_S;
	s.payload_bytes_max = (uint32_t)conf->limits.message_bytes;
	s.connections_max = limit.connections;
	s.connections_bound = limit.bound;
	s.connections_per_address_max = conf->nats.connections_per_address;
	s.definitions_max = conf->nats.definitions;
	s.ack_wait_ms = conf->nats.ack_wait_ms;
	list_patterns(s.as_workqueue, &conf->nats.as_workqueue);
	s.auth_required = rp_auth_is_enabled(rp_api_auth(control_api(n->env->services)));
	/*
	 * The queues of a draining node without peers stay, and only clients can empty the queues.
	 */
	s.alone = !has_successor;
	s.lame_duck = control_phase_stop(n->env->phase) != CONTROL_STOP_NONE ||
		      control_is_behind(n->env->phase) ||
		      (control_is_draining(n->env->phase) && has_successor);
	list_self(n, &s);
	if (memcmp(&s, &n->settings, sizeof(s)) != 0) {
		memcpy(&n->settings, &s, sizeof(s));
		for (uint32_t i = 0; i < n->shard_count; i++)
			send_settings_to_shard(&n->shards[i], &s);
	}
	n->node.memory_bytes = rp_queues_memory_bytes(n->shards[0].queues);
	n->node.storage_bytes = control_durable_report(n->env->durable)->stats.log_bytes;
	if (conf->nats.tls && n->tls_stamp != control_tls_current(n->env->tls)->stamp &&
		send_tls(n, error, sizeof(error)) != 0)
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR, "nats: the old certificates stay in use: %s",
			error);
	rp_loop_timer_in(n->env->loop, &n->update_timer, UPDATE_NS);
}

/*
 * Returns true while clients are leaving a node that drains or stops, and may still ack messages.
 * The update starts lame-duck mode without delay.
 */
static bool nats_is_busy(void *ctx)
{
	struct nats_module *n = ctx;

	if (!n->is_enabled)
		return false;
	update(n);
	return n->settings.lame_duck && n->node.limits[RP_NATS_LIMIT_CONNECTIONS].used > 0;
}

static uint32_t nats_consumers(void *ctx)
{
	struct nats_module *n = ctx;

	return n->is_enabled ? n->node.consumers : 0;
}

static struct rp_admin_nats_state nats_state(void *ctx)
{
	struct nats_module *n = ctx;
	uint64_t handshakes_failed = 0;

	for (uint32_t i = 0; i < n->shard_count; i++)
		handshakes_failed += __atomic_load_n(
			&rp_nats_counters(n->shards[i].nats)->handshakes_failed, __ATOMIC_RELAXED);
	return (struct rp_admin_nats_state){
		.connections = (uint32_t)n->node.limits[RP_NATS_LIMIT_CONNECTIONS].used,
		.port_connections = n->node.port_connections,
		.handshakes_failed = handshakes_failed,
		.uncertified = n->uncertified,
	};
}

static void nats_metrics(void *ctx, struct rp_metrics *m)
{
	struct nats_module *n = ctx;

	if (!n->is_enabled)
		return;
	rp_metrics_add(
		m, RP_METRIC_nats_connections, "", n->node.limits[RP_NATS_LIMIT_CONNECTIONS].used);
	rp_metrics_add(m, RP_METRIC_nats_port_connections, "", n->node.port_connections);
	rp_metrics_add(m, RP_METRIC_nats_subscriptions, "", n->node.subscriptions);
	for (uint32_t i = 0; i < n->shard_count; i++) {
		const struct rp_nats_counters *c = rp_nats_counters(n->shards[i].nats);
		char labels[32];

		snprintf(labels, sizeof(labels), "shard=\"%u\"", i);
#define X(field, help)  \
	rp_metrics_add( \
		m, RP_METRIC_nats_##field, labels, __atomic_load_n(&c->field, __ATOMIC_RELAXED));
		RP_NATS_COUNTERS(X)
#undef X
	}
}

/* ---- Listening ---- */

static void acceptors_watch(struct nats_module *n, uint32_t events)
{
	for (uint32_t i = 0; i < n->acceptor_count; i++)
		rp_loop_fd_modify(&n->acceptors[i].watch, events);
}

static void on_accept_timer(void *ctx)
{
	acceptors_watch(ctx, EPOLLIN);
}

static void acceptors_pause(struct nats_module *n)
{
	acceptors_watch(n, 0);
	rp_loop_timer_in(n->env->loop, &n->accept_timer, ACCEPT_PAUSE_NS);
}

/* The shards take turns. One that greets nobody must not use up the sockets that may be dealt. */
static struct nats_shard *choose_shard(struct nats_module *n)
{
	struct nats_shard *s = NULL;

	for (uint32_t i = 0; i < n->serving_count; i++) {
		s = &n->shards[n->serving[n->next_serving]];
		n->next_serving = (n->next_serving + 1) % n->serving_count;
		if (s->dealt < CONTROL_NATS_DEALT_MAX / 2)
			break;
	}
	return s;
}

static void on_acceptable(void *ctx, uint32_t events)
{
	struct nats_acceptor *a = ctx;
	struct nats_module *n = a->owner;

	for (unsigned i = 0; i < ACCEPTS_MAX; i++) {
		bool shards_are_behind = n->dealt >= CONTROL_NATS_DEALT_MAX;
		struct nats_shard *s;
		int fd;

		if (shards_are_behind) {
			acceptors_pause(n);
			return;
		}
		fd = accept4(a->watch.fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
		if (fd < 0 && (errno == EAGAIN || errno == ECONNABORTED))
			return;
		if (fd < 0) {
			rp_accept_log(&n->accept_log, RP_LOG_NODE, "NATS", errno,
				rp_loop_now_ns(n->env->loop));
			acceptors_pause(n);
			return;
		}
		s = choose_shard(n);
		atomic_fetch_add(&s->dealt, 1);
		atomic_fetch_add(&n->dealt, 1);
		send_to_shard(s, &(struct rp_ring_msg){
					 .type = RP_RING_MSG_NATS_SOCKET, .nats_socket.fd = fd});
	}
}

/* Returns the options that find a client whose host has vanished, as on the etcd API. */
static struct rp_conn_options client_options(const struct rp_conf *conf)
{
	uint32_t idle_s = conf->keepalive.idle_s, timeout_s = conf->keepalive.timeout_s;

	return (struct rp_conn_options){
		.user_timeout_ns = timeout_s * RP_NS_PER_S,
		.keepalive_idle_ns = timeout_s ? idle_s * RP_NS_PER_S : 0,
		.keepalive_interval_ns = RP_NS_PER_S,
		.keepalive_probes = timeout_s ? RP_MIN(timeout_s - idle_s, 127u) : 1,
		/* Unlike a peer, a client may be far away and may delay its ACKs as Linux does. */
		.rto_min_ns = 200 * RP_NS_PER_MS,
		.peer_ack_delay_ns = 40 * RP_NS_PER_MS,
		.congestion = RP_CONGESTION_CUBIC,
		.ecn = RP_ECN_ACCEPT,
	};
}

static void set_option(int fd, int level, int name, uint64_t value)
{
	setsockopt(fd, level, name, &(int){(int)value}, sizeof(int));
}

/* Accepted sockets inherit the options of the listening socket. */
static int acceptor_open(struct nats_module *n, const struct http_addr *address)
{
	int fd = socket(address->sa.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), rc;
	struct rp_conn_options o = client_options(n->env->conf);
	struct nats_acceptor *a = &n->acceptors[n->acceptor_count];

	if (fd < 0)
		return -errno;
	set_option(fd, SOL_SOCKET, SO_REUSEADDR, 1);
	set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
	set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, o.user_timeout_ns / RP_NS_PER_MS);
	set_option(fd, SOL_SOCKET, SO_KEEPALIVE, o.keepalive_idle_ns > 0);
	set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, RP_MAX(o.keepalive_idle_ns / RP_NS_PER_S, 1u));
	set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, 1);
	set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, o.keepalive_probes);
	/*
	 * The kernel's memory is outside nats.memory_bytes, so unsent output stays in the listener.
	 */
	set_option(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, 128 << 10);
	a->owner = n;
	rp_loop_fd_setup(&a->watch, on_acceptable, a);
	rc = bind(fd, (const struct sockaddr *)&address->sa, address->length) < 0 ||
			     listen(fd, 4096) < 0
		     ? -errno
		     : rp_loop_fd_add(n->env->loop, &a->watch, fd, EPOLLIN);
	if (rc == 0)
		n->acceptor_count++;
	else
		close(fd);
	return rc;
}

static int listen_on_kernel(struct nats_module *n, const struct rp_conf_endpoint *e)
{
	struct http_addr addresses[HTTP_ADDR_MAX];
	uint32_t earlier_count = n->acceptor_count;
	struct http_target target;
	char text[300];
	int count, rc = -EADDRNOTAVAIL;

	rp_conf_endpoint_format(e, text, sizeof(text));
	if (http_target_parse(&target, text) != 0)
		return -EINVAL;
	count = http_target_lookup(&target, addresses);
	/* A name may also have addresses of a family that the host lacks. */
	for (int i = 0; i < count; i++) {
		rc = acceptor_open(n, &addresses[i]);
		if (rc != 0 && rc != -EAFNOSUPPORT && rc != -EADDRNOTAVAIL)
			return rc;
	}
	return n->acceptor_count > earlier_count ? 0 : rc;
}

_Static_assert(RP_CONF_ENDPOINTS_MAX <= RP_NATS_TCP_ADDRESSES_MAX, "all addresses must fit");

/* Returns a listener with those addresses of nats.listen that a DPDK port has. */
static struct rp_nats_tcp addresses_on_port(const struct nats_module *n, uint32_t port)
{
	struct rp_nats_tcp tcp = {0};

	for (unsigned i = 0; i < n->addresses.count; i++) {
		const struct rp_conf_endpoint *e = &n->addresses.items[i];
		struct rp_endpoint *address = &tcp.addresses[tcp.address_count];
		bool six;

		if (rp_conf_endpoint_port(n->env->conf, e) != (int)port)
			continue;
		rp_conf_ip_parse(e->host, address->addr, &six);
		address->port = e->port;
		address->family = six ? 6 : 4;
		tcp.address_count++;
	}
	return tcp;
}

/* Listens on all addresses that a DPDK port has in nats.listen, unless that has been done. */
static int listen_on_port(struct nats_module *n, uint32_t port)
{
	struct rp_conn_options options = client_options(n->env->conf);
	int rc = 0;

	for (uint32_t i = 0; i < n->shard_count && rc == 0; i++) {
		struct rp_tcp_stack *stack =
			rp_datapath_tcp(rp_shard_datapath(n->env->config.shards[i]), port);
		struct rp_nats_tcp *tcp = &n->shards[i].tcp[port];

		if (!stack || tcp->nats)
			continue;
		*tcp = addresses_on_port(n, port);
		tcp->nats = n->shards[i].nats;
		rc = rp_nats_tcp_listen(tcp, stack, &options);
	}
	return rc;
}

static int listen_on(
	struct nats_module *n, const struct rp_conf_endpoint *e, char *error, size_t error_size)
{
	const struct rp_conf *conf = n->env->conf;
	int port = rp_conf_endpoint_port(conf, e), rc = 0;
	char text[300];

	rp_conf_endpoint_format(e, text, sizeof(text));
	/* bind_default() has bound the default address. */
	if (port != RP_CONF_KERNEL)
		rc = listen_on_port(n, (uint32_t)port);
	else if (!rp_conf_nats_is_default(conf))
		rc = listen_on_kernel(n, e);
	if (rc != 0) {
		snprintf(error, error_size, "nats.listen: cannot listen on %s: %s", text,
			strerror(-rc));
		return rc;
	}
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "nats: listening on %s over %s%s", text,
		port == RP_CONF_KERNEL ? "kernel sockets" : "the userspace TCP stack",
		conf->nats.tls ? " with TLS" : "");
	return 0;
}

static int nats_listen(void *ctx, struct control_error *error)
{
	struct nats_module *n = ctx;

	if (!n->is_enabled)
		return 0;
	for (unsigned i = 0; i < n->addresses.count; i++) {
		int rc = listen_on(n, &n->addresses.items[i], error->text, error->size);

		if (rc != 0)
			return rc;
	}
	control_limits_log_nats(n->env->conf);
	return 0;
}

/* ---- The start and the end ---- */

static const struct rp_datapath_nats_ops datapath_ops = {
	.catalog = rp_nats_set_catalog,
	.block = rp_nats_on_block,
	.frame = rp_nats_on_frame,
	.exhausted = rp_nats_on_exhausted,
	.reset = rp_nats_on_reset,
	.reachable = rp_nats_on_reachable,
	.list_users = rp_nats_list_users,
};

/* Runs on the shard. */
static struct rp_queue_policy shard_policy(void *ctx, struct rp_span queue)
{
	return rp_queues_policy(((const struct nats_shard *)ctx)->queues, queue);
}

static bool listens_on_a_port(const struct nats_module *n)
{
	return rp_conf_nats_addresses_on(n->env->conf, RP_CONF_KERNEL) < n->addresses.count;
}

/*
 * Only a shard with a TCP stack can serve the clients of a DPDK port. Those shards then get all of
 * the memory, and therefore the kernel sockets too. Such a shard has a stack on every port.
 */
static void choose_serving_shards(struct nats_module *n)
{
	bool needs_stack = listens_on_a_port(n);

	for (uint32_t i = 0; i < n->env->config.self.shards; i++) {
		if (needs_stack && !rp_datapath_tcp(rp_shard_datapath(n->env->config.shards[i]), 0))
			continue;
		n->serving[n->serving_count] = i;
		n->serving_count++;
	}
	RP_ASSERT(n->serving_count > 0);
}

static int shard_open(struct nats_module *n, struct rp_shard *shard)
{
	struct nats_shard *s = &n->shards[n->shard_count++];
	struct rp_nats_config config = {
		.node_id = n->env->config.self.node,
		.shard = n->shard_count - 1,
		.shards = n->env->config.self.shards,
		.mesh = &rp_datapath_nats_mesh,
		.mesh_ctx = rp_shard_datapath(shard),
		.node = &n->node,
		.service = rp_datapath_service(rp_shard_datapath(shard)),
		.auth = rp_api_auth(control_api(n->env->services)),
		.login_home = control_logins_shard_home(n->env->logins, n->shard_count - 1),
		.uuid_seed = random_u64(),
		.stacks = listens_on_a_port(n) ? n->serving_count : 0,
		.write = shard_write,
		.handshake = shard_handshake,
		.lent_max = RP_MIN(LENT_PER_THREAD * rp_pool_threads_max(),
			RP_HANDSHAKER_LENT_MAX - RP_LINK_LENT_MAX),
		.release = shard_release,
		.policy = shard_policy,
		.ctx = s,
	};

	*s = (struct nats_shard){
		.owner = n,
		.queues = rp_datapath_queues(rp_shard_datapath(shard)),
		.index = config.shard,
		.datapath = rp_shard_datapath(shard),
		.nats = rp_nats_create(&config, rp_loop_clock_ns()),
		.tcp = rp_zalloc(RP_MAX(n->env->conf->ports_count, 1u) * sizeof(*s->tcp)),
		.sockets.epoll_fd = -1,
	};
	rp_datapath_set_nats(s->datapath, &datapath_ops, s->nats);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_SOCKET, shard_on_socket, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_SETTINGS, shard_on_settings, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_TLS, shard_on_tls, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_NATS_WRITTEN, shard_on_written, s);
	rp_datapath_set_handler(s->datapath, RP_RING_MSG_TLS_STEP_DONE, shard_on_step_done, s);
	if (rp_conf_nats_addresses_on(n->env->conf, RP_CONF_KERNEL) > 0) {
		s->sockets.epoll_fd = epoll_create1(EPOLL_CLOEXEC);
		if (s->sockets.epoll_fd < 0)
			return -errno;
	}
	return rp_shard_add_protocol(shard, &(struct rp_protocol){
						    .receive = shard_receive,
						    .flush = shard_flush,
						    .sleep_begin = shard_sleep_begin,
						    .sleep_end = shard_sleep_end,
						    .fd = s->sockets.epoll_fd,
						    .ctx = s,
					    });
}

/* Starts the handshake threads and gives the listeners their certificates. Returns 0 or -errno. */
static int start_tls(struct nats_module *n, struct control_error *error)
{
	n->handshaker = rp_handshaker_create(n->env->config.rings, RP_RING_MSG_TLS_STEP_DONE,
		n->shard_count, rp_pool_threads_max(), HANDSHAKER_SLOTS);
	if (!n->handshaker) {
		int rc = -errno;

		snprintf(error->text, error->size,
			"nats.tls: cannot start the threads for handshakes: %s; raise the limit on tasks",
			strerror(-rc));
		return rc;
	}
	return send_tls(n, error->text, error->size);
}

static int nats_init(void *ctx, struct control_error *error)
{
	struct nats_module *n = ctx;
	int rc = 0;

	if (!n->is_enabled)
		return 0;
	n->hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = n};
	rp_kv_hook_add(rp_queue_proxy_kv(control_queue_proxy(n->env->host)), &n->hook);
	rp_queue_proxy_set_handler(
		control_queue_proxy(n->env->host), RP_RING_MSG_NATS_WRITE, on_write, n);
	rp_admin_set_nats(control_admin(n->env->admin_backend), nats_state, n);
	choose_serving_shards(n);
	for (uint32_t i = 0; i < n->env->config.self.shards && rc == 0; i++)
		rc = shard_open(n, n->env->config.shards[i]);
	if (rc == 0 && n->env->raft->kv) {
		n->raft_hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = n};
		rp_kv_hook_add(n->env->raft->kv, &n->raft_hook);
	}
	if (rc == 0 && n->env->conf->nats.tls)
		rc = start_tls(n, error);
	if (rc == 0)
		update(n);
	n->has_started = true;
	return rc;
}

static void nats_drain(void *ctx, bool on)
{
	struct nats_module *n = ctx;

	if (n->is_enabled)
		update(n);
}

static void nats_reload(void *ctx, const struct rp_conf *next)
{
	struct nats_module *n = ctx;

	if (!n->is_enabled)
		return;
	/* The cipher suites may have changed although the files have not. */
	n->tls_stamp = 0;
	rp_loop_timer_in(n->env->loop, &n->update_timer, 0);
}

static void nats_fini(void *ctx)
{
	struct nats_module *n = ctx;
	struct rp_list *link;

	if (!n->is_enabled)
		return;
	if (n->handshaker) {
		rp_handshaker_stop(n->handshaker);
		/* The listeners must get their lent sessions back before they are destroyed. */
		control_queue_proxy_host_settle(n->env->host);
	}
	if (n->hook.on_commit)
		rp_kv_hook_remove(rp_queue_proxy_kv(control_queue_proxy(n->env->host)), &n->hook);
	if (n->raft_hook.on_commit)
		rp_kv_hook_remove(n->env->raft->kv, &n->raft_hook);
	rp_loop_timer_cancel(&n->accept_timer);
	rp_loop_timer_cancel(&n->update_timer);
	for (uint32_t i = 0; i < n->acceptor_count; i++) {
		int fd = n->acceptors[i].watch.fd;

		rp_loop_fd_remove(&n->acceptors[i].watch);
		close(fd);
	}
	rp_list_splice_back(&n->writes, &n->deferred);
	while ((link = rp_list_pop_front(&n->writes))) {
		struct nats_proposal *p = rp_list_entry(link, struct nats_proposal, link);

		rp_arena_free(&p->arena);
		free(p);
	}
	for (uint32_t i = 0; i < n->shard_count; i++) {
		/* The shards have stopped, so the queues must not get further commands. */
		rp_service_disconnect(
			rp_datapath_service(rp_shard_datapath(n->env->config.shards[i])));
		rp_datapath_set_nats(rp_shard_datapath(n->env->config.shards[i]), NULL, NULL);
		rp_nats_destroy(n->shards[i].nats);
		free(n->shards[i].tcp);
		while (n->shards[i].greeted != n->shards[i].arrived)
			close(n->shards[i]
					.arrivals[n->shards[i].greeted++ % CONTROL_NATS_DEALT_MAX]);
		if (n->shards[i].sockets.epoll_fd >= 0)
			close(n->shards[i].sockets.epoll_fd);
	}
	rp_handshaker_destroy(n->handshaker);
	n->is_enabled = false;
}

/*
 * Binds the default of nats.listen, or turns the listener off if that fails. That must be known
 * before the node publishes its record and divides its descriptors.
 */
static void bind_default(struct nats_module *n)
{
	int rc = listen_on_kernel(n, &n->addresses.items[0]);

	if (rc == 0)
		return;
	RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
		"nats.listen: cannot listen on the default address %s: %s; continuing without the "
		"NATS listener; set nats.listen to a free address, or to \"\" for no listener",
		n->env->conf->nats.listen, strerror(-rc));
	/* With only one of the addresses of localhost, clients would reach different servers. */
	nats_fini(n);
	rp_conf_nats_withdraw(n->env->config.conf);
	n->env->config.self.nats[0] = '\0';
}

static void *nats_create(struct control_env *env)
{
	static const struct control_catalog_rules rules = {
		.check = rp_nats_check_definition, .find_ignored = rp_nats_find_ignored};
	struct nats_module *n = rp_zalloc(sizeof(*n));

	n->env = env;
	/* A node without a listener also takes definitions, for the listeners of its peers. */
	control_catalog_set_rules(env->catalog, &rules);
	if (env->conf->nats.listen[0] == '\0' || !env->config.shards)
		return n;
	n->is_enabled = true;
	rp_conf_endpoints_parse(env->conf->nats.listen, &n->addresses);
	n->node.hash_key = rp_hash_key_random();
	rp_list_init(&n->writes);
	rp_list_init(&n->deferred);
	rp_loop_timer_setup(&n->accept_timer, on_accept_timer, n);
	rp_loop_timer_setup(&n->update_timer, update, n);
	if (rp_conf_nats_is_default(env->conf))
		bind_default(n);
	return n;
}

const struct rp_module rp_nats_module = {
	.name = "nats",
	.create = nats_create,
	.init = nats_init,
	.listen = nats_listen,
	.reload = nats_reload,
	.metrics = nats_metrics,
	.drain = nats_drain,
	.is_busy = nats_is_busy,
	.consumers = nats_consumers,
	.fini = nats_fini,
	.destroy = free,
};
