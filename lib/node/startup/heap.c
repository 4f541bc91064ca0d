/* SPDX-License-Identifier: Apache-2.0 */

/* Configures jemalloc; see heap.h. */

#include <jemalloc/jemalloc.h>

#include <base/util/log.h>
#include <node/startup/heap.h>

#pragma weak mallctl

/* jemalloc reads these options before main(). The environment's MALLOC_CONF overrides them. */
const char *malloc_conf =
	/* One thread returns a free page within about a second. */
	"max_background_threads:1,dirty_decay_ms:1000,"
	/* A small block may reuse a large free range, which would otherwise add to the peak. */
	"lg_extent_max_active_fit:64,"
	/*
	 * By default, jemalloc purges freed blocks from 8 MiB at once, so each copy of a large
	 * message would fault in new pages.
	 */
	"oversize_threshold:16777216,"
	/*
	 * An idle thread never empties its cache, so the cache gets only small blocks. The largest
	 * is the buffer of 17 KiB that OpenSSL allocates for each record of a client.
	 */
	"tcache_max:20480,"
	/* One live block would keep a whole huge page resident. rp_table_alloc() overrides this. */
	"thp:never";

void node_heap_start(void)
{
	bool enabled = true;

	if (mallctl && mallctl("background_thread", NULL, NULL, &enabled, sizeof(enabled)) != 0)
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"cannot start jemalloc's thread, so an idle node keeps its freed memory; "
			"raise the limit on the threads of the process");
}
