# SPDX-License-Identifier: Apache-2.0
test('model/transfer', find_program('check.py'), args: [files('transfer.pml'), '6', '-DPUTS=1'],
	suite: 'long', timeout: 1200)
