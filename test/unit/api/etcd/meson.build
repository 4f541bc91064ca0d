# SPDX-License-Identifier: Apache-2.0
# The services on a stand-in for lib/api/grpc, with a fake node behind them.
etcd_fakes = static_library('etcd_fakes', 'fake_grpc.c', 'fake_node.c', '../../../../lib/api/grpc/status.c',
	dependencies: [dep_etcd_alone])
dep_etcd_fakes = declare_dependency(link_with: [etcd_fakes, lib_etcd],
	include_directories: include_directories('.'), dependencies: [dep_etcd_alone])

foreach t : ['auth', 'auth_access', 'auth_token', 'consumer', 'kv', 'lease', 'lock', 'maintenance', 'node', 'policy', 'process_run', 'process_work', 'queue', 'txn', 'watch']
	test('unit/api/etcd/' + t,
		executable('etcd_' + t + '_test', 'etcd_' + t + '_test.c',
			dependencies: [dep_etcd_fakes, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode')
endforeach

# The same behind real gRPC, for real clients (test/integration/etcd_basic.py).
etcd_server = executable('etcd_server', 'etcd_server_main.c', 'fake_node.c',
	dependencies: [dep_etcd])

test('unit/api/etcd/errors', find_program('errors_test.py'), args: [meson.project_source_root()], suite: 'unit')
test('unit/api/etcd/calls', find_program('calls_test.py'), args: [meson.project_source_root()], suite: 'unit')
