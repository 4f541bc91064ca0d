/* SPDX-License-Identifier: Apache-2.0 */

/* Computes the fingerprint of a task. See task_fingerprint.h. */

#include <endian.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <jansson.h>
#include <mbedtls/md.h>

#include "task_fingerprint.h"

static uint64_t fingerprint_of(const void *data, size_t length)
{
	uint8_t hash[32];
	uint64_t first;

	mbedtls_md(mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), data, length, hash);
	memcpy(&first, hash, sizeof(first));
	return be64toh(first) / 2 + 1;
}

static bool has_json_type(const struct options *o)
{
	static const char name[] = "content-type:";

	for (uint32_t i = 0; i < o->header_count; i++) {
		if (strncasecmp(o->headers[i], name, strlen(name)) == 0)
			return strcasestr(o->headers[i], "application/json") != NULL;
	}
	return false;
}

uint64_t task_fingerprint(const struct options *o, const struct rp_bytebuf *data)
{
	json_t *value = NULL;
	uint64_t fingerprint;
	char *sorted;

	if (has_json_type(o) && data->length > 0)
		value = json_loadb((const char *)data->data, data->length, JSON_ALLOW_NUL, NULL);
	sorted = value ? json_dumps(value, JSON_COMPACT | JSON_SORT_KEYS) : NULL;
	if (sorted)
		fingerprint = fingerprint_of(sorted, strlen(sorted));
	else
		fingerprint = fingerprint_of(data->data, data->length);
	free(sorted);
	json_decref(value);
	return fingerprint;
}
