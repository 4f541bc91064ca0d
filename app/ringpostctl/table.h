/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define TABLE_COLUMNS_MAX 16
#define TABLE_CELL_SIZE 64

struct table {
	unsigned columns;
	uint32_t right;
	size_t rows, size;
	char (*cells)[TABLE_CELL_SIZE];
};

void table_init(struct table *t, const char *const *heads, uint32_t right);
char (*table_row(struct table *t))[TABLE_CELL_SIZE];
void table_print(struct table *t);
void table_free(struct table *t);

const char *text_node(char text[TABLE_CELL_SIZE], uint64_t node);
const char *text_bytes(char text[TABLE_CELL_SIZE], uint64_t bytes);
const char *text_ns(char text[TABLE_CELL_SIZE], uint64_t ns);
