# SPDX-License-Identifier: Apache-2.0
lib_sink = static_library('rp_sink', 'sink.c', include_directories: inc_lib, dependencies: [dep_util])
dep_sink = declare_dependency(link_with: lib_sink, dependencies: [dep_util, dep_loop])
