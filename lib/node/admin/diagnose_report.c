/* SPDX-License-Identifier: Apache-2.0 */

/* Collects the findings of Admin.Diagnose, each with its remedy. See diagnose_report_priv.h. */

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/escape.h>
#include <node/admin/diagnose_report_priv.h>
#include <node/admin/findings.h>

struct finding *finding_add(
	struct findings *all, bool error, const char *check, const char *format, ...)
{
	struct finding *x = &all->overflow;
	va_list args;

	if (all->count == FINDINGS_MAX) {
		admin_kinds_omit(&all->kinds, check, 1);
	} else if (admin_kinds_admit(&all->kinds, check)) {
		x = &all->items[all->count];
		all->list[all->count++] = &x->f;
	}
	ringpost__v1__finding__init(&x->f);
	x->f.check = (char *)check;
	x->f.severity = (char *)(error ? "error" : "warning");
	x->f.message = x->message;
	x->f.remedy = x->remedy;
	va_start(args, format);
	vsnprintf(x->message, sizeof(x->message), format, args);
	va_end(args);
	return x;
}

void remedy_append(struct finding *x, const char *format, ...)
{
	size_t length = strlen(x->remedy);
	va_list args;

	va_start(args, format);
	vsnprintf(x->remedy + length, sizeof(x->remedy) - length, format, args);
	va_end(args);
}

const char *finding_shell_word(const char *name)
{
	return rp_shell_word(name, "QUEUE");
}
