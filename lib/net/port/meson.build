# SPDX-License-Identifier: Apache-2.0
port_driver_files = files(
	'../../../drivers-config/generic.yaml',
	'../../../drivers-config/net_af_packet.yaml',
	'../../../drivers-config/net_af_xdp.yaml',
	'../../../drivers-config/net_bnxt.yaml',
	'../../../drivers-config/net_bonding.yaml',
	'../../../drivers-config/net_e1000.yaml',
	'../../../drivers-config/net_ena.yaml',
	'../../../drivers-config/net_gve.yaml',
	'../../../drivers-config/net_i40e.yaml',
	'../../../drivers-config/net_iavf.yaml',
	'../../../drivers-config/net_ice.yaml',
	'../../../drivers-config/net_igb.yaml',
	'../../../drivers-config/net_ixgbe.yaml',
	'../../../drivers-config/net_memif.yaml',
	'../../../drivers-config/net_mlx5.yaml',
	'../../../drivers-config/net_netvsc.yaml',
	'../../../drivers-config/net_pcap.yaml',
	'../../../drivers-config/net_ring.yaml',
	'../../../drivers-config/net_tap.yaml',
	'../../../drivers-config/net_vhost.yaml',
	'../../../drivers-config/net_virtio.yaml',
	'../../../drivers-config/net_virtio_user.yaml',
	'../../../drivers-config/net_vmxnet3.yaml',
)
port_driver_texts = custom_target('port_driver_texts',
	output: 'port_driver_texts.c',
	input: port_driver_files,
	command: [find_program('python3'), files('embed.py'), '@OUTPUT@', '@INPUT@'],
)

lib_port = static_library('rp_port',
	'bond.c', 'devargs.c', 'driver.c', 'eal.c', 'eal_log.c', 'ethdev.c', 'flow_isolation.c', 'gso.c',
	'helper.c', 'impair.c', 'info.c', 'interrupt.c', 'io.c', 'kernel_interface.c', 'nic.c', 'offload.c', 'quiesce.c', 'quiesce_intr.c',
	'pci.c', 'port.c', 'privileges.c', 'socket.c', 'supervise.c', 'tap.c', 'vhost.c', port_driver_texts,
	c_args: '-DRP_DRIVERS_DIR="@0@"'.format(
		get_option('prefix') / get_option('datadir') / 'ringpost' / 'drivers-config'),
	include_directories: [inc_lib, include_directories('.')],
	dependencies: [dep_util, dep_dpdk, dep_yaml, dep_threads],
	c_pch: precompiles_dpdk ? 'pch/dpdk.h' : [],
)
# Drivers are plugins, which find the interposed functions only in the dynamic symbol table of the
# executable.
dep_port = declare_dependency(
	link_with: lib_port,
	include_directories: inc_lib,
	dependencies: [dep_util, dep_dpdk, dep_yaml, dep_threads, cc.find_library('rte_net_ring', dirs: dpdk_libdir),
		cc.find_library('rte_net_bond', dirs: dpdk_libdir), cc.find_library('rte_net_vhost', dirs: dpdk_libdir),
		cc.find_library('rte_bus_vdev', dirs: dpdk_libdir)],
	link_args: cc.get_supported_link_arguments([
		'-Wl,--export-dynamic-symbol=rte_intr_callback_register',
		'-Wl,--export-dynamic-symbol=rte_intr_callback_unregister',
		'-Wl,--export-dynamic-symbol=rte_intr_callback_unregister_sync',
		'-Wl,--export-dynamic-symbol=rte_intr_callback_unregister_pending',
	]),
)
