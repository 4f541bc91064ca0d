# SPDX-License-Identifier: Apache-2.0
# protoc-c generates C from the .proto files. The headers keep their paths, as in <etcdserverpb/rpc.pb-c.h>.
protoc_c = find_program('protoc-c')
# protoc requires the include path to be a textual prefix of the input path, which meson spells from the source
# root of the top-level project.
protoc_include = ('-I' + meson.current_source_dir()).replace('-I' + meson.global_source_root(), '-I@SOURCE_ROOT@')
protoc_command = [protoc_c, protoc_include,
	'--c_out=' + meson.current_build_dir(), '@INPUT@']
proto_generated = []
foreach d : ['mvccpb', 'leasepb', 'authpb', 'etcdserverpb', 'v3lockpb', 'v3electionpb', 'ringpost/v1',
	'grpc/health/v1', 'grpc/reflection/v1', 'grpc/reflection/v1alpha']
	subdir(d)
endforeach

# The table of services and the descriptors for reflection are generated from all files together.
proto_names = run_command('find', '.', '-name', '*.proto', check: true).stdout().strip().split('\n')
proto_files = files(proto_names)
proto_generated_once = [
	custom_target('proto_services', output: 'services.c', depend_files: proto_files,
		command: [find_program('services.py'), '@OUTPUT@', proto_files]),
	custom_target('proto_embed', output: 'descriptors.c',
		input: custom_target('proto_descriptors', output: 'descriptors.bin',
			depend_files: proto_files,
			command: [protoc_c, protoc_include,
				'--descriptor_set_out=@OUTPUT@', proto_files]),
		command: [find_program('embed.py'), '@OUTPUT@', '@INPUT@']),
]
proto_headers = []
foreach g : proto_generated
	proto_headers += g[1]
endforeach
inc_proto = include_directories('.', is_system: true)
lib_proto = static_library('rp_proto', proto_generated, proto_generated_once,
	include_directories: inc_proto,
	dependencies: [dep_protobuf_c],
	c_args: control_plane_args + ['-w'],
	override_options: unity_options,
)
dep_proto = declare_dependency(link_with: lib_proto, include_directories: inc_proto,
	sources: proto_headers, dependencies: [dep_protobuf_c])

# Clients generate their own code from the installed files.
foreach name : proto_names
	install_data(name, install_dir: get_option('datadir') / 'ringpost' / 'proto' / fs.parent(name))
endforeach
