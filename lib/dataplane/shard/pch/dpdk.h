/* SPDX-License-Identifier: Apache-2.0 */

/* Precompiled, because DPDK's headers take longer to compile than most files that include them. */

#include <rte_mbuf.h>
