/* SPDX-License-Identifier: Apache-2.0 */

/* Rehearses a restart; see restart_check.h. */

#include <errno.h>
#include <netdb.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include <api/grpc/client.h>
#include <base/loop/background.h>
#include <net/port/port.h>
#include <node/control/cluster/trial_dial.h>
#include <node/control/lifecycle/restart_check.h>
#include <node/control/security/self_handshake.h>
#include <node/control/server/credentials.h>
#include <node/control/security/file_probe.h>

/*
 * Each step of the thread counts as hung after a number of ticks. A deadline would also pass while
 * the whole process is stalled.
 */
#define TICK_NS (100 * RP_NS_PER_MS)
#define FILE_TICKS_MAX 25
/*
 * The last step reads only files that have just been probed, but makes TLS handshakes, which take
 * seconds on an overloaded host. `ringpostctl safe-to-stop` waits for 30 s.
 */
#define CREDENTIALS_TICKS_MAX 200

static const char credentials_step[] = "the credentials";

#define REMEDY_FILE "repair the file before the node stops"
#define REMEDY_PEERS \
	"give the nodes the same secret and certificates from the same CA, and run `ringpostctl reload` on each node that you change"

struct control_restart_check {
	struct control_env *env;
	control_restart_fn done;
	void *ctx;

	/* Both are NULL unless a thread runs. A thread that hangs outlives its check. */
	struct rp_background *thread;
	struct rehearsal *rehearsal;
	bool is_awaited;  /* A check has started, and `done` has not been called. */
	unsigned ticks;	  /* The ticks since the thread began its present step. */
	const char *step; /* The thread's `reading` at the latest tick. */
	struct rp_loop_timer timer;
};

/*
 * The work of one thread. The thread may outlive the node, and therefore has copies of all inputs.
 */
struct rehearsal {
	struct control_restart_check *owner; /* Only the control thread uses the owner. */

	struct rp_conf_source source;
	char *conf_file; /* The file that the node has loaded, or "". */
	bool changes_user;
	struct rp_node_record self;
	uint8_t cluster_uuid[RP_UUID_BYTES];
	char *peer_url;
	struct rp_ring_secrets running; /* The secrets in use. */
	bool has_peers;
	unsigned connected_count;
	struct control_trial_peer connected[CONTROL_TRIAL_PEERS_MAX];

	/* A static text that names the file being read, or NULL after the last file. */
	const char *_Atomic reading;
	struct rp_restart_report report;
};

__attribute__((format(printf, 4, 5))) static void add_fault(struct rp_restart_report *report,
	bool is_error, const char *remedy, const char *format, ...)
{
	struct rp_restart_fault *fault;
	va_list args;

	if (report->count == RP_RESTART_FAULTS_MAX)
		return;
	fault = &report->faults[report->count++];
	fault->is_error = is_error;
	fault->remedy = remedy;
	va_start(args, format);
	vsnprintf(fault->message, sizeof(fault->message), format, args);
	va_end(args);
}

/* ---- The thread: files ---- */

static void probe_file(struct rehearsal *r, const char *what, const char *path)
{
	int rc;

	r->reading = what;
	rc = control_file_probe(path);
	/* With the option `user`, the start reads the files as root. */
	if (rc == -EACCES && r->changes_user)
		add_fault(&r->report, /* is_error= */ false, "let the node's user read the file",
			"the node can neither check nor reload %s (%s): %s", what, path,
			strerror(-rc));
	else if (rc != 0)
		add_fault(&r->report, /* is_error= */ true, REMEDY_FILE,
			"the node could not start again, because %s (%s) cannot be read: %s", what,
			path, rc == -ESPIPE ? "the file is a FIFO" : strerror(-rc));
}

