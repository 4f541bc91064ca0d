/* SPDX-License-Identifier: Apache-2.0 */

/* Reads the credentials of a scrape; see login.h. */

#include <string.h>
#include <strings.h>

#include <api/gateway/json.h>
#include <modules/metrics/login.h>

#define CONFIGURED_USER "prometheus"

/* Returns the rest of a header after its scheme, or NULL if the header has another scheme. */
static const char *after_scheme(const char *header, const char *scheme)
{
	return strncasecmp(header, scheme, strlen(scheme)) == 0 ? header + strlen(scheme) : NULL;
}

/* Parses an Authorization header, which may be NULL. The result points into it or into `text`. */
static struct rp_auth_scrape_login login_parse(const char *header, struct rp_bytebuf *text)
{
	const char *basic = header ? after_scheme(header, "Basic ") : NULL;
	char *colon = NULL;

	if (!header)
		return (struct rp_auth_scrape_login){0};
	if (basic && rp_gateway_unbase64(text, basic, strlen(basic))) {
		rp_gateway_append(text, "", 1);
		colon = text->bad ? NULL : strchr((char *)text->data, ':');
	}
	/* As in the JSON gateway, a token needs no scheme. */
	if (!colon)
		return (struct rp_auth_scrape_login){
			.token = after_scheme(header, "Bearer ") ?: header};
	*colon = '\0';
	return (struct rp_auth_scrape_login){.user = (char *)text->data, .password = colon + 1};
}

/* The time of the comparison shows no more than the length of the password. */
static bool is_configured(const struct rp_auth_scrape_login *login, const char *password)
{
	size_t length = strlen(password);
	volatile char difference = 0;

	if (length == 0 || !login->user || strcmp(login->user, CONFIGURED_USER) != 0 ||
		strlen(login->password) != length)
		return false;
	for (size_t i = 0; i < length; i++)
		difference |= login->password[i] ^ password[i];
	return difference == 0;
}

struct rp_auth_scrape *metrics_login_begin(struct rp_auth *auth, const char *password,
	struct rp_http_request *request, rp_auth_scrape_fn done, void *ctx)
{
	struct rp_http_conn *conn = rp_http_request_conn(request);
	struct rp_auth_scrape *check = NULL;
	struct rp_bytebuf text = {0};
	const struct rp_auth_scrape_login login =
		login_parse(rp_http_header(request, "authorization"), &text);

	if (is_configured(&login, password)) {
		rp_http_conn_identify(conn, RP_HTTP_CLIENT, CONFIGURED_USER);
		done(ctx, 200);
	} else {
		check = rp_auth_scrape_begin(auth, conn, &login, done, ctx);
	}
	if (text.length > 0)
		explicit_bzero(text.data, text.length);
	rp_bytebuf_free(&text);
	return check;
}
