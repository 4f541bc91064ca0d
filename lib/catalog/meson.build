# SPDX-License-Identifier: Apache-2.0
lib_catalog = static_library('rp_catalog', 'catalog.c', 'definition.c', 'inherit.c', 'overlap.c', 'policy.c', dependencies: [dep_model])
dep_catalog = declare_dependency(link_with: lib_catalog, dependencies: [dep_model])