/* Probes the files that a start would read. */
static void probe_credentials(struct rehearsal *r, const struct rp_conf *c)
{
	bool serves_tls = rp_conf_has_https_client_url(c) || c->nats.tls;
	bool dials_tls = c->tls.peer_ca_file[0] != '\0';
	bool signs_tokens = c->auth.token != RP_CONF_TOKEN_SIMPLE;
	const struct {
		const char *option, *path;
		bool is_used;
	} files[] = {
		{"links.secret_file", c->links.secret_file, true},
		{"links.previous_secret_file", c->links.previous_secret_file, true},
		{"auth.root_password_file", c->auth.root_password_file, c->auth.required},
		{"metrics.password_file", c->metrics.password_file, true},
		{"auth.jwt_private_key", c->auth.jwt_private_key, signs_tokens},
		{"auth.jwt_public_key", c->auth.jwt_public_key, signs_tokens},
		{"tls.cert_file", c->tls.cert_file, serves_tls},
		{"tls.key_file", c->tls.key_file, serves_tls},
		{"tls.ca_file", c->tls.ca_file, serves_tls},
		{"tls.crl_file", c->tls.crl_file, serves_tls || dials_tls},
		{"tls.peer_cert_file", c->tls.peer_cert_file, dials_tls},
		{"tls.peer_key_file", c->tls.peer_key_file, dials_tls},
		{"tls.peer_ca_file", c->tls.peer_ca_file, dials_tls},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(files); i++) {
		if (files[i].is_used)
			probe_file(r, files[i].option, files[i].path);
	}
	r->reading = credentials_step;
}

static void load_credentials(struct rehearsal *r, const struct rp_conf *conf)
{
	struct rp_conf_report errors = {0};

	control_credentials_check(conf, &errors);
	for (unsigned i = 0; i < errors.count; i++) {
		const struct rp_conf_message *m = &errors.messages[i];

		add_fault(&r->report, /* is_error= */ true, REMEDY_FILE,
			"the node could not start again: %s%s%s", m->path, m->path[0] ? ": " : "",
			m->text);
	}
	rp_conf_report_free(&errors);
}

static void try_certificates(struct rehearsal *r, const struct rp_conf *conf)
{
	char error[512];
	int rc = control_self_handshake(conf, &r->self, r->peer_url, error, sizeof(error));

	if (rc != 0)
		add_fault(&r->report, /* is_error= */ true, CONTROL_CERTIFICATE_REMEDY,
			"the node could not join again, because %s", error);
}

/* ---- The thread: peers ---- */

static unsigned count_verdicts(const struct rehearsal *r, enum control_trial_verdict verdict)
{
	unsigned count = 0;

	for (unsigned i = 0; i < r->connected_count; i++)
		count += r->connected[i].verdict == verdict;
	return count;
}

static void report_refusals(struct rehearsal *r)
{
	unsigned refusals = count_verdicts(r, CONTROL_TRIAL_REFUSED);
	/*
	 * If only a few peers refuse, those peers are at fault, and the node still finds
	 * a majority.
	 */
	bool is_error = refusals > count_verdicts(r, CONTROL_TRIAL_ACCEPTED);
	const struct control_trial_peer *first = r->connected;
	char url[280];

	while (first->verdict != CONTROL_TRIAL_REFUSED)
		first++;
	rp_conf_endpoint_format(&first->url, url, sizeof(url));
	add_fault(&r->report, is_error, REMEDY_PEERS,
		"with its secret and certificates on disk, the node could not connect again to %u of %u peers, such as %s: %s",
		refusals, r->connected_count, url, first->cause);
}

static bool has_secret(const struct rp_ring_secrets *s, const uint8_t *secret, size_t length)
{
	struct rp_span wanted = {secret, length};

	return rp_span_equal((struct rp_span){s->secret, s->length}, wanted) ||
	       (length > 0 &&
		       rp_span_equal((struct rp_span){s->previous, s->previous_length}, wanted));
}

/*
 * Reports what the trial dials cannot show, by comparing the secrets on disk with the secrets
 * in use.
 */
