/* SPDX-License-Identifier: Apache-2.0 */

/* A lock-free stack that the owner takes as a whole and reverses. See mailbox.h. */

#include <stdatomic.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/mailbox.h>

struct rp_mail {
	struct rp_mail *next;
	rp_mailbox_fn fn;
	void *ctx, *arg;
};

void rp_mailbox_post(struct rp_mailbox *box, rp_mailbox_fn fn, void *ctx, void *arg)
{
	struct rp_mail *mail = malloc(sizeof(*mail)), *newest = atomic_load(&box->newest);

	RP_ASSERT(mail != NULL);
	do
		*mail = (struct rp_mail){newest, fn, ctx, arg};
	while (!atomic_compare_exchange_weak(&box->newest, &newest, mail));
	/* Whoever posted the earlier mail has woken the owner, or is about to. */
	if (!newest)
		box->wake(box->ctx);
}

bool rp_mailbox_run(struct rp_mailbox *box)
{
	struct rp_mail *oldest = NULL, *next;

	if (!atomic_load_explicit(&box->newest, memory_order_relaxed))
		return false;
	for (struct rp_mail *mail = atomic_exchange(&box->newest, NULL); mail; mail = next) {
		next = mail->next;
		mail->next = oldest;
		oldest = mail;
	}
	for (; oldest; oldest = next) {
		next = oldest->next;
		oldest->fn(oldest->ctx, oldest->arg);
		free(oldest);
	}
	return true;
}
