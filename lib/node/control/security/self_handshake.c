/* SPDX-License-Identifier: Apache-2.0 */

/* Makes a node's TLS handshakes with itself; see self_handshake.h. */

#include <errno.h>
#include <stdio.h>

#include <api/http/credentials.h>
#include <base/tls/edge_name.h>
#include <base/tls/tls.h>
#include <node/control/security/self_handshake.h>
#include <node/control/security/tls.h>

/* A handshake has two round trips, and a long chain of certificates takes further steps. */
#define ROUNDS_MAX 16

/* A handshake between a node as the dialing end and the same node as the listening end. */
struct trial {
	const struct rp_conf *conf;
	const struct rp_tls_library *library;
	bool uses_client_url; /* Without data_dir, peers dial a client URL. */
	const char *host;     /* The name or address that the dialing end expects, or NULL. */

	struct rp_tls_session *client, *server;
	const char *faulty_file;
	char cause[256];
};

/* Creates the session of the dialing end. Returns NULL if memory has run out. */
static struct rp_tls_session *session_towards(struct rp_tls_config *config, const char *host)
{
	uint8_t address[16];
	bool is_ipv6;

	if (host && rp_conf_ip_parse(host, address, &is_ipv6) == 0)
		return rp_tls_session_new(
			config, NULL, (struct rp_span){address, is_ipv6 ? 16 : 4});
	return rp_tls_session_new(config, host, (struct rp_span){0});
}

/* Creates both sessions. Returns false after a failure. */
static bool trial_open(struct trial *t)
{
	const struct rp_http_tls_files files = {.library = t->library,
		.cert = t->conf->tls.peer_cert_file,
		.key = t->conf->tls.peer_key_file,
		.ca = t->conf->tls.peer_ca_file,
		.crl = t->conf->tls.crl_file,
		.require_client_cert = true,
		.between_nodes = true};
	struct rp_tls_config *client = rp_http_tls_client(&files, t->cause, sizeof(t->cause));
	struct rp_tls_config *server;

	if (t->uses_client_url)
		server = control_tls_server(t->conf, t->library, t->cause, sizeof(t->cause));
	else
		server = rp_http_tls_server(&files, t->cause, sizeof(t->cause));
	if (client && server) {
		t->client = session_towards(client, t->host);
		t->server = rp_tls_session_new(server, NULL, (struct rp_span){0});
	}
	if (t->client && t->conf->edge)
		rp_tls_session_set_address_alias(t->client, RP_TLS_EDGE_NAME);
	rp_tls_config_unref(client);
	rp_tls_config_unref(server);
	return t->client && t->server;
}

static void trial_close(struct trial *t)
{
	rp_tls_session_destroy(t->client);
	rp_tls_session_destroy(t->server);
}

/* Advances one end, and passes its output to the other end. Returns false if `end` has failed. */
static bool trial_step(struct trial *t, struct rp_tls_session *end, struct rp_tls_session *other)
{
	int rc = rp_tls_handshake(end);
	struct rp_span output = rp_tls_pending(end);

	if (rc != 0 && rc != -EAGAIN) {
		snprintf(t->cause, sizeof(t->cause), "%s", rp_tls_error(end));
		if (end == t->client && t->uses_client_url)
			t->faulty_file = t->conf->tls.cert_file;
		return false;
	}
	if (output.length > 0)
		rp_tls_sent(end, rp_tls_feed(other, output.data, output.length));
	return true;
}

/* Returns true if the handshake succeeds. Call trial_close() in either case. */
static bool trial_run(struct trial *t)
{
	bool is_alive = trial_open(t);

	t->faulty_file = t->conf->tls.peer_cert_file;
	for (unsigned i = 0; is_alive && i < ROUNDS_MAX; i++) {
		is_alive = trial_step(t, t->client, t->server);
		if (is_alive)
			is_alive = trial_step(t, t->server, t->client);
		if (rp_tls_open(t->client) && rp_tls_open(t->server))
			return true;
	}
	return false;
}

