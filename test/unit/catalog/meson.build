# SPDX-License-Identifier: Apache-2.0
test('unit/catalog/catalog', executable('catalog_test', 'catalog_test.c', dependencies: [dep_catalog, dep_cmocka]), kwargs: unit_test)
