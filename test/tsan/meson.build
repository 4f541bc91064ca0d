# SPDX-License-Identifier: Apache-2.0
# What a build with -Db_sanitize=thread adds to DPDK. The headers of this folder replace those of DPDK.
tsan_wrapped = ['rte_eal_remote_launch', 'rte_eal_wait_lcore', 'rte_mempool_set_ops_byname', 'tgkill']
dep_dpdk = declare_dependency(
	dependencies: dep_dpdk,
	include_directories: include_directories('.'),
	link_with: static_library('tsan_wrappers', 'wrappers.c', dependencies: dep_dpdk),
	link_args: '-Wl,--wrap=' + ',--wrap='.join(tsan_wrapped),
)