static void compare_secrets(struct rehearsal *r, const struct rp_ring_secrets *stored)
{
	const struct rp_ring_secrets *running = &r->running;
	bool is_known = has_secret(running, stored->secret, stored->length);
	bool is_confirmed = count_verdicts(r, CONTROL_TRIAL_ACCEPTED) > 0;

	if (!is_known && !is_confirmed)
		add_fault(&r->report, /* is_error= */ true, REMEDY_PEERS,
			"the node may not join again, because links.secret_file differs from the secret in use, and no peer has confirmed the new secret");
	/* The files have skipped the second step of a rotation. */
	if (is_known && !has_secret(stored, running->secret, running->length))
		add_fault(&r->report, /* is_error= */ true,
			"keep the old secret in links.previous_secret_file until all nodes use the new secret",
			"the node could not join again, because the files lack the secret with which the peers still connect");
}

static void try_peers(struct rehearsal *r, const struct rp_conf *conf)
{
	struct control_trial_identity identity = {.node = r->self.node,
		.cluster_uuid = r->cluster_uuid,
		.auth_required = conf->auth.required};
	struct rp_conf_report errors = {0};
	struct control_tls_set tls = {0};
	struct rp_ring_secrets stored;
	char error[256];
	int rc = control_secrets_load(conf, &stored, &errors);

	if (rc == 0)
		rc = control_tls_load(conf, 0, &tls, error, sizeof(error));
	r->reading = NULL;
	identity.secret = (struct rp_span){stored.secret, stored.length};
	identity.tls = tls.peer;
	if (rc == 0)
		control_trial_dial(&identity, r->connected, r->connected_count);
	if (rc != 0)
		add_fault(&r->report, /* is_error= */ true, "repeat the command",
			"the files with the node's credentials have changed during the check");
	else if (count_verdicts(r, CONTROL_TRIAL_REFUSED) > 0)
		report_refusals(r);
	else
		compare_secrets(r, &stored);
	control_tls_free(&tls);
	rp_conf_report_free(&errors);
	explicit_bzero(&stored, sizeof(stored));
}

/* Returns true for an IP address that none of the kernel's interfaces has. */
static bool is_foreign_address(const char *host)
{
	const struct addrinfo hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
	struct addrinfo *address;
	bool is_foreign;
	int fd, rc;

	if (getaddrinfo(host, NULL, &hints, &address) != 0)
		return false;
	fd = socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	rc = bind(fd, address->ai_addr, address->ai_addrlen);
	is_foreign = rc != 0 && errno == EADDRNOTAVAIL;
	close(fd);
	freeaddrinfo(address);
	return is_foreign;
}

static void probe_listener(
	struct rehearsal *r, const char *option, const struct rp_conf_endpoint *e)
{
	if (!e->is_unix && is_foreign_address(e->host))
		add_fault(&r->report, /* is_error= */ true,
			"correct the configuration before the node stops",
			"the node could not start again, because this host lacks the address %s of %s",
			e->host, option);
}

/* Probes the IP addresses of the listeners. */
static void probe_listeners(struct rehearsal *r, const struct rp_conf *conf)
{
	struct rp_conf_endpoints nats;
	struct rp_conf_endpoint e;

	for (unsigned i = 0; i < conf->listen_client_urls.count; i++) {
		if (rp_conf_endpoint_parse(conf->listen_client_urls.items[i], 2379, &e) == 0)
			probe_listener(r, "listen_client_urls", &e);
	}
	for (unsigned i = 0; rp_conf_peer_listener(conf, i, &e); i++)
		probe_listener(r, "listen_peer_urls", &e);
	if (rp_conf_endpoint_parse(conf->metrics.listen, 0, &e) == 0)
		probe_listener(r, "metrics.listen", &e);
	if (rp_conf_endpoints_parse(conf->nats.listen, &nats) != 0)
		return;
	for (unsigned i = 0; i < nats.count; i++) {
		if (rp_conf_endpoint_port(conf, &nats.items[i]) == RP_CONF_KERNEL)
			probe_listener(r, "nats.listen", &nats.items[i]);
	}
}

static void probe_device(struct rehearsal *r, unsigned port, const char *device)
{
	char error[256];

	if (rp_port_check_device(device, error, sizeof(error)) != 0)
		add_fault(&r->report, /* is_error= */ true,
			"correct the configuration or prepare the device before the node stops",
			"the node could not start again: ports[%u]: %s", port, error);
}

