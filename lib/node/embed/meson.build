# SPDX-License-Identifier: Apache-2.0
lib_embed = static_library('rp_embed', 'ringpost.c', dependencies: dep_startup)
dep_embed = declare_dependency(link_with: lib_embed, dependencies: dep_startup)
