/* SPDX-License-Identifier: Apache-2.0 */

/* The part of a configuration that both libraries share: references, cipher suites and ALPN. */

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/text_file.h>
#include "tls_priv.h"

const struct rp_tls_library *const rp_tls_control = &TLS_CONTROL_LIBRARY;

/* TLS 1.3 comes first. For TLS 1.2, RFC 9113 allows only ephemeral key exchange with an AEAD. */
static const struct tls_suite config_suites[TLS_SUITES_MAX] = {
	{0x1301, "TLS_AES_128_GCM_SHA256"},
	{0x1302, "TLS_AES_256_GCM_SHA384"},
	{0x1303, "TLS_CHACHA20_POLY1305_SHA256"},
	{0xc02b, "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"},
	{0xc02f, "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"},
	{0xc02c, "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"},
	{0xc030, "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"},
	{0xcca9, "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"},
	{0xcca8, "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"},
};

static bool config_suite_is(const struct tls_suite *suite, const char *name)
{
	const char *ours = suite->name;

	while (*name && (toupper((unsigned char)*name) == *ours || (*name == '-' && *ours == '_')))
		name++, ours++;
	/* Go omits the hash from the names of the CHACHA20 suites. */
	return *name == 0 && (*ours == 0 || strcmp(ours, "_SHA256") == 0);
}

/* Enables the named suites, or all suites, that the library supports. */
static void config_set_suites(struct rp_tls_config *c, const char *const *names)
{
	for (unsigned i = 0; i < TLS_SUITES_MAX; i++) {
		bool wanted = names == NULL;

		for (unsigned j = 0; !wanted && names[j]; j++)
			wanted = config_suite_is(&config_suites[i], names[j]);
		if (wanted && (c->library->has_1_3 || !tls_suite_is_1_3(&config_suites[i])))
			c->suites[c->suite_count++] = &config_suites[i];
	}
}

/* Copies the protocol names. Returns false if memory ran out. */
static bool config_set_alpn(struct rp_tls_config *c, const char *const *alpn)
{
	size_t count = 0, bytes = 0;
	char *text;

	if (!alpn)
		return true;
	for (; alpn[count]; count++)
		bytes += strlen(alpn[count]) + 1;
	c->alpn = malloc((count + 1) * sizeof(*c->alpn) + bytes);
	if (!c->alpn)
		return false;
	text = (char *)(c->alpn + count + 1);
	for (size_t i = 0; i < count; i++) {
		c->alpn[i] = text;
		text = stpcpy(text, alpn[i]) + 1;
	}
	c->alpn[count] = NULL;
	return true;
}

static bool file_contains(struct rp_span file, const char *text)
{
	return file.length > 0 && memmem(file.data, file.length, text, strlen(text));
}

/* Names the usual mistakes in a file that a library has refused. Their own errors are obscure. */
static void config_explain(const struct rp_tls_params *p, struct tls_config_error *e)
{
	bool is_key = strcmp(e->what, "key") == 0, is_crl = strcmp(e->what, "crl") == 0;
	struct rp_span file = is_key ? p->key : is_crl ? p->crl : p->ca;
	const char *label = is_key ? "PRIVATE KEY" : is_crl ? "X509 CRL" : "CERTIFICATE";

	if (strcmp(e->what, "certificate") == 0)
		file = p->cert;
	else if (!is_key && !is_crl && strcmp(e->what, "ca") != 0)
		return;
	if (rp_text_is_utf16(file))
		snprintf(e->why, sizeof(e->why), "the file " RP_TEXT_UTF16_ERROR);
	else if (is_key && file_contains(file, "ENCRYPTED"))
		snprintf(e->why, sizeof(e->why),
			"the key is encrypted; remove its passphrase with `openssl pkey`");
	else if (file.length == 0 || (tls_is_pem(file) && !file_contains(file, label)))
		snprintf(e->why, sizeof(e->why), "found no %s in PEM; name a file that has one",
			label);
}

static void config_abandon(
	struct rp_tls_config *c, const struct rp_tls_params *p, struct tls_config_error *e)
{
	c->library->config_fini(c);
	config_explain(p, e);
}

/* Applies the parameters. Returns false with `e` filled in, and the library's part released. */
static bool config_setup(
	struct rp_tls_config *c, const struct rp_tls_params *p, struct tls_config_error *e)
{
	c->server = p->server;
	c->between_nodes = p->between_nodes;
	c->verify = p->server ? p->require_peer_cert : !p->skip_verify;
	config_set_suites(c, p->suites);
	if (c->suite_count == 0)
		*e = (struct tls_config_error){
			"cipher suites", "the list names no supported suite"};
	else if (p->server && p->cert.length == 0)
		*e = (struct tls_config_error){"certificate", "a server needs a certificate"};
	else if (c->verify && p->ca.length == 0)
		*e = (struct tls_config_error){"ca", "a CA is needed to verify the other end"};
	else if (!config_set_alpn(c, p->alpn))
		return false;
	else if (c->library->config_init(c, p, e))
		return true;
	else
		config_abandon(c, p, e);
	return false;
}

struct rp_tls_config *rp_tls_config_new(
	const struct rp_tls_params *p, char *error, size_t error_size)
{
	const struct rp_tls_library *library = p->library ? p->library : rp_tls_control;
	struct tls_config_error e = {"memory", "the allocation failed"};
	struct rp_tls_config *c = calloc(1, library->config_bytes);

	if (c) {
		c->library = library;
		c->refs = 1;
		if (config_setup(c, p, &e))
			return c;
		free(c->alpn);
		free(c);
	}
	if (error)
		snprintf(error, error_size, "%s: %s", e.what, e.why);
	return NULL;
}

struct rp_tls_config *rp_tls_config_ref(struct rp_tls_config *c)
{
	c->refs++;
	return c;
}

void rp_tls_config_unref(struct rp_tls_config *c)
{
	if (!c)
		return;
	RP_ASSERT(c->refs > 0);
	if (--c->refs > 0)
		return;
	c->library->config_fini(c);
	free(c->alpn);
	free(c);
}
