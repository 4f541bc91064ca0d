# SPDX-License-Identifier: Apache-2.0

# Generators of the reference pages. The pages are checked in, and a lint test fails when a page differs from its
# generator's output. The failure prints the command that regenerates the page.
conf_docs = executable('conf_docs', 'conf_docs.c', 'ctl_docs.c', dependencies: [dep_util, dep_conf])

install_data('../grafana/alerts.yml', '../grafana/ringpost.json',
	install_dir: get_option('datadir') / 'ringpost')

# The bash completion of ringpostctl.
ctl_bash = custom_target('ringpostctl.bash',
	output: 'ringpostctl', command: [conf_docs, 'ctl-bash'], capture: true,
	build_by_default: true, install: true,
	install_dir: get_option('datadir') / 'bash-completion' / 'completions')

if not build_tests
	subdir_done()
endif

# docs/reference/drivers.md comes from drivers-config/. Debian's own interpreter has python3-yaml.
test('docs/drivers', find_program('same.py'),
	args: [files('../../docs/reference/drivers.md'), find_program('/usr/bin/python3', 'python3').full_path(),
		files('drivers_docs.py'), meson.project_source_root() / 'drivers-config'],
	suite: 'lint', timeout: 600)

test('docs/configuration', find_program('same.py'),
	args: [files('../../docs/reference/configuration.md'), conf_docs, 'markdown'], suite: 'lint', timeout: 600)

test('docs/cli', find_program('same.py'),
	args: [files('../../docs/reference/cli.md'), conf_docs, 'ctl-markdown'], suite: 'lint', timeout: 600)

# docs/reference/metrics.md comes from the list of stable metrics.
counters_docs = executable('counters_docs', 'counters_docs.c', dependencies: [dep_util, dep_metrics, dep_test])
test('docs/metrics', find_program('same.py'),
	args: [files('../../docs/reference/metrics.md'), counters_docs], suite: 'lint', timeout: 600)
