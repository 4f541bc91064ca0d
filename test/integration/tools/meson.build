# SPDX-License-Identifier: Apache-2.0
test_programs += executable('planted_faults', 'planted_faults.c', dependencies: [dep_cmocka, dep_dpdk])
