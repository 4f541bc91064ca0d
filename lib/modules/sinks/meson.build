# SPDX-License-Identifier: Apache-2.0
lib_sink = static_library('rp_sink', 'sink.c', include_directories: inc_lib, dependencies: [dep_util])
dep_sink = declare_dependency(link_with: lib_sink, dependencies: [dep_util, dep_loop])
sinks_module_sources = ['module.c', 'driver.c', 'host.c']
sinks_module_deps = [dep_sink, dep_control]

if dep_curl.found()
	# These files read every row, and take half the time without control_plane_args.
	lib_clickhouse_range = static_library('rp_clickhouse_range', 'clickhouse/decimal.c', 'clickhouse/range.c',
		dependencies: [dep_sink, dep_jansson])
	lib_clickhouse = static_library('rp_clickhouse',
		'clickhouse/batch.c', 'clickhouse/clickhouse.c', 'clickhouse/http.c', 'clickhouse/outcome.c',
		'clickhouse/protocol.c', 'clickhouse/row.c', 'clickhouse/schema.c',
		dependencies: [dep_sink, dep_curl],
		c_args: control_plane_args,
		override_options: unity_options,
	)
	dep_clickhouse = declare_dependency(link_with: [lib_clickhouse, lib_clickhouse_range],
		dependencies: [dep_sink, dep_curl, dep_jansson])
	sinks_module_sources += 'clickhouse/driver.c'
	sinks_module_deps += dep_clickhouse
endif

if dep_pq.found()
	lib_postgres = static_library('rp_postgres',
		'postgres/connection.c', 'postgres/dead_letter.c', 'postgres/hosts.c', 'postgres/postgres.c', 'postgres/spec.c',
		'postgres/sqlstate.c', 'postgres/statement.c', 'postgres/transaction.c', 'postgres/value.c',
		dependencies: [dep_model, dep_http, dep_sink, dep_jansson, dep_pq],
		c_args: control_plane_args,
		override_options: unity_options,
	)
	dep_postgres = declare_dependency(link_with: lib_postgres, dependencies: [dep_http, dep_sink, dep_jansson, dep_pq])
	sinks_module_sources += ['postgres/driver.c', 'postgres/prefixes.c']
	sinks_module_deps += dep_postgres
endif

# The half that connects the module to the control thread.
lib_sinks_module = static_library('rp_sinks_module', sinks_module_sources,
	dependencies: sinks_module_deps,
	c_args: control_plane_args + [
		'-DRP_WITH_CLICKHOUSE=@0@'.format(dep_curl.found().to_int()),
		'-DRP_WITH_POSTGRES=@0@'.format(dep_pq.found().to_int()),
	],
)
dep_sinks_module = declare_dependency(link_with: lib_sinks_module, dependencies: sinks_module_deps)
