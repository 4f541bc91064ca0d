# SPDX-License-Identifier: Apache-2.0
# The programs of this project link the static library. Other programs get libringpost.so.
client_sources = files('client.c', 'connection.c', 'delivery.c', 'event.c', 'layout.c', 'outsize.c', 'request.c')
lib_client = static_library('rp_client', client_sources, dependencies: [dep_util, dep_model],
	c_args: job_path_args, override_options: unity_options)
dep_client = declare_dependency(link_with: lib_client, dependencies: [dep_util, dep_model])

# Before 1.0, every minor release may change the ABI of the embedding library.
version_parts = meson.project_version().split('.')
library_soversion = version_parts[0] + '.' + version_parts[1]

# The structs of libringpost can grow, so its soname does not follow the project's version.
client_library = shared_library('ringpost',
	link_whole: lib_client,
	dependencies: [dep_util, dep_model],
	link_args: '-Wl,--version-script=' + meson.current_source_dir() / 'exports.map',
	link_depends: 'exports.map',
	version: '1.' + version_parts[1] + '.' + version_parts[2],
	soversion: '1',
	install: true,
)
install_headers('client.h', subdir: 'ringpost')
import('pkgconfig').generate(name: 'ringpost', libraries: ['-L${libdir}', '-lringpost'],
	description: 'Uses the queues of a Ringpost node on the same host through shared memory')
