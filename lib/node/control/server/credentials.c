/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the files with a node's credentials; see credentials.h. */

#include <string.h>

#include <api/auth/auth.h>
#include <api/http/credentials.h>
#include <base/tls/tls.h>
#include <node/control/server/auth.h>
#include <node/control/server/credentials.h>
#include <node/control/security/secrets.h>
#include <node/control/security/tls.h>

#define ERROR_BYTES 1024

static void check_secrets(const struct rp_conf *conf, struct rp_conf_report *report)
{
	char password[RP_CONF_PASSWORD_BYTES_MAX + 1];
	bool was_valid = report->exit_code == RP_EXIT_OK;
	struct rp_ring_secrets secrets;

	control_secrets_load(conf, &secrets, report);
	control_auth_load(conf, password, report);
	explicit_bzero(&secrets, sizeof(secrets));
	explicit_bzero(password, sizeof(password));
	/* The loaders report a bad file as a fault of the configuration, which suits a reload. */
	if (was_valid && report->exit_code != RP_EXIT_OK)
		report->exit_code = RP_EXIT_START;
}

static void check_certificates(const struct rp_conf *conf, struct rp_conf_report *report)
{
	struct rp_tls_config *for_nats;
	struct control_tls_set set;
	char error[ERROR_BYTES];

	if (control_tls_load(conf, 1, &set, error, sizeof(error)) != 0) {
		rp_conf_report_failure(report, RP_EXIT_START, error);
		return;
	}
	control_tls_free(&set);
	if (!conf->nats.tls)
		return;
	/* The NATS listener may use another library, which accepts fewer certificates. */
	for_nats = control_tls_server(conf, &rp_tls_openssl, error, sizeof(error));
	if (!for_nats)
		rp_conf_report_failure(report, RP_EXIT_START, error);
	rp_tls_config_unref(for_nats);
}

static void check_jwt_keys(const struct rp_conf *conf, struct rp_conf_report *report)
{
	const struct rp_api_config config = {
		.token = (enum rp_api_token)conf->auth.token,
		.jwt_private_key = conf->auth.jwt_private_key,
		.jwt_public_key = conf->auth.jwt_public_key,
	};
	char error[RP_AUTH_KEY_ERROR_BYTES];

	if (rp_auth_check_keys(&config, error) != 0)
		rp_conf_report_failure(report, RP_EXIT_START, error);
}

void control_credentials_check(const struct rp_conf *conf, struct rp_conf_report *report)
{
	check_secrets(conf, report);
	check_certificates(conf, report);
	check_jwt_keys(conf, report);
}
