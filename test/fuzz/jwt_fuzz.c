/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the verification of JSON Web Tokens. The first byte of the input selects the sender:
 *
 * - A stranger sends the rest as a token, which both algorithms must refuse.
 * - An issuer that has the shared key signs the rest, so that the input reaches the JSON parser.
 *   The first line is the token's header, and the other lines are its claims.
 */

#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <mbedtls/base64.h>

#include <api/auth/auth_priv.h>
#include <base/tls/hmac.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/bytebuf.h>

#define NOW_S 1800000000
/* In the first byte: the input comes from the issuer. */
#define FROM_ISSUER 1

static const char shared_key[] = "0123456789abcdef0123456789abcdef";
static const char public_key[] =
	"-----BEGIN PUBLIC KEY-----\n"
	"MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAgis0a9RCkbffb48dx7yh\n"
	"LwLnPIS23MKJjW+BJYsEO5oYIKlURyRr+nu39RcV7GKAvL46DcjhgGqyqaKVMCHQ\n"
	"BNC3pkrF2PWe0B4xx/B7n0EO+LCd850I2uxRvb/gJOL83fKtJvWFoqqTvtnCeuvT\n"
	"Lg4R+HFwB6lLgazNZz/Rw9q3z3kJokXOXQz0zvFDOVirms/lh/Y89jAnpA1YzdSE\n"
	"kySv1MkV9+9kq0yNYCAtEmlHIkcTx0u0uapZCKpEPnl/DqCfRaidI85dYJgYBRjq\n"
	"l6XFmykyyDyPY0pemdj9ivOIcsgShyNpY7EImpgEEDclTjcf6PbYQNBWzyGY3rb8\n"
	"RwIDAQAB\n"
	"-----END PUBLIC KEY-----\n";

static struct auth_jwt *hs256, *rs256;

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct auth_jwt *verifier_new(enum rp_api_token kind, const char *key)
{
	struct rp_api_config config = {.token = kind};
	char path[64], error[RP_AUTH_KEY_ERROR_BYTES];
	int fd = memfd_create("key", 0);
	struct auth_jwt *verifier;

	RP_ASSERT(fchmod(fd, 0600) == 0);
	RP_ASSERT(write(fd, key, strlen(key)) == (ssize_t)strlen(key));
	snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	if (kind == RP_API_TOKEN_JWT_RS256)
		config.jwt_public_key = path;
	else
		config.jwt_private_key = path;
	verifier = auth_jwt_new(&config, error);
	RP_ASSERT(verifier != NULL);
	close(fd);
	return verifier;
}

static bool is_accepted(struct auth_jwt *verifier, struct rp_span token)
{
	uint64_t revision, expiry_s;
	char *user;

	if (!auth_jwt_verify(verifier, (const char *)token.data, token.length, NOW_S, &user,
		    &revision, &expiry_s))
		return false;
	RP_ASSERT(expiry_s > NOW_S);
	RP_ASSERT(revision <= INT64_MAX);
	free(user);
	return true;
}

/* Appends bytes as unpadded base64url. */
static void append_encoded(struct rp_bytebuf *token, const uint8_t *data, size_t size)
{
	size_t capacity = 2 * size + 8, length;
	uint8_t *text = rp_zalloc(capacity);

	RP_ASSERT(mbedtls_base64_encode(text, capacity, &length, data, size) == 0);
	while (length > 0 && text[length - 1] == '=')
		length--;
	for (size_t i = 0; i < length; i++) {
		if (text[i] == '+')
			text[i] = '-';
		else if (text[i] == '/')
			text[i] = '_';
	}
	rp_bytebuf_append(token, text, length);
	free(text);
}

static void send_as_issuer(struct rp_span text)
{
	const uint8_t *newline = memchr(text.data, '\n', text.length);
	struct rp_bytebuf token = {0};
	uint8_t signature[32];
	size_t header_bytes;

	if (!newline)
		return;
	header_bytes = (size_t)(newline - text.data);
	append_encoded(&token, text.data, header_bytes);
	rp_bytebuf_append(&token, ".", 1);
	append_encoded(&token, newline + 1, text.length - header_bytes - 1);
	RP_ASSERT(rp_hmac((const uint8_t *)shared_key, strlen(shared_key), token.data, token.length,
		signature));
	rp_bytebuf_append(&token, ".", 1);
	append_encoded(&token, signature, sizeof(signature));
	is_accepted(hs256, rp_bytebuf_span(&token));
	/* No header can make a node with RSA keys accept an HMAC. */
	RP_ASSERT(!is_accepted(rs256, rp_bytebuf_span(&token)));
	rp_bytebuf_free(&token);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_span rest;

	if (!hs256) {
		hs256 = verifier_new(RP_API_TOKEN_JWT_HS256, shared_key);
		rs256 = verifier_new(RP_API_TOKEN_JWT_RS256, public_key);
	}
	if (size == 0)
		return 0;
	rest = (struct rp_span){data + 1, size - 1};
	if (data[0] & FROM_ISSUER) {
		send_as_issuer(rest);
		return 0;
	}
	RP_ASSERT(!is_accepted(hs256, rest));
	RP_ASSERT(!is_accepted(rs256, rest));
	return 0;
}
