/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The check of PCI devices that depends on the kind of DPDK's memory. */

#include <net/port/eal.h>

/**
 * Checks that VFIO can map `memory_mib` of ordinary pages for the NICs in `config`. Any thread may
 * call this function, also before EAL starts.
 *
 * @return 0, or -ENOMEM with the cause and the remedy in `error`.
 */
int rp_pci_check_ordinary_pages(
	const struct rp_eal_config *config, uint32_t memory_mib, char *error, size_t error_size);
