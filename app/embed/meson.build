# SPDX-License-Identifier: Apache-2.0
# The library that other programs link to embed a node, and an example. See docs/how-to/embedding.md.
subdir('ringpost')

embed_library = shared_library('ringpost-node', 'libraft_data.c',
	link_whole: [lib_embed, lib_client, lib_grpc, lib_http],
	dependencies: [dep_embed],
	link_args: ['-Wl,--version-script=' + embed_exports.full_path(), '-Wl,--wrap=stderr,--wrap=__progname'],
	link_depends: embed_exports,
	version: meson.project_version(),
	soversion: library_soversion,
	install: true,
)
import('pkgconfig').generate(embed_library, description: 'Runs a Ringpost node inside a program')

ringpost_node_dep = declare_dependency(link_with: embed_library, sources: embed_headers,
	include_directories: include_directories('.'))
meson.override_dependency('ringpost-node', ringpost_node_dep)
ringpost_dep = declare_dependency(link_with: client_library, sources: client_header,
	include_directories: include_directories('.'))
meson.override_dependency('ringpost', ringpost_dep)

embed_example = executable('embed', 'embed.c', dependencies: [ringpost_node_dep, dep_jemalloc], build_by_default: build_tests)
