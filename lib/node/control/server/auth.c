/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the authentication rules that auth.h describes. */

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <base/util/log.h>
#include <node/control/server/auth.h>

#define PASSWORD_OPTION "auth.root_password_file"
/* Guesses of the password for the metrics are not paced, so that password must be long. */
#define METRICS_PASSWORD_BYTES_MIN 16

struct control_auth {
	struct control_env *env;
	bool has_logged_openings;
};

/* ---- what is open to strangers ---- */

static bool is_for_other_hosts(const struct rp_conf_endpoint *e)
{
	return !e->is_unix && !rp_conf_endpoint_is_loopback(e);
}

static bool serves_other_hosts(const struct rp_conf *conf)
{
	struct rp_conf_endpoints nats;
	struct rp_conf_endpoint e;
	bool is_found = false;

	for (unsigned i = 0; i < conf->listen_client_urls.count; i++)
		if (rp_conf_endpoint_parse(conf->listen_client_urls.items[i], 2379, &e) == 0)
			is_found |= is_for_other_hosts(&e);
	rp_conf_endpoints_parse(conf->nats.listen, &nats);
	for (unsigned i = 0; i < nats.count; i++)
		is_found |= is_for_other_hosts(&nats.items[i]);
	return is_found;
}

void control_auth_list_openings(const struct control_auth *auth,
	void (*fn)(void *arg, const char *check, const char *text), void *arg)
{
	const struct rp_conf *conf = auth->env->conf;

	if (!rp_auth_is_enabled(rp_api_auth(control_api(auth->env->services))) &&
		serves_other_hosts(conf))
		fn(arg, "open_to_clients",
			"the node serves other hosts without logins, so whoever reaches its client addresses can use all keys and queues; set auth.required and auth.root_password_file, or listen only on localhost");
	if (rp_conf_is_clustered(conf) && conf->links.secret_file[0] == '\0')
		fn(arg, "open_to_peers",
			"the node has no cluster secret, so a stranger who reaches its peer addresses can act as a node; set links.secret_file to the same secret on every node");
}

static void log_opening(void *arg, const char *check, const char *text)
{
	RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "auth: note: %s", text);
}

static void log_openings(struct control_auth *auth)
{
	if (!auth->has_logged_openings)
		control_auth_list_openings(auth, log_opening, NULL);
	auth->has_logged_openings = true;
}

/* ---- administrators from before auth.required ---- */

/* Names the empty file whose presence says that the node has warned about its administrators. */
static const char *warned_path(const struct control_auth *auth, char path[PATH_MAX])
{
	snprintf(path, PATH_MAX, "%s/auth-required", auth->env->conf->data_dir);
	return path;
}

void control_auth_review(struct control_auth *auth)
{
	char path[PATH_MAX];
	int fd;

	/* The log that is yet to be applied may turn authentication on. */
	if (auth->env->raft->ready)
		log_openings(auth);
	if (!auth->env->conf->auth.required || access(warned_path(auth, path), F_OK) == 0)
		return;
	rp_auth_warn_about_administrators(rp_api_auth(control_api(auth->env->services)));
	/*
	 * Without the file, the warnings are repeated. A member that is behind may lack some users.
	 */
	if (auth->env->raft->ready &&
		(fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600)) >= 0)
		close(fd);
}

/* ---- root's password ---- */

/* Reads root's password. The password is empty without a file, as on an edge node. */
static int password_read(const struct rp_conf *conf, char password[RP_CONF_PASSWORD_BYTES_MAX + 1],
	char *why, size_t why_size)
{
	password[0] = '\0';
	if (!conf->auth.required || conf->auth.root_password_file[0] == '\0')
		return 0;
	return rp_conf_password_read(conf->auth.root_password_file, password, why, why_size);
}

static int auth_init(void *ctx, struct control_error *error)
{
	struct control_auth *auth = ctx;
	char password[RP_CONF_PASSWORD_BYTES_MAX + 1], why[300] = "the password cannot be hashed";
	char path[PATH_MAX];
	int rc;

	if (!auth->env->conf->auth.allow_unauthenticated)
		rp_auth_keep_enabled(rp_api_auth(control_api(auth->env->services)));
	if (!auth->env->conf->auth.required) {
		if (auth->env->conf->data_dir[0] != '\0')
			unlink(warned_path(auth, path));
		else
			log_openings(auth);
		return 0;
	}
	rc = password_read(auth->env->conf, password, why, sizeof(why));
	if (rc == 0)
		rc = rp_auth_enforce(rp_api_auth(control_api(auth->env->services)), password);
	explicit_bzero(password, sizeof(password));
	if (rc < 0) {
		snprintf(error->text, error->size, PASSWORD_OPTION ": %s", why);
		return rc;
	}
	RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "auth: auth is on, because auth.required is set");
	return 0;
}

