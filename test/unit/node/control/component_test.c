/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the order in which the components' hooks run. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <errno.h>
#include <node/control/core/env.h>

static char trace[32];
static int second_result;

static int first_init(void *ctx, struct control_error *error)
{
	strcat(trace, "A");
	return 0;
}

static void first_fini(void *ctx)
{
	strcat(trace, "a");
}

static int second_init(void *ctx, struct control_error *error)
{
	strcat(trace, "B");
	return second_result;
}

static void second_fini(void *ctx)
{
	strcat(trace, "b");
}

static void settle(void *ctx)
{
	strcat(trace, "-");
}

/* Starts and frees a table of components, and returns the result of the start. */
static int start_and_free(char *text, size_t size)
{
	static const struct control_component first = {
		.name = "first", .init = first_init, .fini = first_fini};
	static const struct control_component second = {
		.name = "second", .init = second_init, .fini = second_fini};
	static const struct control_component no_hooks = {.name = "empty"};
	static const struct control_component_entry table[] = {
		{&first}, {&no_hooks}, {&second}, {&first}};
	const struct control_components all = {table, RP_ARRAY_SIZE(table)};
	int rc;

	trace[0] = '\0';
	rc = control_components_init(&all, &(struct control_error){text, size});
	control_components_reload(&all, NULL);
	control_components_drain(&all, true);
	control_components_fini(&all, settle, NULL);
	return rc;
}

static void fini_runs_in_reverse_order(void **state)
{
	char text[128];

	second_result = 0;
	assert_int_equal(start_and_free(text, sizeof(text)), 0);
	assert_string_equal(trace, "ABA-a-b--a");
}

static void failure_stops_the_start_and_names_the_component(void **state)
{
	char text[128];

	second_result = -ENOMEM;
	assert_int_equal(start_and_free(text, sizeof(text)), -ENOMEM);
	assert_string_equal(trace, "AB-a-b--a");
	assert_non_null(strstr(text, "second"));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(fini_runs_in_reverse_order),
		cmocka_unit_test(failure_stops_the_start_and_names_the_component),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
