# SPDX-License-Identifier: Apache-2.0
foreach t : ['consumer_settings', 'envelope', 'key', 'meta', 'policy', 'record', 'reply_to', 'subject']
	test('unit/model/' + t,
		executable('model_' + t + '_test', t + '_test.c',
			dependencies: [dep_model, dep_cmocka]), kwargs: unit_test)
endforeach
