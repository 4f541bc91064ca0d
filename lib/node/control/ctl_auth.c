/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The node's rules for authentication: root's password, who may call the Admin service, and which
 * peers the node accepts (docs/reference/threat-model.md).
 */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <base/util/log.h>
#include <node/control/ctl_priv.h>

#define PASSWORD_OPTION "auth.root_password_file"

/* ---- root's password ---- */

int ctl_auth_create(struct rp_ctl *ctl, char *error, size_t error_size)
{
	char password[RP_CONF_PASSWORD_BYTES_MAX + 1], why[300] = "the password cannot be hashed";
	int rc;

	if (!ctl->conf->auth.required)
		return 0;
	rc = rp_conf_password_read(ctl->conf->auth.root_password_file, password, why, sizeof(why));
	if (rc == 0)
		rc = rp_etcd_auth_require(ctl->etcd, password);
	explicit_bzero(password, sizeof(password));
	if (rc < 0) {
		snprintf(error, error_size, PASSWORD_OPTION ": %s", why);
		return rc;
	}
	RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "auth: auth is on, because auth.required is set");
	return 0;
}

int ctl_auth_load(const struct rp_conf *c, char password[RP_CONF_PASSWORD_BYTES_MAX + 1],
	struct rp_conf_report *report)
{
	char why[300];

	password[0] = '\0';
	if (!c->auth.required ||
		rp_conf_password_read(c->auth.root_password_file, password, why, sizeof(why)) == 0)
		return 0;
	rp_conf_report_error(report, PASSWORD_OPTION, why);
	return -EINVAL;
}

void ctl_auth_use(struct rp_ctl *ctl, const struct rp_conf *next, const char *password,
	struct rp_conf_changes *changes)
{
	int rc = password[0] != '\0' ? rp_etcd_auth_require(ctl->etcd, password) : 0;

	if (rc < 0)
		RP_LOG(RP_LOG_ETCD, RP_LOG_ERROR,
			"auth: root keeps its password, because the new one cannot be hashed; reload again");
	if (rc <= 0)
		return;
	RP_LOG(RP_LOG_ETCD, RP_LOG_INFO,
		"auth: a reload changed the password of the user \"root\"");
	ctl_secret_note(changes, PASSWORD_OPTION, ctl->conf->auth.root_password_file,
		next->auth.root_password_file);
}

/* ---- Admin ---- */

int ctl_auth_check_admin(struct rp_ctl *ctl, struct rp_grpc_call *call, struct rp_etcd_login *login,
	const char **message)
{
	const struct rp_grpc_conn *conn = rp_grpc_call_conn(call);

	/* File permissions protect admin_socket. A unix socket for clients is not exempt. */
	if (ctl->conf->admin_socket[0] != '\0' &&
		rp_grpc_conn_listener(conn) == ctl->admin_listener)
		return RP_GRPC_OK;
	if (rp_etcd_auth_is_on(ctl->etcd))
		return rp_etcd_auth_check_root(ctl->etcd, call, login, message);
	if (rp_grpc_conn_is_local(conn))
		return RP_GRPC_OK;
	*message = "ringpost: Admin is served to callers on this host only, while auth is off";
	return RP_GRPC_PERMISSION_DENIED;
}

/* ---- peers ---- */

/* A peer that has auth off would replicate the users that a stranger adds there. */
static const char *standalone_refusal(const struct rp_ctl *ctl)
{
	if (!rp_etcd_auth_is_on(ctl->etcd) || ctl->conf->auth.required)
		return NULL;
	return "ringpost: a node whose auth was enabled at run time cannot have peers; set "
	       "auth.required and auth.root_password_file on every node";
}

const char *ctl_auth_dial_refusal(const struct rp_ctl *ctl, const struct rp_conf_endpoint *peer)
{
	const char *refusal = standalone_refusal(ctl);

	return refusal ? refusal : rp_conf_peer_fault(ctl->conf, peer);
}

const char *ctl_auth_prove_refusal(const struct rp_ctl *ctl, const struct rp_etcd_peer_prove *prove)
{
	if (prove->auth_required != ctl->conf->auth.required)
		return "ringpost: auth.required differs between the two nodes; set it alike on every node";
	if (ctl->conf->links.tls && !prove->tls)
		return "ringpost: links.tls is on, so peers must connect with TLS; use this node's https URL";
	return standalone_refusal(ctl);
}
