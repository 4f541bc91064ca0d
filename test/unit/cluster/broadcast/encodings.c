/* SPDX-License-Identifier: Apache-2.0 */

/* Prints the sample of broadcast mode; see encodings.h. */

#include <cluster/broadcast/broadcast_priv.h>

#include "encodings.h"

void print_broadcast(void)
{
	const struct rp_kv_record record = {.key = TEXT("key"), .stamp = 1, .node = 2};
	uint64_t digest = repl_digest(&record);

	print_sample("broadcast digest", &digest, sizeof(digest));
}
