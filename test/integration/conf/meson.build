# SPDX-License-Identifier: Apache-2.0
conf_tool = executable('conf_tool', 'conf_tool.c', dependencies: [dep_conf])
test('conf/golden', find_program('golden.py'), args: [conf_tool], suite: 'unit')
