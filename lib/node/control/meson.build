# SPDX-License-Identifier: Apache-2.0
control_deps = [dep_admin, dep_conf, dep_queue_proxy, dep_raft_adapter, dep_shard, dep_services, dep_gateway, dep_grpc, dep_tls, dep_metrics, dep_port, dep_ring,
		dep_proto, dep_durable_files, dep_storage, dep_snapshot]
lib_control = static_library('rp_control',
	'assembly.c', 'control.c', 'operations.c',
	'core/component.c', 'core/key_space.c', 'core/module.c', 'core/phase.c', 'core/queue_proxy_host.c', 'core/server_limits.c', 'core/snapshots.c',
	'security/file_probe.c', 'security/proof.c', 'security/secrets.c', 'security/self_handshake.c', 'security/tls.c',
	'server/auth.c', 'server/credentials.c', 'server/grpc_services.c', 'server/resource_limits.c', 'server/stores.c',
	'raft/clock_guard.c', 'raft/join_wire.c', 'raft/lobby.c', 'raft/raft.c', 'raft/raft_data.c', 'raft/raft_restore.c', 'raft/raft_wait.c',
	'cluster/fallback_loss.c', 'cluster/force_admin.c', 'cluster/link_mismatch.c', 'cluster/link_reason.c', 'cluster/members.c', 'cluster/peers.c', 'cluster/policy.c', 'cluster/prove_service.c',
	'cluster/raft_transport.c', 'cluster/trial_dial.c', 'cluster/unreached.c', 'cluster/upgrade_admin.c', 'cluster/zone.c',
	'catalog/catalog.c', 'catalog/catalog_check.c', 'catalog/catalog_write.c', 'catalog/change_log.c', 'catalog/store_share.c',
	'durable/durable.c', 'durable/durable_admin.c', 'durable/durable_restore.c', 'durable/io_threads.c', 'durable/omissions.c', 'durable/safety.c',
	'clients/etcd_backend.c', 'clients/listeners.c', 'clients/local_client.c', 'clients/logins.c',
	'clients/peer_service.c', 'clients/raft_backend.c',
	'monitor/affinity.c', 'monitor/health.c', 'monitor/metrics.c',
	'lifecycle/admin_backend.c', 'lifecycle/drain.c', 'lifecycle/failure_exit.c', 'lifecycle/housekeeping.c', 'lifecycle/reload.c', 'lifecycle/restart_check.c', 'lifecycle/stop.c',
	c_args: control_plane_args,
	# Otherwise catalog/catalog.h of this folder would hide that of lib/catalog.
	implicit_include_directories: false,
	include_directories: inc_lib,
	dependencies: [control_deps, dep_mbedtls],
	c_pch: precompiles_dpdk ? 'core/pch.h' : [],
)
dep_control = declare_dependency(link_with: lib_control, dependencies: control_deps)
