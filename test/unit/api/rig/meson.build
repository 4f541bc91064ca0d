# SPDX-License-Identifier: Apache-2.0
# The fixture of the auth, etcd and peer tests: the real services between a fake gRPC server
# and a fake node.
api_fakes = static_library('api_fakes', 'fake_grpc.c', 'fake_node.c', '../../../../lib/api/grpc/status.c',
	dependencies: [dep_services_alone, dep_test])
dep_api_fakes = declare_dependency(link_with: [api_fakes, lib_services],
	include_directories: include_directories('.'), dependencies: [dep_services_alone])

# The services and the fake node behind the real gRPC server, for test/integration/etcd/test_basic.py.
test_programs += executable('etcd_server', 'etcd_server_main.c', 'fake_node.c',
	dependencies: [dep_services, dep_test])
