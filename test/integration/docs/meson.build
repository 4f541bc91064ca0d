# SPDX-License-Identifier: Apache-2.0
foreach page : ['first-queue', 'cluster', 'etcd-job']
	test('integration/tutorial/' + page, find_program('tutorial.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root() / 'docs/tutorial' / page + '.md'],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 300)
endforeach
test('integration/tutorial/worker-pool', find_program('tutorial.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root() / 'docs/how-to/worker-pool.md'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
# These pages need the Python SDK, whose dependencies are downloaded.
foreach name, page : {'first-job': 'docs/tutorial/first-job.md', 'readme': 'README.md'}
	test('integration/tutorial/' + name, find_program('tutorial.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root() / page,
			meson.current_build_dir() / 'work-' + name],
		depends: [ringpostd, ringpostctl, ringperf], suite: 'integration', timeout: 900)
endforeach
test('integration/quickstart', find_program('quickstart.py'),
	args: [meson.project_source_root(), meson.project_build_root()],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 900)
