# SPDX-License-Identifier: Apache-2.0
lib_control = static_library('rp_control',
	'ctl.c', 'ctl_admin.c', 'ctl_announce.c', 'ctl_auth.c', 'ctl_bus.c', 'ctl_bus_admin.c', 'ctl_bus_route.c', 'ctl_capture.c', 'ctl_deliver.c', 'ctl_drain.c', 'ctl_embed.c', 'ctl_embed_node.c', 'ctl_etcd.c', 'ctl_link_tls.c', 'ctl_limits.c', 'ctl_links.c', 'ctl_lists.c', 'ctl_metrics.c', 'ctl_nodes.c',
	'ctl_health.c', 'ctl_obstacle.c', 'ctl_peers.c', 'ctl_policy.c',
	'ctl_process.c', 'ctl_prove.c', 'ctl_queue.c', 'ctl_reload.c', 'ctl_route.c', 'ctl_secret.c', 'ctl_show.c', 'ctl_sink.c', 'ctl_telemetry.c', 'ctl_tls.c', 'ctl_trace.c',
	include_directories: inc_lib,
	dependencies: [dep_conf, dep_broker, dep_shard, dep_services, dep_gateway, dep_grpc, dep_tls, dep_metrics, dep_port, dep_ring,
		dep_proto, dep_mbedtls, dep_sink, dep_redis],
)
dep_control = declare_dependency(
	link_with: lib_control,
	dependencies: [dep_conf, dep_broker, dep_shard, dep_services, dep_gateway, dep_grpc, dep_tls, dep_metrics, dep_port, dep_ring,
		dep_proto, dep_mbedtls, dep_sink, dep_redis],
)
