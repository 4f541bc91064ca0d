# SPDX-License-Identifier: Apache-2.0
if not dep_curl.found()
	lib_clickhouse = []
	dep_clickhouse = declare_dependency()
	subdir_done()
endif
lib_clickhouse = static_library('rp_clickhouse',
	'batch.c', 'clickhouse.c', 'http.c', 'protocol.c', 'row.c',
	include_directories: inc_lib,
	dependencies: [dep_sink, dep_curl],
	c_args: control_plane_args,
	override_options: unity_options,
)
dep_clickhouse = declare_dependency(link_with: lib_clickhouse, dependencies: [dep_sink, dep_curl])
