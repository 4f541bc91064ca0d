# SPDX-License-Identifier: Apache-2.0
lib_membership = static_library('rp_membership',
	'node_record.c',
	dependencies: [dep_util],
	override_options: control_plane_options,
)
dep_membership = declare_dependency(link_with: lib_membership,
	dependencies: [dep_util])
