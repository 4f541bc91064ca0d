# SPDX-License-Identifier: Apache-2.0
# This folder is named ringpost so that <ringpost/node.h> also resolves in the build tree.
bundle = find_program('bundle.py')
client_header = fs.copyfile('../../../lib/sdk/c/client.h')
embed_headers = [client_header]
foreach name, headers : {
	'node.h': ['node/embed/ringpost.h'],
	'service.h': ['api/grpc/server.h', 'api/http/request.h'],
}
	inputs = []
	foreach h : headers
		inputs += files('../../../lib' / h)
	endforeach
	embed_headers += custom_target('embed_' + name, input: inputs, output: name, depfile: name + '.d',
		command: [bundle, 'header', meson.project_source_root() / 'lib', '@OUTPUT@', '@DEPFILE@', '@INPUT@'],
		install: true, install_dir: get_option('includedir') / 'ringpost', install_tag: 'devel')
endforeach
embed_exports = custom_target('embed_exports', input: embed_headers, output: 'exports.map',
	command: [bundle, 'exports', '@OUTPUT@', '@INPUT@'])
