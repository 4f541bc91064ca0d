/* SPDX-License-Identifier: Apache-2.0 */

/* The edit distance between two strings. See edit_distance.h. */

#include <string.h>

#include <base/util/edit_distance.h>
#include <base/util/units.h>

#define NAME_MAX_COMPARED 64

/* Computes the optimal string alignment distance, keeping the last three rows of the matrix. */
unsigned rp_edit_distance(const char *a, const char *b)
{
	unsigned rows[3][NAME_MAX_COMPARED + 1], *two = rows[0], *one = rows[1], *row = rows[2];
	size_t a_length = strlen(a), b_length = strlen(b);

	if (a_length > NAME_MAX_COMPARED || b_length > NAME_MAX_COMPARED)
		return UINT32_MAX;
	for (size_t j = 0; j <= b_length; j++)
		one[j] = (unsigned)j;
	for (size_t i = 1; i <= a_length; i++) {
		unsigned *swap;

		row[0] = (unsigned)i;
		for (size_t j = 1; j <= b_length; j++) {
			unsigned cost = a[i - 1] != b[j - 1];

			row[j] = RP_MIN(one[j - 1] + cost, RP_MIN(one[j], row[j - 1]) + 1);
			if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
				row[j] = RP_MIN(row[j], two[j - 2] + 1);
		}
		swap = two;
		two = one;
		one = row;
		row = swap;
	}
	return one[b_length];
}
