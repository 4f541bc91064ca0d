# SPDX-License-Identifier: Apache-2.0
broker_deps = [dep_util, dep_model, dep_mvcc, dep_broadcast, dep_membership, dep_queue, dep_service, dep_stream, dep_etcd, dep_ring, dep_jansson]
lib_broker = static_library('rp_broker',
	'broker.c', 'catalog_feed.c', 'channel.c', 'commands.c', 'consumer_settings.c', 'dead_letter.c', 'fallback.c', 'lease.c', 'outbox.c',
	'peers.c', 'publish.c', 'records.c', 'store.c', 'zone_rules.c',
	dependencies: broker_deps,
	override_options: control_plane_options + unity_options,
)
dep_broker = declare_dependency(link_with: lib_broker, dependencies: broker_deps)