static void probe_ports(struct rehearsal *r, const struct rp_conf *conf)
{
	for (unsigned i = 0; i < conf->ports_count; i++) {
		const struct rp_conf_port *port = &conf->ports[i];

		probe_device(r, i, port->device);
		for (unsigned k = 0; k < port->members.count; k++)
			probe_device(r, i, port->members.items[k]);
	}
}

/*
 * Takes the steps in the order of a start. After a fault, the later steps would only repeat the
 * fault. The other checks of `ringpostd --check-config` need the privileges that a running node has
 * dropped.
 */
static void rehearse_with(struct rehearsal *r, const struct rp_conf *conf)
{
	probe_ports(r, conf);
	probe_listeners(r, conf);
	if (r->report.count == 0)
		probe_credentials(r, conf);
	if (r->report.count == 0)
		load_credentials(r, conf);
	if (r->report.count == 0)
		try_certificates(r, conf);
	if (r->report.count == 0 && r->has_peers)
		try_peers(r, conf);
}

/* Returns true if the node's options have come from a source that cannot be read again. */
static bool has_fleeting_options(const struct rehearsal *r)
{
	struct stat st;

	return !r->source.argv || (stat(r->conf_file, &st) == 0 && !S_ISREG(st.st_mode));
}

static void rehearsal_run(void *ctx)
{
	struct rehearsal *r = ctx;
	struct rp_conf_report errors;
	struct rp_conf *conf;
	int rc;

	if (has_fleeting_options(r))
		return;
	probe_file(r, "the configuration", r->conf_file);
	if (r->report.count > 0)
		return;
	conf = rp_zalloc(sizeof(*conf));
	rc = rp_conf_load_source(&r->source, conf, &errors);
	/* An error can quote a line with a password, which a monitor must not see. */
	if (rc != 0)
		add_fault(&r->report, /* is_error= */ true,
			"list the errors with `ringpostd --config FILE --check-config`, and correct them before the node stops",
			"the node could not start again, because its configuration has errors: %s",
			r->conf_file);
	else
		rehearse_with(r, conf);
	rp_conf_report_free(&errors);
	rp_conf_free(conf);
	free(conf);
}

/* ---- The control thread ---- */

static char *text_copy(const char *text)
{
	return strcpy(rp_malloc(strlen(text) + 1), text);
}

static void rehearsal_release(void *ctx)
{
	struct rehearsal *r = ctx;

	for (int i = 0; i < r->source.argc; i++)
		free(r->source.argv[i]);
	free((void *)r->source.argv);
	free(r->conf_file);
	free(r->peer_url);
	explicit_bzero(&r->running, sizeof(r->running));
	free(r);
}

static struct rp_conf_source source_copy(const struct rp_conf_source *source)
{
	char **argv;

	if (!source->argv)
		return (struct rp_conf_source){0};
	argv = rp_zalloc(((size_t)source->argc + 1) * sizeof(*argv));
	for (int i = 0; i < source->argc; i++)
		argv[i] = text_copy(source->argv[i]);
	return (struct rp_conf_source){source->argc, argv, source->embedded};
}

/*
 * Writes the IP address and the port to which a channel is connected. Returns false if there
 * is none.
 */
static bool address_of(const struct rp_grpc_channel *channel, char *text, size_t size)
{
	struct sockaddr_storage address;
	socklen_t length = sizeof(address);
	char host[NI_MAXHOST], port[NI_MAXSERV];
	int rc = getpeername(rp_grpc_channel_socket(channel), (struct sockaddr *)&address, &length);

	if (rc != 0 || address.ss_family == AF_UNIX)
		return false;
	rc = getnameinfo((struct sockaddr *)&address, length, host, sizeof(host), port,
		sizeof(port), NI_NUMERICHOST | NI_NUMERICSERV);
	if (rc != 0)
		return false;
	rc = snprintf(text, size, address.ss_family == AF_INET6 ? "[%s]:%s" : "%s:%s", host, port);
	return (size_t)rc < size;
}

