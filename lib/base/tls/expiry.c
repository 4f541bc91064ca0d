/* SPDX-License-Identifier: Apache-2.0 */

/* Reads the expiry times of certificates. See expiry.h. */

#include <base/tls/expiry.h>
#include "tls_priv.h"

/* Converts a UTC time to seconds since 1970. Years begin in March, so that leap days come last. */
static int64_t seconds_of(const mbedtls_x509_time *t)
{
	int64_t year = t->year - (t->mon <= 2), month = (t->mon + 9) % 12;
	int64_t days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 +
		       t->day - 719469;

	return ((days * 24 + t->hour) * 60 + t->min) * 60 + t->sec;
}

struct rp_tls_expiry rp_tls_config_expiry(const struct rp_tls_config *config)
{
	struct rp_tls_expiry e = {0};

	for (const mbedtls_x509_crt *c = &config->cert; c && c->version; c = c->next)
		if (e.cert_s == 0 || seconds_of(&c->valid_to) < e.cert_s)
			e.cert_s = seconds_of(&c->valid_to);
	for (const mbedtls_x509_crt *c = &config->ca; c && c->version; c = c->next)
		e.ca_s = RP_MAX(e.ca_s, seconds_of(&c->valid_to));
	return e;
}
