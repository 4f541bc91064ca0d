# SPDX-License-Identifier: Apache-2.0
# The sink tests start their own database servers. Debian's own interpreter has gRPC.
foreach sink, library : {'clickhouse': dep_curl, 'postgres': dep_pq}
	if not library.found()
		continue
	endif
	test('integration/sink/' + sink, find_program('/usr/bin/python3', 'python3'),
		args: [files('sink_' + sink + '.py'), meson.project_build_root() / 'app', sink_load],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
	test('integration/sink/' + sink + '_minute', find_program('/usr/bin/python3', 'python3'),
		args: [files('sink_' + sink + '.py'), meson.project_build_root() / 'app', sink_load, 'long'],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 1200)
endforeach
