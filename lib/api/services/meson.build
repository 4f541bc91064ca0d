# SPDX-License-Identifier: Apache-2.0
services_deps = [dep_etcd, dep_peer]
lib_services = static_library('rp_services',
	'services.c',
	include_directories: inc_lib, dependencies: services_deps,
	c_args: control_plane_args,
)
# The services without a gRPC server, for the unit tests.
dep_services_alone = declare_dependency(link_with: lib_services, dependencies: services_deps)
dep_services = declare_dependency(dependencies: [dep_services_alone, dep_grpc])
