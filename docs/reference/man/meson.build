# SPDX-License-Identifier: Apache-2.0

# The man pages come from the tables of options, statuses and commands, where scdoc is installed.
scdoc = find_program('scdoc', required: false)
if scdoc.found()
	foreach page, request : {'ringpostd.8': 'man', 'ringpostctl.1': 'ctl-man'}
		source = custom_target(page + '.scd',
			output: page + '.scd', command: [conf_docs, request], capture: true)
		section = page.split('.')[1]
		custom_target(page,
			output: page, input: source, command: [scdoc], feed: true, capture: true,
			build_by_default: true, install: true,
			install_dir: get_option('mandir') / 'man' + section)
	endforeach
	foreach page : ['ringpost-bind-nic.8', 'ringpost-check-host.8']
		custom_target(page,
			output: page, input: page + '.scd', command: [scdoc], feed: true, capture: true,
			build_by_default: true, install: true, install_dir: get_option('mandir') / 'man8')
	endforeach
	custom_target('libringpost.3',
		output: 'libringpost.3', input: 'libringpost.3.scd', command: [scdoc], feed: true, capture: true,
		build_by_default: true, install: true, install_dir: get_option('mandir') / 'man3')
	foreach name : ['connect', 'close', 'flush', 'pending', 'poll', 'fd', 'queue_open', 'queue_close', 'publish',
		'reserve', 'subscribe', 'unsubscribe', 'ack', 'retry', 'reject', 'submit', 'cancel', 'respond',
		'publish_message', 'stop', 'header_next', 'fail']
		install_symlink('rp_client_' + name + '.3', pointing_to: 'libringpost.3',
			install_dir: get_option('mandir') / 'man3', install_tag: 'man')
	endforeach
endif
if scdoc.found()
	ringperf_scd = custom_target('ringperf.1.scd', output: 'ringperf.1.scd', command: [ringperf, '--man'], capture: true)
	foreach page, source : {'ringperf.1': ringperf_scd, 'ringperf-plot.1': 'ringperf-plot.1.scd',
		'ringpost-qualify-nic.1': 'ringpost-qualify-nic.1.scd'}
		custom_target(page, output: page, input: source, command: [scdoc], feed: true, capture: true,
			build_by_default: true, install: true, install_dir: get_option('mandir') / 'man1')
	endforeach
endif