static int try_peer_url(
	const struct rp_conf *conf, const char *host, char *error, size_t error_size)
{
	struct trial real = {conf, rp_tls_control, conf->data_dir[0] == '\0', host};
	struct trial precise = {conf, &rp_tls_openssl, real.uses_client_url, host};
	bool has_passed = trial_run(&real);
	const struct trial *failed;

	trial_close(&real);
	if (has_passed)
		return 0;
	/* OpenSSL names the fault of a certificate, and mbedtls does not. */
	has_passed = trial_run(&precise);
	trial_close(&precise);
	failed = has_passed ? &real : &precise;
	snprintf(error, error_size, "peers would refuse the certificate %s for the host %s: %s",
		failed->faulty_file, host, failed->cause);
	return -EACCES;
}

static bool names_address(const struct rp_tls_session *session, const struct rp_endpoint *e)
{
	return rp_tls_peer_has_address(session, (struct rp_span){e->addr, e->family == 4 ? 4 : 16});
}

/* Applies the rule of link_tls_check_name(), which a peer applies to this node. */
static bool names_links(const struct rp_tls_session *session, const struct rp_node_record *self)
{
	for (uint32_t i = 0; i < self->tcp_count; i++) {
		if (names_address(session, &self->tcp[i].endpoint))
			return true;
	}
	if (self->host_address.family != 0 && names_address(session, &self->host_address))
		return true;
	/* Only the peers know which address the certificate must name. */
	if (self->tcp_count == 0 && rp_node_record_has_wildcard(self) && self->host[0] == '\0')
		return true;
	if (self->tcp_count == 0 && names_address(session, &self->ktcp))
		return true;
	return self->host[0] && rp_tls_peer_has_name(session, self->host);
}

static int try_links(const struct rp_conf *conf, const struct rp_node_record *self, char *error,
	size_t error_size)
{
	struct trial t = {conf, &rp_tls_openssl};
	bool has_passed = trial_run(&t);
	bool is_named = has_passed && names_links(t.client, self);

	trial_close(&t);
	if (is_named)
		return 0;
	snprintf(error, error_size, "peers would refuse the certificate %s on links: %s",
		t.faulty_file,
		has_passed ? "the certificate does not name the address of the node's links"
			   : t.cause);
	return -EACCES;
}

int control_self_handshake_unnamed(const struct rp_conf *conf, char *error, size_t error_size)
{
	/* The first trial stands for the peer URLs, and the second one for the links. */
	struct trial trials[] = {
		{conf, &rp_tls_openssl, .uses_client_url = conf->data_dir[0] == '\0'},
		{conf, &rp_tls_openssl},
	};
	const bool is_used[] = {rp_conf_has_https_peers(conf), conf->links.tls};

	if (!rp_conf_is_clustered(conf) || conf->tls.peer_ca_file[0] == '\0')
		return 0;
	for (size_t i = 0; i < RP_ARRAY_SIZE(trials); i++) {
		bool has_failed = is_used[i] && !trial_run(&trials[i]);

		trial_close(&trials[i]);
		if (has_failed) {
			snprintf(error, error_size, "peers would refuse the certificate %s: %s",
				trials[i].faulty_file, trials[i].cause);
			return -EACCES;
		}
	}
	return 0;
}

int control_self_handshake(const struct rp_conf *conf, const struct rp_node_record *self,
	const char *peer_url, char *error, size_t error_size)
{
	struct rp_conf_endpoint url;
	int rc = 0;

	if (!rp_conf_is_clustered(conf) || conf->tls.peer_ca_file[0] == '\0')
		return 0;
	if (rp_conf_member_endpoint(peer_url, &url) == 0 && url.tls)
		rc = try_peer_url(conf, url.host, error, error_size);
	if (rc == 0 && conf->links.tls && self)
		rc = try_links(conf, self, error, error_size);
	return rc;
}
