/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Compresses and decompresses gRPC messages with zlib. Decompression stops at a size limit,
 * so a small message cannot expand without bound.
 */

#include <errno.h>
#include <stdlib.h>
#include <zlib.h>

#include <base/util/cost.h>
#include <base/util/units.h>
#include "server_priv.h"

/* Adding 16 selects the gzip format instead of the zlib format. */
#define GZIP_WINDOW_BITS (15 + 16)
#define GZIP_MEMORY_LEVEL 8

struct deflater {
	z_stream z;
	uint8_t *out;
};

static void deflater_free(void *ctx)
{
	struct deflater *d = ctx;

	deflateEnd(&d->z);
	free(d->out);
	free(d);
}

/* Returns a deflater whose output is one byte shorter than the message, or NULL. */
static struct deflater *deflater_new(const struct rp_grpc_response *r)
{
	struct deflater *d = r->length < UINT32_MAX ? calloc(1, sizeof(*d)) : NULL;

	if (!d)
		return NULL;
	d->out = malloc(r->length);
	if (!d->out || deflateInit2(&d->z, Z_BEST_SPEED, Z_DEFLATED, GZIP_WINDOW_BITS,
			       GZIP_MEMORY_LEVEL, Z_DEFAULT_STRATEGY) != Z_OK) {
		deflater_free(d);
		return NULL;
	}
	d->z.next_in = r->data;
	d->z.next_out = d->out;
	d->z.avail_out = (uInt)r->length - 1;
	return d;
}

int grpc_gzip_deflate(struct rp_grpc_response *r, int64_t *work)
{
	struct deflater *d = r->converter ? r->converter : deflater_new(r);
	size_t left, n;
	uint8_t *out;
	int status;

	if (!d) {
		r->form = RP_GRPC_PLAIN;
		return 0;
	}
	r->converter = d;
	r->converter_free = deflater_free;
	left = r->length - d->z.total_in;
	n = RP_MIN(left, (size_t)RP_MAX(*work / RP_COST_PARSED_BYTE, 1));
	*work -= rp_cost_parse(n);
	d->z.avail_in = (uInt)n;
	status = deflate(&d->z, n == left ? Z_FINISH : Z_NO_FLUSH);
	if (status == Z_OK && d->z.avail_out > 0)
		return -EAGAIN;
	if (status != Z_STREAM_END) {
		r->form = RP_GRPC_PLAIN;
		return 0;
	}
	out = d->out;
	d->out = NULL;
	rp_grpc_response_replace(r, RP_GRPC_GZIP, out, d->z.total_out);
	return 0;
}

int grpc_gzip_inflate(
	const uint8_t *data, size_t length, size_t size_max, uint8_t **out, size_t *out_length)
{
	z_stream z = {.next_in = (Bytef *)data, .avail_in = (uInt)length};
	size_t size = 0, have = 0;
	uint8_t *buf = NULL;
	int ret = Z_OK, error = 0;

	if (length > UINT32_MAX || inflateInit2(&z, GZIP_WINDOW_BITS) != Z_OK)
		return -ENOMEM;
	while (ret != Z_STREAM_END && error == 0) {
		if (have == size) {
			uint8_t *grown;

			/*
			 * The buffer may grow one byte beyond the limit, which reveals an oversized
			 * message.
			 */
			size = RP_MIN(RP_MAX(size * 2, RP_MAX(length * 2, 1024u)), size_max + 1);
			grown = have == size ? NULL : realloc(buf, size);
			if (!grown) {
				error = have == size ? -E2BIG : -ENOMEM;
				break;
			}
			buf = grown;
		}
		z.next_out = buf + have;
		z.avail_out = (uInt)(size - have);
		ret = inflate(&z, Z_NO_FLUSH);
		have = size - z.avail_out;
		if (have > size_max)
			error = -E2BIG;
		else if (ret != Z_OK && ret != Z_STREAM_END)
			error = -EINVAL;
		else if (ret == Z_OK && z.avail_in == 0 && z.avail_out > 0)
			error = -EINVAL;
	}
	inflateEnd(&z);
	if (error < 0) {
		free(buf);
		return error;
	}
	*out = buf;
	*out_length = have;
	return 0;
}
