# SPDX-License-Identifier: Apache-2.0
if not dep_pq.found()
	lib_postgres = []
	dep_postgres = declare_dependency()
	subdir_done()
endif
lib_postgres = static_library('rp_postgres',
	'connection.c', 'dead_letter.c', 'lookup.c', 'postgres.c', 'spec.c', 'statement.c', 'value.c',
	include_directories: inc_lib,
	dependencies: [dep_model, dep_http, dep_sink, dep_jansson, dep_pq],
	c_args: control_plane_args,
	override_options: unity_options,
)
dep_postgres = declare_dependency(link_with: lib_postgres, dependencies: [dep_http, dep_sink, dep_jansson, dep_pq])
