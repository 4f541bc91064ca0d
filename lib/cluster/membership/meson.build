# SPDX-License-Identifier: Apache-2.0
lib_membership = static_library('rp_membership',
	'node_record.c',
	dependencies: [dep_util],
	c_args: control_plane_args,
)
dep_membership = declare_dependency(link_with: lib_membership,
	dependencies: [dep_util])
