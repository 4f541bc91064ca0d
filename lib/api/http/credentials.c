/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads PEM files and builds TLS configurations from them. The file buffers are wiped after use,
 * because one of the files contains a private key.
 */

#include <api/http/credentials.h>

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <base/util/text_file.h>
#include <base/tls/tls.h>

/* A file of this size cannot be a certificate chain, so reading stops here. */
#define CREDENTIALS_FILE_BYTES_MAX (1u << 20)

/** One of the files of a configuration. */
struct credentials_file {
	const char *path;
	const char *step; /**< The start of an error of rp_tls_config_new() about the file. */
	struct rp_span *content;
	char *text;
};

/* Reads a file. A NULL or empty path yields no data. Returns false after a failure. */
static bool credentials_read(struct credentials_file *f, char *error, size_t error_size)
{
	*f->content = (struct rp_span){0};
	if (!f->path || !f->path[0])
		return true;
	f->text = rp_text_file_read(f->path, CREDENTIALS_FILE_BYTES_MAX, &f->content->length);
	f->content->data = (const uint8_t *)f->text;
	if (!f->text)
		snprintf(error, error_size, "%s: %s", f->path, strerror(errno));
	return f->text != NULL;
}

/* Returns the file that an error of rp_tls_config_new() concerns, or else the first file. */
static const char *credentials_blame(
	const struct credentials_file *f, size_t count, const char *why)
{
	const char *path = NULL;

	for (size_t i = 0; i < count; i++)
		if (f[i].text && (!path || strncmp(why, f[i].step, strlen(f[i].step)) == 0))
			path = f[i].path;
	return path ?: "no file";
}

struct rp_tls_config *rp_http_tls_load(const struct rp_http_tls_files *files,
	struct rp_tls_params params, char *error, size_t error_size)
{
	struct credentials_file f[] = {
		{files->cert, "certificate:", &params.cert},
		{files->key, "key:", &params.key},
		{files->ca, "ca:", &params.ca},
		{files->crl, "crl:", &params.crl},
	};
	struct rp_tls_config *config = NULL;
	size_t count = 0;
	char why[192];

	params.library = files->library;
	params.suites = files->suites;
	params.between_nodes = files->between_nodes;
	while (count < RP_ARRAY_SIZE(f) && credentials_read(&f[count], error, error_size))
		count++;
	if (count == RP_ARRAY_SIZE(f)) {
		config = rp_tls_config_new(&params, why, sizeof(why));
		if (!config)
			snprintf(error, error_size, "TLS of %s: %s",
				credentials_blame(f, count, why), why);
	}
	for (size_t i = 0; i < count; i++)
		rp_text_file_free(f[i].text, f[i].content->length);
	return config;
}

struct rp_tls_config *rp_http_tls_server(
	const struct rp_http_tls_files *files, char *error, size_t error_size)
{
	static const char *const alpn[] = {"h2", "http/1.1", NULL};
	struct rp_tls_params params = {
		.server = true, .require_peer_cert = files->require_client_cert, .alpn = alpn};

	return rp_http_tls_load(files, params, error, error_size);
}

struct rp_tls_config *rp_http_tls_client(
	const struct rp_http_tls_files *files, char *error, size_t error_size)
{
	static const char *const alpn[] = {"h2", NULL};
	struct rp_tls_params params = {.skip_verify = files->skip_verify, .alpn = alpn};

	return rp_http_tls_load(files, params, error, error_size);
}
