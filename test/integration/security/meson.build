# SPDX-License-Identifier: Apache-2.0
test('integration/peer_trust', find_program('peer_trust.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
# Each scenario is a row of docs/reference/threat-model.md. Debian's own interpreter has gRPC.
foreach name : ['required', 'restart_alone', 'cluster_enable', 'mixed_cluster', 'open_streams',
	'long_streams', 'reply_to', 'dead_letters', 'elections', 'spellings', 'consumers', 'admin',
	'peer_options', 'peer_identity', 'peer_names', 'output', 'redaction', 'audit_log',
	'bulk_calls',
	'secret_files', 'empty_passwords', 'login_time', 'earlier_administrators',
	'clickhouse_names']
	test('integration/auth/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('auth.py'), meson.project_build_root() / 'app', meson.project_source_root(), name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
foreach name : ['revoked_client', 'revoked_nats', 'common_names', 'revoked_peer']
	test('integration/certificates/' + name, find_program('certificates.py'),
		args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
test('integration/privileges', find_program('privileges.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl, embed_example], suite: 'integration', timeout: 300)
if dep_libraft.found()
	test('integration/certificates/revoked_member', find_program('certificates.py'),
		args: [meson.project_build_root() / 'app', 'revoked_member'],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endif
