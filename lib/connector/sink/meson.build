# SPDX-License-Identifier: Apache-2.0
lib_sink = static_library('rp_sink',
	'clickhouse.c', 'clickhouse_batch.c', 'clickhouse_text.c', 'http.c', 'postgres.c', 'postgres_conn.c',
	'postgres_text.c', 'row.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_loop, dep_jansson, dep_curl, dep_pq],
)
dep_sink = declare_dependency(
	link_with: lib_sink,
	dependencies: [dep_util, dep_loop, dep_jansson, dep_curl, dep_pq],
)