int control_auth_read_metrics_password(const struct rp_conf *conf,
	char password[RP_CONF_PASSWORD_BYTES_MAX + 1], char *why, size_t why_size)
{
	const char *path = conf->metrics.password_file;

	password[0] = '\0';
	if (path[0] == '\0')
		return 0;
	if (rp_conf_password_read(path, password, why, why_size) != 0)
		return -EINVAL;
	if (strlen(password) >= METRICS_PASSWORD_BYTES_MIN)
		return 0;
	snprintf(why, why_size,
		"%s has fewer than %d bytes; write a longer password, as with `openssl rand -hex 24`",
		path, METRICS_PASSWORD_BYTES_MIN);
	return -EINVAL;
}

int control_auth_load(const struct rp_conf *c, char password[RP_CONF_PASSWORD_BYTES_MAX + 1],
	struct rp_conf_report *report)
{
	char why[300];

	if (control_auth_read_metrics_password(c, password, why, sizeof(why)) != 0) {
		rp_conf_report_error(report, "metrics.password_file", why);
		return -EINVAL;
	}
	if (password_read(c, password, why, sizeof(why)) == 0)
		return 0;
	rp_conf_report_error(report, PASSWORD_OPTION, why);
	return -EINVAL;
}

void control_auth_use(struct control_auth *auth, const struct rp_conf *next, const char *password,
	struct rp_conf_changes *changes)
{
	int rc = auth->env->conf->auth.required && next->auth.required
			 ? rp_auth_enforce(rp_api_auth(control_api(auth->env->services)), password)
			 : 0;

	if (rc < 0)
		RP_LOG(RP_LOG_ETCD, RP_LOG_ERROR,
			"auth: root keeps its password, because the new one cannot be hashed; reload again");
	if (rc <= 0)
		return;
	RP_LOG(RP_LOG_ETCD, RP_LOG_INFO,
		"auth: a reload changed the password of the user \"root\"");
	control_secrets_note_change(changes, PASSWORD_OPTION,
		auth->env->conf->auth.root_password_file, next->auth.root_password_file);
}

/* ---- peers ---- */

/*
 * Refuses all peers if authentication was enabled at run time only. A peer without authentication
 * would replicate any user that an attacker adds there.
 */
static const char *standalone_refusal(const struct control_auth *auth)
{
	if (!rp_auth_is_enabled(rp_api_auth(control_api(auth->env->services))) ||
		auth->env->conf->auth.required)
		return NULL;
	/* Raft replicates the setting, so only strangers must be kept out. */
	if (auth->env->raft->kv)
		return control_secret(auth->env->secrets).data
			       ? NULL
			       : "ringpost: with auth on, members must authenticate each other; set links.secret_file on every node";
	return "ringpost: a node whose auth was enabled at run time cannot have peers; set "
	       "auth.required and auth.root_password_file on every node";
}

const char *control_auth_dial_refusal(
	const struct control_auth *auth, const struct rp_conf_endpoint *peer)
{
	const char *refusal = standalone_refusal(auth);

	return refusal ? refusal : rp_conf_peer_fault(auth->env->conf, peer);
}

const char *control_auth_prove_refusal(
	const struct control_auth *auth, const struct rp_peer_prove *prove)
{
	if (prove->auth_required != auth->env->conf->auth.required)
		return "ringpost: auth.required differs between the two nodes; set it alike on every node";
	if (auth->env->raft->kv && !prove->peer_port)
		return "ringpost: with data_dir, members must connect to listen_peer_urls; use this node's peer URL";
	if (auth->env->conf->links.tls && !prove->tls)
		return "ringpost: links.tls is on, so peers must connect with TLS; use this node's https URL";
	return standalone_refusal(auth);
}

struct control_auth *control_auth_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_auth, env);
}

const struct control_component control_auth_component = {
	.name = "auth",
	.init = auth_init,
};