static void add_peer(struct rehearsal *r, const struct control_peer_info *info)
{
	struct rp_grpc_channel *channel = control_peer_channel(r->owner->env->peers, info->node);
	struct control_trial_peer peer = {.node = info->node};
	bool is_usable;

	if (!channel || !info->is_connected || r->connected_count == CONTROL_TRIAL_PEERS_MAX)
		return;
	is_usable = rp_conf_endpoint_parse(info->address, RP_CONF_PEER_PORT, &peer.url) == 0;
	if (is_usable)
		is_usable = address_of(channel, peer.address, sizeof(peer.address));
	if (is_usable)
		r->connected[r->connected_count++] = peer;
}

static struct rehearsal *rehearsal_new(struct control_restart_check *check)
{
	const struct control_env *env = check->env;
	struct rehearsal *r = rp_zalloc(sizeof(*r));
	const char *conf_file = rp_conf_file(env->conf);

	r->owner = check;
	r->source = source_copy(&env->config.source);
	r->conf_file = text_copy(conf_file ? conf_file : "");
	r->changes_user = env->conf->user[0] != '\0';
	r->self = env->config.self;
	memcpy(r->cluster_uuid, env->config.cluster_uuid, RP_UUID_BYTES);
	r->peer_url = text_copy(control_own_peer_url(check->env->members));
	r->running = *control_secrets_current(check->env->secrets);
	r->reading = "the configuration";
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct control_peer_info info;
		bool exists = control_peer_get(check->env->peers, i, &info);

		if (!exists || info.node == r->self.node || info.is_edge)
			continue;
		r->has_peers = true;
		add_peer(r, &info);
	}
	return r;
}

static void finish(struct control_restart_check *check, const struct rp_restart_report *report)
{
	check->is_awaited = false;
	rp_loop_timer_cancel(&check->timer);
	check->done(check->ctx, report);
}

static void rehearsal_done(void *ctx)
{
	struct rehearsal *r = ctx;
	struct control_restart_check *check = r->owner;

	check->thread = NULL;
	check->rehearsal = NULL;
	if (check->is_awaited)
		finish(check, &r->report);
}

static void on_tick(void *ctx)
{
	struct control_restart_check *check = ctx;
	const char *reading = check->rehearsal ? check->rehearsal->reading : NULL;
	unsigned ticks_max = reading == credentials_step ? CREDENTIALS_TICKS_MAX : FILE_TICKS_MAX;
	struct rp_restart_report report = {0};

	if (reading != check->step)
		check->ticks = 0;
	check->step = reading;
	check->ticks++;
	if (!check->thread)
		add_fault(&report, /* is_error= */ false, "repeat the command",
			"the node has no thread or file descriptor left to check its credentials");
	else if (reading && check->ticks >= ticks_max)
		add_fault(&report, /* is_error= */ true,
			"repair the file system before the node stops",
			"the node could not start again, because reading %s hangs", reading);
	if (report.count > 0)
		finish(check, &report);
	else
		rp_loop_timer_in(check->env->loop, &check->timer, TICK_NS);
}

void control_restart_check_start(struct control_restart_check *check)
{
	static const struct rp_background_ops ops = {
		rehearsal_run, rehearsal_done, rehearsal_release};
	struct rehearsal *r;

	RP_ASSERT(!check->is_awaited);
	check->is_awaited = true;
	rp_loop_timer_in(check->env->loop, &check->timer, TICK_NS);
	/* The thread of an earlier check still hangs, and a second thread would hang as well. */
	if (check->thread)
		return;
	r = rehearsal_new(check);
	check->ticks = 0;
	check->thread = rp_background_start(check->env->loop, &ops, r);
	check->rehearsal = check->thread ? r : NULL;
}

struct control_restart_check *control_restart_check_new(
	struct control_env *env, control_restart_fn done, void *ctx)
{
	struct control_restart_check *check =
		CONTROL_NEW(struct control_restart_check, env, done, ctx);

	rp_loop_timer_setup(&check->timer, on_tick, check);
	return check;
}

void control_restart_check_destroy(struct control_restart_check *check)
{
	if (!check)
		return;
	rp_loop_timer_cancel(&check->timer);
	rp_background_abandon(check->thread);
	free(check);
}
