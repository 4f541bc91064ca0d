# SPDX-License-Identifier: Apache-2.0
lint_libraries = []
foreach f : lib_folders
	lint_libraries += get_variable('lib_' + f.split('/')[-1])
endforeach
lint_dpdk_flags = run_command('pkg-config', '--cflags', 'libdpdk', check: true).stdout().strip().split()

lint_tests = {
	'cluster_tests': [],
	'comments': [],
	'components': [],
	'counters': [],
	'cycles': [],
	'docs': [],
	'format': [],
	'options': [],
	'headers': cc.cmd_array() + ['-std=gnu11', '-D_GNU_SOURCE', '-DALLOW_EXPERIMENTAL_API', '-I' + meson.project_build_root() / 'proto'] + lint_dpdk_flags,
	'imports': [],
	'layers': [],
	'symbols': lint_libraries,
	'tcp_tests': [],
	'text': [],
	'threat_model': [meson.project_build_root()],
}
# Without libraft or a connector, the build omits some tests on purpose.
if dep_libraft.found() and dep_curl.found() and dep_pq.found() and dep_hiredis.found()
	lint_tests += {'unit_tests': [meson.project_build_root()]}
endif
test('lint/dashboard', find_program('../../tools/grafana/make.py'), args: '--check', suite: 'lint')
foreach t, args : lint_tests
	test('lint/' + t, find_program(t + '.py'), args: args, suite: 'lint', timeout: 300)
endforeach
